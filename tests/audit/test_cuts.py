"""Each cut has its time and a frame from each side, in footage whose edits are known."""

import shutil

import numpy as np
import pytest

from faceloom.audit.cuts import look_up_cut_times
from faceloom.audit.explain import explain
from faceloom.audit.page.page import write_page
from faceloom.audit.sheets import rejected_footage
from faceloom.audit.sheets.face_paths import look_up_face_paths
from faceloom.curation.accounting.words import describe_stretch_outcome
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.ledger import read_ledger
from faceloom.curation.pipeline.curated_source import CuratedSource
from tests.audit.curated_frames import CONFIG, curate_frames
from tests.curation.pipeline.edited_footage import FPS, settings, talk  # noqa: F401


@pytest.fixture(scope="module")
def edited(talk, task_file, tmp_path_factory):  # noqa: F811
    """A jump cut at 1.5 s, a cut to red at 3 s, and a dissolve to blue from 4 to 5 s. Returns clip and dataset."""
    stripes = np.zeros(talk.shape[1:], np.uint8)
    stripes[:, np.arange(talk.shape[2]) % 160 < 80, 0] = 220
    blue = np.zeros_like(stripes)
    blue[np.arange(talk.shape[1]) % 120 < 60, :, 1:] = 120, 220
    mixed = [(stripes * (1 - at / FPS) + blue * (at / FPS)).astype(np.uint8) for at in range(FPS)]
    frames = [*talk[:45], *talk[75:120], *[stripes] * FPS, *mixed, *[blue] * FPS]
    return curate_frames(frames, tmp_path_factory.mktemp("edited"))


def test_explain_and_the_summary_give_the_time_of_each_cut(edited, tmp_path):
    clip, root = edited
    person, rest = explain(root, "a.mp4").stretches
    assert np.ravel(person["cuts_s"]) == pytest.approx([1.5, 1.5, 3, 3], abs=0.09)
    assert np.ravel(rest["cuts_s"]) == pytest.approx([3, 3, 4, 5], abs=0.26)
    assert describe_stretch_outcome(person, CONFIG) == (
        "a jump cut at 0:01.5 and a cut at 0:03.0; a sample needs a shot of 2.0 s"
    )
    assert describe_stretch_outcome(rest, CONFIG).startswith("a cut at 0:03.0 and a transition from 0:0")
    bare = {name: value for name, value in person.items() if name != "cuts_s"} | {"clip_id": clip.clip_id}
    assert look_up_cut_times(root, CONFIG, bare)["cuts_s"] == person["cuts_s"]
    shutil.copytree(root, tmp_path / "bare", ignore=shutil.ignore_patterns("analysis"))
    assert describe_stretch_outcome(explain(tmp_path / "bare", "a.mp4").stretches[0], CONFIG).startswith(
        "at least one cut or transition;"
    )


def test_a_jump_cut_that_leaves_time_over_is_named(talk, task_file, tmp_path, run, monkeypatch):  # noqa: F811
    """The 2.8 s before the jump cut hold one sample of 2.1 s, and so do the 2.2 s after it."""
    _, root = curate_frames([*talk[:84], *talk[:66]], tmp_path)
    stretches = explain(root, "a.mp4").stretches
    leftovers = [stretch for stretch in stretches if stretch["rule"] == "leftover"]
    assert {stretch["rule"] for stretch in stretches} == {None, "leftover"}
    assert [stretch["jump_cuts_s"] for stretch in leftovers] == [[pytest.approx(2.8, abs=0.09)]] * len(leftovers)
    assert "a jump cut at 0:02.8" in " ".join(run("explain", root, "a.mp4")[1].split())
    monkeypatch.setattr("faceloom.audit.sources._map_in_readers", lambda work, items, *_: ["no frames"] * len(items))
    monkeypatch.setattr("faceloom.audit.page.page.chart_rules", lambda *_: None)  # the samples are blank
    write_page(root, tmp_path / "audit.html")
    assert "a jump cut at 0:02.8" in (tmp_path / "audit.html").read_text()


def test_a_face_is_located_in_a_video_with_cuts(edited):
    clip, root = edited
    (path,) = look_up_face_paths(root, 0, clip.clip_id)
    assert path.locate_face(1.0) == pytest.approx(path.face, abs=0.1)


def test_the_timeline_gives_them_too(edited, tmp_path, monkeypatch):
    monkeypatch.setattr("faceloom.audit.sources._map_in_readers", lambda work, items, *_: ["no frames"] * len(items))
    write_page(edited[1], tmp_path / "audit.html")
    assert "a jump cut at 0:01.5 and a cut at 0:03.0" in (tmp_path / "audit.html").read_text()


def test_the_sheet_has_a_frame_from_each_side(edited, task_file, monkeypatch):
    clip, root = edited
    monkeypatch.setattr(rejected_footage, "_tools", (FaceTools.load(task_file, CONFIG), CONFIG))
    (row,) = read_ledger(root).to_pylist()
    (seen,) = rejected_footage._collect_evidence(
        rejected_footage._RejectedSheetRequest(row, CuratedSource(clip), [None], [])
    )
    assert [caption.split(", ")[1] for _, caption in seen.frames] == [
        f"{side} the {kind}" for kind in ("jump cut", "cut", "transition") for side in ("before", "after")
    ]
    colours = np.array([picture.mean(axis=(0, 1)) for picture, _ in seen.frames])
    assert (colours[:3].min(axis=1) > 80).all()  # the man
    assert colours[3:] == pytest.approx(np.array([[110, 0, 0], [110, 0, 0], [0, 60, 110]]), abs=25)
    assert rejected_footage.draw_rejected(row, seen, CONFIG).shape[1] == rejected_footage.SHEET_WIDTH
