"""Search and combined filters, in a browser."""

import numpy as np
import pytest

import faceloom
from faceloom.curation.measure.siglip import hash_model
from faceloom.shards.side_tables.measures import SearchPhrase, find_vectors_record
from faceloom.shards.side_tables.vectors import pack_vector
from tests.curation.large_ledgers import add_columns, add_vectors, as_built, write_fragments
from tests.curation.measure.tiny_siglip import siglip  # noqa: F401
from tests.review.serving import opened, served


def make_vector(clip_id):
    """Whole levels, so that storing loses nothing."""
    vector = np.append(np.random.default_rng(int(clip_id, 16)).integers(-127, 128, 15), 127)
    return vector / np.linalg.norm(vector)


@pytest.fixture(scope="module")
def talks(tmp_path_factory, siglip):  # noqa: F811
    root, model = tmp_path_factory.mktemp("search") / "set", str(siglip[0])
    write_fragments(root, [as_built(120, clips_per_source=1)], {"character": {"each": True}})
    add_columns(root)
    add_vectors(root, lambda ids: [pack_vector(make_vector(each)) for each in ids], model, hash_model(model, ""))
    return faceloom.open(root)


@pytest.fixture(scope="module")
def server(talks):
    with served(talks.path) as server:
        yield server


def test_more_like_this_is_grouped_by_source_and_can_be_dropped_down_to_a_place(browser, server, talks):
    sources = dict(zip(*talks.samples(["clip_id", "source_key"]).to_pydict().values(), strict=True))
    with opened(browser, server) as tab:
        example = make_vector(next(iter(tab.shown())))
        best = sorted(sources, key=lambda clip: -make_vector(clip) @ example)
        groups = [[clip for clip in best if sources[clip] == own] for own in dict.fromkeys(map(sources.get, best))]
        tab.press("m")
        assert list(tab.shown())[:12] == [clip for group in groups for clip in group][:12]
        assert tab.text("#card-0 .source").startswith(f"video with {len(groups[0])} sample")
        tab.press("n", "n", "ArrowLeft", "l", "d")
        assert sources.keys() - talks.search(like=best[0], limit=None)["clip_id"].to_pylist() == {
            *groups[0],
            *groups[1],
        }
        tab.press("u")
        tab.click("[name=by_source]")
        assert list(tab.shown())[:12] == best[:12]


def test_a_phrase_is_searched_as_text_and_a_refused_one_leaves_no_order(browser, server, talks):
    with opened(browser, server, "#by_source=false") as tab:
        usual = list(tab.shown())
        tab.press("f", *"<i>'hat", "Enter")
        tab.reload()
        assert tab.page.input_value("[name=search]") == "<i>'hat"
        assert list(tab.shown())[:12] == talks.search("<i>'hat", limit=12)["clip_id"].to_pylist()
        tab.page.fill("[name=search]", "<b>hat</b> " * 3)
        tab.press("Enter")
        assert "<b>hat</b>' has" in tab.text("#said")
        assert list(tab.shown()) == usual


def test_a_phrase_that_is_kept_meanwhile_becomes_a_column(server, talks):
    phrase = SearchPhrase(text="the first axis", direction=(1.0, *[0.0] * 15))
    find_vectors_record(talks.path).with_phrases({"search_first": phrase}).save(talks.path)
    server.get("summary")
    (card,) = server.cards(1, sort="search_first")
    assert card["values"] == [["search_first", pytest.approx(make_vector(card["id"])[0])]]


def test_conditions_combine_and_each_shows_its_count(browser, server, talks):
    wheres = "score >= 5", "yaw_p95_deg <= 15", "true"
    high, frontal, every = ({*talks.samples("clip_id", where=where)[0].to_pylist()} for where in wheres)
    with opened(browser, server, "#column=score&value=5") as tab:
        tab.click("#and")
        tab.page.select_option("[name=column]", "yaw_p95_deg")
        tab.page.select_option("[name=comparison]", "<=")
        tab.page.fill("[name=value]", "15")
        tab.wait_for("location.hash.includes('value=15')")
        tab.reload()
        tab.wait_for("active.textContent.includes('head yaw')")
        assert tab.page.locator("#active > *").all_text_contents() == [
            f"score ≥ 5 ({len(high)}) ×",
            f"head yaw (°) ≤ 15 ({len(frontal)}) ×",
            f"{len(high & frontal)} of {len(every)} samples",
        ]
        assert set() < tab.shown().keys() <= high & frontal < frontal
        tab.click("#active button")
        assert tab.text("#position") == f"1 of {len(frontal)}"
