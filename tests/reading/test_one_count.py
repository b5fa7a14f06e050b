"""Summary, audit page, review, ``explain`` and ``faceloom.open`` agree on what training gets, and on a video's reason."""

import re
from dataclasses import replace

import pytest

import faceloom
from faceloom.builder.request import BuildRequest
from faceloom.builder.result import ExportSummary, compute_build_result
from faceloom.builder.summary.summary import count_yield
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.planning.notes import why_not_kept
from faceloom.review import cards
from faceloom.review.state import ReviewState
from tests.curation.ledgers import write_whole_dataset
from tests.curation.shows import show
from tests.duplicates.copied_videos import CAMERA, OTHER, PROXY, built, ids, video
from tests.exports.empty_exports import export
from tests.reading.reviewed_build import list_cards
from tests.review.serving import opened, served
from tests.shards.decided import decide

UNCHOSEN = "not in the export: was not selected for the export"
VIDEOS = {"camera.mp4": CAMERA, "a_proxy.mp4": PROXY, "other.mp4": OTHER, "bad.mp4": video("bad.mp4", (33, 39), (33,))}


@pytest.fixture
def dataset(tmp_path):
    """Training gets the camera's samples and the other one, but neither the proxy's nor the one that is dropped."""
    root = built(tmp_path / "dataset", *VIDEOS.values())
    decide(root, "drop", "bad.mp4")
    return root


@pytest.mark.parametrize(
    ("options", "marks"),
    [
        ({"failing": ["other.mp4"]}, dict.fromkeys(ids(OTHER), "not in the export: it broke")),
        (
            {"failing": ["camera.mp4"], "where": "source_key <> 'other.mp4'"},
            dict.fromkeys(ids(OTHER), UNCHOSEN)
            | dict.fromkeys(ids(CAMERA), "not in the export: it broke")
            | dict.fromkeys(
                ids(PROXY), "only in the export: is exported in place of a better duplicate that is not in the export"
            ),
        ),
    ],
    ids=["unfit", "stand_in"],
)
def test_all_five_agree_on_what_training_gets(dataset, tmp_path, run, monkeypatch, options, marks):
    monkeypatch.setenv("COLUMNS", "300")
    request, training, (exported, _) = (
        BuildRequest(tmp_path, tmp_path),
        {*ids(CAMERA, OTHER)},
        export(dataset, **options),
    )
    assert training ^ exported == marks.keys()
    assert {*faceloom.open(tmp_path).samples(["clip_id"])["clip_id"].to_pylist()} == training

    assert run("audit", dataset, "--out", request.audit)[0] == 0
    for text in (
        " ".join(count_yield(request, ExportSummary(len(exported), [])).drops),
        request.audit.read_text("utf-8"),
    ):
        assert f" {len(training)} of {len(ids(*VIDEOS.values()))} samples" in text.lower()
        assert f"get {len(training)} samples, but the export has {len(exported)};" in text

    state = ReviewState(dataset, request.export)
    summary, shown = cards.make_summary(state), list_cards(state)
    assert (summary["counts"]["new"], summary["export"]["behind"]) == (len(training), 0)
    assert {card["id"] for card in shown if card["status"] == "new"} == training | exported
    assert {card["id"]: ": ".join(card["difference"]) for card in shown if card["difference"]} == marks
    assert {card["id"] for card in list_cards(state, status="exported")} == exported
    assert {card["id"] for card in list_cards(state, status="not exported")} == training - exported

    told = [run("explain", dataset, name)[1] for name in VIDEOS]
    assert sum(int(re.search(r"(\d+) (samples?|for training)\n", each)[1]) for each in told) == len(training)
    assert dict(re.findall(r"kept as sample (\w+).*; (\w+ in the export.*\S)", "".join(told))) == marks


@pytest.mark.e2e
def test_both_pages_show_what_the_export_lacks(dataset, tmp_path, run, visit, browser):
    export(dataset, where="source_key = 'camera.mp4'")
    assert run("audit", dataset, "--out", tmp_path / "audit.html")[0] == 0
    visit.open(tmp_path / "audit.html")
    assert "but the export has" in visit.page.locator(".opening").inner_text()
    with served(tmp_path) as server, opened(browser, server) as tab:
        assert tab.text("#counts").endswith("1 not in the export")
        tab.go_to(*ids(OTHER))
        assert tab.text(".card[aria-selected=true] .difference") == "not in the export"
        assert UNCHOSEN in tab.text("#pane")


def test_a_video_with_a_glimpse_of_a_face_has_one_reason(tmp_path, run, monkeypatch):
    monkeypatch.setenv("COLUMNS", "300")
    (row,) = show(Clip("set", "rabbit.mp4", "/rabbit.mp4"), (0, 0, 2, "no_face"), (None, 0, 6, "no_face"))
    row = replace(row, stretches=[row.stretches[0], replace(row.stretches[1], value=0.0)])
    write_whole_dataset(root := tmp_path / "dataset", [[row]])
    for told in (
        compute_build_result(BuildRequest(tmp_path, tmp_path), None).reasons[0].example,
        why_not_kept(*faceloom.open(root).sql("SELECT * FROM ledger").to_pylist()),
        str(list_cards(ReviewState(root, None), view="rejected")),
        *(run("explain", root, "rabbit.mp4", *more)[1] for more in ([], ["--all"])),
    ):
        assert "no face was detected" in told
        assert "is visible for only" not in told
