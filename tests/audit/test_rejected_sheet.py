"""What is drawn of a rejected clip, on real footage that is decided again; and on sources that are gone."""

import shutil
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import patch

import cv2
import numpy as np
import pyarrow as pa
import pytest
from PIL import Image

from faceloom.audit.sheets import rejected_footage
from faceloom.audit.sheets.evidence import Evidence, Trace, evidence
from faceloom.audit.sheets.kept_samples import inspect
from faceloom.audit.sheets.rejected_footage import choose_sheet_frames
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.clock import StepClock
from faceloom.curation.ledger import read_ledger
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.curation.pipeline.curated_source import CuratedSource
from faceloom.errors import UserError
from faceloom.shards.side_tables.receipts import Receipt, key_of, write_receipt
from faceloom.video.config import SampleVideoConfig
from faceloom.video.probe import probe
from faceloom.video.sample_video import encode_sample
from tests import videos
from tests.lean import lean, load_lean

CONFIG = lean({"occlusion": {"hands": False}, "character": {"min_face_px": 20}})


@pytest.fixture(scope="module")
def tools(task_file: Path) -> FaceTools:
    return FaceTools.load(task_file, CONFIG)


@pytest.fixture(scope="module")
def traced(
    man: np.ndarray, tools: FaceTools, tmp_path_factory: pytest.TempPathFactory
) -> tuple[Trace, dict[str, float]]:
    """A clip of 4 s in which the picture freezes for the last one, judged as one window."""
    frames = man[:96:2].copy()
    frames[36:] = frames[36]
    path = tmp_path_factory.mktemp("clip") / "a.mp4"
    path.write_bytes(encode_sample(frames, 12.0, None, SampleVideoConfig(crf=12)))
    whole_clip = load_lean(
        None,
        ["character.min_face_px=20", "crop.max_upscale=6", "window.min_frames=48"],
    )
    pipeline = VideoPipeline(Clip("set", "a.mp4", str(path), single_shot=True), tools, whole_clip, StepClock())
    selection = pipeline.select_windows(probe(str(path)))
    face_track = selection.face_track
    trace = Trace(
        pipeline.get_reader(face_track.segment.probed),
        face_track.sampling,
        face_track.census,
        face_track.followed,
        selection.window,
    )
    return trace, dict(selection.statistics)


def seen(rule: str, threshold: float, trace: Trace) -> Evidence:
    found = evidence(rule, threshold, trace, CONFIG, None)
    assert found is not None
    return found


def test_the_values_of_the_frames_give_the_statistic_that_the_rule_compares(
    traced: tuple[Trace, dict[str, float]],
) -> None:
    trace, statistics = traced
    for rule, name in (
        ("yaw", "yaw_p95_deg"),
        ("pitch", "pitch_p95_deg"),
        ("roll", "roll_p95_deg"),
        ("pose", "pose_p95"),
    ):
        assert np.nanpercentile(seen(rule, 1.0, trace).values, 95) == pytest.approx(statistics[name])
    assert np.nanpercentile(seen("speed", 1.0, trace).values, 95) == pytest.approx(statistics["speed_p95_deg_s"])
    assert np.nanmedian(seen("blurred", 1.0, trace).values) == pytest.approx(statistics["sharpness"])
    # The chart shows the sparse detections, whereas the statistic comes from every tracked frame.
    heights_px = seen("face_too_small", 64.0, trace).values
    assert np.nanmedian(heights_px) == pytest.approx(statistics["face_height_px"], rel=0.01)
    assert seen("occluded", 0.2, trace).is_failing.mean() == pytest.approx(statistics["occluded_share"])
    frozen = seen("frozen", 0.3, trace)
    assert frozen.is_failing[1:].mean() == pytest.approx(statistics["frozen_share"])
    assert set(range(39, 48)) <= set(frozen.frames[frozen.is_failing].tolist())


def test_frames_that_speak_against_the_clip_are_shown_first() -> None:
    values = np.arange(50.0)
    found = Evidence(np.arange(50), "", values, 44.5, values > 44.5)
    shown = choose_sheet_frames(found).tolist()
    assert len(shown) == 7
    assert shown == sorted(shown)
    assert {45, 46, 47, 48, 49} <= set(shown)


@pytest.fixture
def here(monkeypatch: pytest.MonkeyPatch, tools: FaceTools) -> None:
    """The work of the process apart, in this one."""

    def apart(work: object, items: list[object], *_: object) -> Iterator[object]:
        assert callable(work)
        yield from map(work, items)

    monkeypatch.setattr(rejected_footage, "map_in_subprocesses", apart)
    monkeypatch.setattr(rejected_footage, "_tools", (tools, CONFIG))


