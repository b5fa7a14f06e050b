"""The decisions that releases have written mean what they meant, and new ones can be added to them."""

from pathlib import Path

import pytest

import faceloom
from faceloom.people.decisions import reflects_decisions
from faceloom.shards.decisions.decisions import DECISIONS_NAME, ReviewDecision, read_decisions
from faceloom.shards.decisions.verdicts import read_verdicts
from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.reviewed_people import APPLIED_DECISIONS_KEY
from tests.archives import unpack
from tests.review.serving import served


def unpack_build(release, build, folder):
    unpack(Path(__file__).with_name(f"{release}.tar.xz"), folder, under=f"./{build}/")
    return folder / build / "dataset"


@pytest.mark.parametrize(
    ("release", "build", "dropped", "captions"),
    [
        ("c807b59b", "reviewed", ["dropped"], {"captioned": "a man in a car"}),
        ("ab7da1a0", "revised", [], {}),
        ("ab7da1a0", "cutting", [], {}),
        ("86f1cf37", "derived", [], {}),
        ("86f1cf37", "growing", [], {}),
        ("12616a47", "small", ["second.mp4"], {}),
    ],
)
def test_a_log_has_the_same_effect_and_is_written_back_unchanged(tmp_path, release, build, dropped, captions):
    dataset = unpack_build(release, build, tmp_path)
    verdicts = read_verdicts(dataset)
    sources = verdicts.samples["source_key"].to_pylist()
    assert ([sources[row] for row in verdicts.drops], verdicts.kept) == (dropped, set())
    assert {sources[row]: text for row, text in verdicts.captions.items()} == captions
    assert b"".join(each.to_json_line() for each in read_decisions(dataset)) == (dataset / DECISIONS_NAME).read_bytes()


def test_a_table_of_people_that_a_release_has_reviewed_is_still_up_to_date(tmp_path):
    place = {"dataset": "set", "source": "a", "t0_s": 0, "t1_s": 4}
    merge = ReviewDecision(time="", action="merge", of="person", places=[place], others=[place], id="1")
    as_released = b"3b00b67d2b5c6b6bf0bd94aba7563a49fba95c64d72c909c53a3f27953dd4636"  # computed by dd856615
    people = read_people(unpack_build("c807b59b", "reviewed", tmp_path))
    assert reflects_decisions(people.replace_schema_metadata({APPLIED_DECISIONS_KEY: as_released}), [merge])


def test_the_sample_of_a_released_cut_is_captioned_and_dropped_by_its_former_id(tmp_path):
    dataset = unpack_build("ab7da1a0", "revised", tmp_path)
    (cut,) = read_decisions(dataset)

    def list_captions():
        return faceloom.open(dataset).samples(["caption"], where="source_key = 'cut.mp4'")["caption"].to_pylist()

    with served(dataset) as server:
        server.decide("caption", "clip", cut.others[0].sample, text="mine")
        assert list_captions() == ["mine"]
        server.decide("drop", "clip", cut.others[0].sample)
        assert [card["cut"]["state"] for card in server.cards(status="dropped")] == ["made"]
    assert "cut.mp4" not in faceloom.open(dataset).samples(["source_key"])["source_key"].to_pylist()
