"""A large build is shown from its stored overview, and as if all its blocks had been read."""

import pyarrow.parquet as pq
import pytest

from bench.scaling.scale_audit import write
from faceloom.builder.overview import tables
from faceloom.builder.steps.catalogue import update_catalogue
from faceloom.errors import UserError
from faceloom.exports.outcomes import fragment_path
from faceloom.review import cards
from faceloom.review.listing import ListingQuery, find_matching_rows
from faceloom.review.state import ReviewState
from faceloom.shards.dataset import DatasetRecord, Revision
from faceloom.shards.decisions.places import read_sample_spans
from faceloom.shards.side_tables.receipts import key_of
from faceloom.storage.location import location
from tests.review.clicking_footage import take_down
from tests.shards.decided import decide


@pytest.fixture
def build(tmp_path, monkeypatch):
    monkeypatch.setattr(tables, "MIN_CACHED_SAMPLES", 1)
    write(tmp_path, 6, 120)
    (tmp_path / "dataset/catalogue").mkdir()
    update_catalogue(tmp_path / "dataset")
    return tmp_path


def show(build):
    state = ReviewState(build / "dataset", build / "export")
    queries = ListingQuery(status="all"), ListingQuery(reverse=True), ListingQuery(text="person 00000003")
    return cards.make_summary(state) | {"edition": ""}, [
        cards.make_cards(state, each, find_matching_rows(state, each)) for each in queries
    ]


def test_an_outdated_or_damaged_overview_changes_no_card(build, monkeypatch):
    root, fragment = build / "dataset", fragment_path(build / "export", 2)
    rows = read_sample_spans(root).to_pylist()
    revised = {"revisions": (Revision(replaced=(rows[5]["clip_id"],), parts=(0,)),)}
    changes = [
        lambda: decide(root, "caption", rows[30]["source_key"], text="mine"),
        lambda: pq.write_table(pq.read_table(fragment)[:3], fragment),
        lambda: DatasetRecord.load(root).model_copy(update=revised).save(root),
        lambda: take_down(root, key_of("clip", rows[70]["clip_id"])),
    ]
    before = show(build)
    assert all(card["id"] in card["caption"] and card["prompt"] in (None, card["caption"]) for card in before[1][0])
    for change in changes:
        tables.update_overview(root)
        assert show(build) == before
        change()
        with monkeypatch.context() as small:
            small.setattr(tables, "MIN_CACHED_SAMPLES", 1000)
            expected = show(build)
        assert show(build) == expected != before
        before = expected
    (root / "catalogue/review_ranking.parquet").write_bytes(b"damaged")
    assert show(build) == before


def test_a_remote_page_reads_only_the_blocks_of_its_cards(build, s3):
    remote = location(s3.put_folder(build, "large"))
    tables.update_overview(remote / "dataset")
    s3.lines.clear()
    state = ReviewState(remote / "dataset", remote / "export")
    cards.make_summary(state)
    first = find_matching_rows(state, ListingQuery(status="all"))[:1]
    assert s3.count(r"/part-0000[1-9]|catalogue/ledger") == 0
    s3.lines.clear()
    assert cards.make_cards(state, ListingQuery(), first) == show(build)[1][0][:1]
    assert s3.count("/part-") == 3
    s3.lines.clear()
    state.refresh()
    assert len(s3.lines) == 2


def test_the_limit_is_named(build, monkeypatch):
    monkeypatch.setattr(tables, "MAX_REVIEWED_SAMPLES", 100)
    tables.update_overview(build / "dataset")
    with pytest.raises(UserError, match="has 120 samples, but review shows at most 100"):
        show(build)