@pytest.mark.usefixtures("here")
def test_a_rejected_clip_is_drawn_with_its_frames_or_with_the_reason_why_not(
    dataset: Path, man: np.ndarray, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (gone,) = inspect(dataset, tmp_path / "gone", "4.mp4")
    assert gone.name == "4.mp4.png"
    path = tmp_path / "a.mp4"
    path.write_bytes(encode_sample(man[:96:2], 12.0, None, SampleVideoConfig(crf=12)))
    read = rejected_footage.write_sheets
    monkeypatch.setattr(
        "faceloom.audit.sheets.kept_samples.write_sheets",
        lambda root, out, rows, *rest: read(root, out, rows.set_column(*_column(rows, str(path))), *rest),
    )
    (sheet,) = inspect(dataset, tmp_path / "out", rules=["yaw"])
    assert Image.open(sheet).info["clip_id"] == Image.open(gone).info["clip_id"]
    drawn, blank = (cv2.imread(str(file)) for file in (sheet, gone))
    assert drawn.shape[0] > blank.shape[0] + 200
    with pytest.raises(UserError, match="has no video that was rejected by roll"):
        list(inspect(dataset, tmp_path / "out", rules=["roll"]))


@pytest.mark.usefixtures("here")
@pytest.mark.parametrize("lost_from", ["4.mp4", "other.mp4"])
def test_a_wholly_rejected_entry_shows_no_frames_of_a_video_that_lost_somebody_to_a_takedown(
    dataset, man, tmp_path, lost_from
):
    root = shutil.copytree(dataset, tmp_path / "set")
    rows = pa.Table.from_pylist([row for row in read_ledger(root).to_pylist() if row["source_key"] == "4.mp4"])
    keys = (key_of("lost", f"{rows['dataset'][0]}/{lost_from}"),)
    removed = {"keys": keys, "clips": 1, "samples": 1, "files": ()}
    write_receipt(root, Receipt(when="2026-01-02T03:04:05Z", reason="", request="0" * 64, **removed))
    path = tmp_path / "a.mp4"
    path.write_bytes(encode_sample(man[:96:2], 12.0, None, SampleVideoConfig(crf=12)))

    rows = rows.set_column(*_column(rows, str(path)))
    with patch.object(rejected_footage, "draw_rejected", wraps=rejected_footage.draw_rejected) as drawn:
        list(rejected_footage.write_sheets(root, tmp_path, rows, [[None]], by_source=False))
    assert bool(len(drawn.call_args.args[1].frames)) == (lost_from == "other.mp4")


def _column(rows: object, path: str) -> tuple[int, str, list[list[str]]]:
    names = rows.column_names  # type: ignore[attr-defined]
    return names.index("path"), "path", [[path]]


def test_the_sheet_of_a_person_who_comes_late_has_the_times_of_the_source(man, tools, tmp_path, monkeypatch):
    frames = np.concatenate([np.zeros_like(man[:24]), man[:96:2]])
    frames[:24] = frames[24]
    frames[:24, 10:130, 30:150] = frames[-20:, 10:130, 30:150] = 90  # no face at first and at last, in the same shot
    clip = Clip("set", "a.mp4", str(videos.write(tmp_path / "a.mp4", frames, rate=12)), single_shot=True)
    # His face is only a little too small. With a much higher limit, the clip would be skipped without a census.
    config = lean(
        {"occlusion": {"hands": False}, "window": {"min_frames": 12}, "character": {"each": True, "min_face_px": 64}}
    )
    monkeypatch.setattr(rejected_footage, "_tools", (tools, config))
    row = vars(clip) | {"rule": "face_too_small", "threshold": 64.0, "stretches": [{}]}
    (found,) = rejected_footage._collect_evidence(
        rejected_footage._RejectedSheetRequest(row, CuratedSource(clip), [None], [])
    )
    assert found.note.startswith("height of the face")
    assert all(1.9 < float(caption.split()[0]) < 4.4 and caption.endswith("!") for _, caption in found.frames)


def test_a_whole_file_with_short_shots_gets_its_sheet():
    row = vars(Clip("set", "a.mp4", "a.mp4")) | {"clip_id": "a", "outcome": "rejected", "lane": None}
    row |= {"rule": "shot_too_short", "value": 1.0, "threshold": 2.7}
    assert rejected_footage.draw_rejected(row, rejected_footage.SheetImages("gone")).min() < 100
