"""The central decision: what a clip is measured for, where that ends, and what is handed on of one that passes."""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import cv2
import numpy as np
import pytest

from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.clock import StepClock
from faceloom.curation.extraction.drafts import add_smirk_motion
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure.text import TEXT_FILES
from faceloom.curation.overlays.text_networks import TextFinder
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.curation.rules.outcome import Rejected
from faceloom.curation.rules.statistics import STATISTICS
from faceloom.curation.selection.candidates import Candidate
from faceloom.curation.selection.selection import WindowSelection
from faceloom.curation.selection.window import pad_to_window
from faceloom.landmarks.record import LandmarkRecord
from faceloom.landmarks.smirk.motion import SmirkMotion
from faceloom.video.config import SampleVideoConfig
from faceloom.video.probe import probe
from faceloom.video.sample_video import encode_sample
from tests import fetched, videos
from tests.lean import load_lean
from tests.recordings import piece

VALID, WIDTH, HEIGHT = 33, 720, 480


class CountingEncoder:
    """Says of each frame how bright it is, in place of SMIRK's parameters."""

    def encode(self, frames: Iterable[np.ndarray], points: np.ndarray, found: np.ndarray) -> SmirkMotion:
        brightness = np.array([frame.mean() for frame in frames], np.float32)
        assert len(brightness) == len(points) == len(found)
        parameters = np.repeat(brightness[:, None], 61, axis=1)
        return SmirkMotion(
            parameters,
            np.full(300, np.median(brightness), np.float32),
            np.zeros((len(brightness), 2, 3), np.float32),
        )


def test_the_frames_that_pad_a_sample_play_no_part_in_what_smirk_makes_of_it() -> None:
    source = [np.full((HEIGHT, WIDTH, 3), i, np.uint8) for i in range(VALID)]
    record = LandmarkRecord(
        np.full((VALID, 478, 3), 0.5, np.float32),
        np.zeros((VALID, 52), np.float32),
        np.tile(np.eye(4, dtype=np.float32), (VALID, 1, 1)),
        np.ones(VALID, bool),
        WIDTH,
        HEIGHT,
    )
    at = pad_to_window(np.arange(VALID))
    encoder: Any = CountingEncoder()
    reader: Any = SimpleNamespace(frames=lambda indices: (source[i] for i in indices))
    shown = add_smirk_motion(record, reader, at, encoder).frames(at)
    assert len(shown) == len(at) == 49
    assert shown.smirk is not None
    assert shown.smirk.shape[0] == 16  # of 0..32, not of 0..32 and sixteen times 32
    np.testing.assert_array_equal(shown.smirk.parameters[:, 0], at)


@pytest.fixture(scope="module")
def tools(task_file: Path) -> Iterator[FaceTools]:
    tools = FaceTools.load(task_file, load_lean("demo"))
    yield tools
    tools.finder.close()


def write(path: Path, frames: np.ndarray) -> Path:
    path.write_bytes(encode_sample(frames, 29.97, None, SampleVideoConfig()))
    return path


@pytest.fixture(scope="module")
def footage(man: np.ndarray, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A man who talks for 4 s; he beside himself at another time; nobody; and a still picture of him."""
    folder = tmp_path_factory.mktemp("footage")
    write(folder / "man.mp4", man)
    # The twins are blended, because a seam between them would make a split screen.
    left = np.pad(man, ((0, 0), (0, 0), (0, 134), (0, 0)), mode="edge")
    right = np.pad(man[::-1, :, ::-1], ((0, 0), (0, 0), (134, 0), (0, 0)), mode="edge")
    weight = np.interp(np.arange(left.shape[2]), [134, 174], [0, 1])[:, None]
    write(folder / "twins.mp4", (left * (1 - weight) + right * weight).astype(np.uint8))
    write(folder / "grey.mp4", np.full_like(man, 128))
    write(folder / "still.mp4", np.repeat(man[:1], len(man), axis=0))
    return folder


def make_pipeline(clip: Clip, tools: FaceTools, clock: StepClock, *overrides: str) -> VideoPipeline:
    return VideoPipeline(clip, tools, load_lean("demo", overrides), clock)


def examined(clip: Clip, tools: FaceTools, *overrides: str) -> tuple[WindowSelection, StepClock]:
    clock = StepClock()
    return make_pipeline(clip, tools, clock, *overrides).select_windows(probe(clip.path)), clock


def windows_of(selection: WindowSelection) -> list[Candidate]:
    return [chosen.window for chosen in selection.chosen]


PROBE, CENSUS, TRACK = ["probe"], ["probe", "census"], ["probe", "census", "landmarks"]


@pytest.mark.parametrize(
    ("video", "overrides", "rule", "steps"),
    [
        ("man.mp4", ["window.min_frames=49", "video.fps=10", "video.max_fps=10"], "too_short", PROBE),
        ("grey.mp4", [], "no_face", CENSUS),
        ("twins.mp4", ["character.each=false"], "second_face", CENSUS),
        ("man.mp4", ["character.min_face_px=100"], "face_too_small", CENSUS),
        ("man.mp4", ["motion.max_yaw_deg=0.1"], "yaw", CENSUS),
        ("man.mp4", ["crop.max_upscale=2"], "upscale", CENSUS),
        ("man.mp4", ["motion.max_speed_deg_s=0.01"], "speed", TRACK),
    ],
)
def test_the_first_rule_that_fails_decides_and_ends_the_work(
    footage: Path, tools: FaceTools, video: str, overrides: list[str], rule: str, steps: list[str]
) -> None:
    selection, clock = examined(Clip("set", video, str(footage / video)), tools, *overrides)
    assert not selection.chosen
    assert selection.rejected is not None
    assert selection.rejected.rule == rule
    assert [step for step in clock.wall_s if step in (*TRACK, "hands")] == steps


def test_a_face_that_is_tracked_and_then_rejected_has_a_signature(footage: Path, tools: FaceTools) -> None:
    clip = Clip("set", "man", str(footage / "man.mp4"))
    selection, _ = examined(clip, tools, "motion.max_speed_deg_s=0.01")
    (signed,) = selection.signed_tracks
    assert (selection.chosen, signed.track, signed.t0_s) == ((), None, 0)
    assert np.count_nonzero(signed.signature.faces) == 24


def test_a_duplicate_is_rejected_before_a_frame_of_it_is_looked_at(
    footage: Path, tools: FaceTools, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tools.finder, "census", lambda _: pytest.fail("a frame was looked at"))
    selection, _ = examined(Clip("set", "b", str(footage / "man.mp4"), duplicate_of="a"), tools)
    assert selection.rejected == Rejected("duplicate", 1.0, 0.0)


def test_a_clip_that_passes_has_statistics_of_every_scope_and_a_window_to_draw(footage: Path, tools: FaceTools) -> None:
    clip = Clip("set", "man", str(footage / "man.mp4"))
    pipeline = make_pipeline(clip, tools, StepClock())
    selection = pipeline.select_windows(probe(clip.path))
    assert selection.rejected is None
    assert pipeline.decoder == "pyav"
    (chosen,) = selection.chosen
    assert chosen.signature is not None
    assert len(chosen.signature.faces) == 24  # six a second
    assert chosen.signature.faces.all()
    window = chosen.window
    assert window.stop - window.start == 49
    assert window.record.found.all()
    assert selection.statistics.items() >= window.statistics.items()
    measured_here = {statistic.name for statistic in STATISTICS.values() if statistic.scope != "flow"}
    assert measured_here - selection.statistics.keys() <= {
        "windows",  # only in ledgers of earlier releases
        "silhouette_share",
        *("held_s", "replayed_share", "clipped_share", "contrast", "colour_jump"),
        *("overlay_share", "passer_share", "headroom", "off_centre", "ungraded", "yaw_p10_deg"),  # and only in a build
        *("audio_only", "no_audio", "audio_gain_db", "photo_distance", "combed_share", "damaged", "photo"),
        *("slowed_by", "sped_up_by", "stereo_3d", "declared_generated", "sideways", "swapped_colours"),
        "audio_replaced",
        "expression_strength",
        "identity_similarity",
        "identity_shift_cm",
        "shot_identity_shift_cm",
        "text_share",
        "face_text_share",
        "speech_share",
        "still_lips_share",
        "audio_moved_ms",
        "sync_offset_ms",
        "sync_gain",
    }


def test_a_still_picture_is_no_footage_of_a_person(footage: Path, tools: FaceTools) -> None:
    selection, _ = examined(Clip("set", "still", str(footage / "still.mp4")), tools)
    assert selection.rejected is not None
    assert selection.rejected.rule == "frozen"


def test_a_hand_at_the_mouth_is_rejected_unless_no_hand_is_looked_for(tools: FaceTools) -> None:
    """The woman lifts it after 2.5 s. The colours of her face show it in no window for long."""
    clip = Clip("set", "woman", str(fetched.model("demo/woman.mp4")), t0_s=0.0, t1_s=6.5)
    selection, _ = examined(clip, tools, "occlusion.max_occluded_share=1")
    hand_ends_s = [stretch.t1_s for stretch in selection.stretches if stretch.rule == "hand"]
    assert max(hand_ends_s, default=0) > 2.5, selection.stretches
    selection, _ = examined(clip, replace(tools, hands=None))
    assert selection.chosen
    assert "hand" not in {stretch.rule for stretch in selection.stretches}
    assert "hand_share" not in selection.statistics


def test_a_caption_rejects_a_clip_if_text_has_a_limit(man: np.ndarray, tools: FaceTools, tmp_path: Path) -> None:
    assert tools.text is None
    finder = TextFinder(*(fetched.model(name) for name in TEXT_FILES))
    captioned = man.copy()
    for frame in captioned:
        cv2.putText(frame, "BREAKING NEWS", (8, 118), cv2.FONT_HERSHEY_SIMPLEX, 0.5, (255, 255, 255), 1, cv2.LINE_AA)
    clip = Clip("set", "news", str(write(tmp_path / "news.mp4", captioned)))
    selection, clock = examined(clip, replace(tools, text=finder), "text.max_share=0.005")
    assert "text" in clock.wall_s
    assert selection.rejected is not None
    assert selection.rejected.rule == "text"
    assert selection.window.text_boxes is not None
    x0, y0, x1, y1 = selection.window.text_boxes[:4]
    np.testing.assert_allclose([x0 * 176, y0 * 144, x1 * 176, y1 * 144], [8, 107, 121, 119], atol=5)
    selection, _ = examined(clip, tools)
    assert selection.chosen
    assert "text_share" not in selection.statistics
    assert selection.window.text_boxes is None


def test_a_step_that_breaks_is_named(footage: Path, tools: FaceTools, monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(*_: object) -> None:
        raise ValueError("the landmarker broke")

    monkeypatch.setattr(tools.finder, "follow", broken)
    clip, clock = Clip("set", "man", str(footage / "man.mp4")), StepClock()
    pipeline = make_pipeline(clip, tools, clock)
    with pytest.raises(ValueError, match="the landmarker broke"):
        pipeline.select_windows(probe(clip.path))
    assert clock.current == "landmarks"
    assert pipeline.selection.rejected is None
    assert not pipeline.selection.chosen


def test_only_the_span_of_a_clip_is_looked_at(man: np.ndarray, tools: FaceTools, tmp_path: Path) -> None:
    """Of a video in which the man follows a grey picture."""
    path = write(tmp_path / "late.mp4", np.concatenate([np.full_like(man[:60], 128), man]))
    whole, _ = examined(Clip("set", "late", str(path)), tools)
    second, _ = examined(Clip("set", "late", str(path), t0_s=2.1), tools)
    first, _ = examined(Clip("set", "late", str(path), t0_s=0, t1_s=1.9), tools, "window.min_frames=20")
    assert first.rejected is not None
    assert first.rejected.rule == "no_face"
    assert second.chosen
    assert (whole.stretches[0].t0_s, whole.stretches[0].rule) == (0, "shot_too_short")
    assert second.stretches[0].t0_s == pytest.approx(2.1, abs=0.05)
    assert "shot_too_short" not in {stretch.rule for stretch in second.stretches}


def test_further_windows_are_clips_with_the_span_that_they_show(
    man: np.ndarray, tools: FaceTools, tmp_path: Path
) -> None:
    """Curated by that span, it shows what the window showed, to one analysed frame."""
    path = write(tmp_path / "long.mp4", np.concatenate([man, man[::-1]]))
    clip = Clip("set", "long", str(path), person_id="he")
    selection, _ = examined(clip, tools, "window.most=2", "crop.max_upscale=5", "window.longer_s=5")
    assert selection.chosen
    for window in windows_of(selection):
        assert window.longer is not None
        assert window.longer.stop - window.longer.start == 5 * 12 + 1
        assert window.longer.start <= window.start < window.stop <= window.longer.stop
    assert selection.chosen[0].clip == clip
    further = selection.chosen[1].clip
    assert (further.source_key, further.person_id) == ("long", "he")
    assert further.clip_id != clip.clip_id
    again, _ = examined(further, tools, "window.most=2", "crop.max_upscale=5")
    assert again.chosen
    (own,) = windows_of(again)
    times_s, window = selection.face_track.sampling.times_s, selection.chosen[1].window
    np.testing.assert_allclose(
        again.face_track.sampling.times_s[[own.start, own.stop - 1]],
        times_s[[window.start, window.stop - 1]],
        atol=0.11,
    )


def test_an_extreme_moment_costs_only_the_windows_that_show_it(
    man: np.ndarray, tools: FaceTools, tmp_path: Path
) -> None:
    """He tilts his head by up to 50 degrees, 3.3 to 4.7 s into 8 s. No 49 frames are free of that, but 39 on either side."""
    frames = np.concatenate([man, man[::-1]])
    height, width = frames.shape[1:3]
    for i in range(100, 140):
        turn = cv2.getRotationMatrix2D((width / 2, height / 2), 50 * np.sin(np.pi * (i - 100) / 40), 1.0)
        frames[i] = cv2.warpAffine(frames[i], turn, (width, height), borderMode=cv2.BORDER_REPLICATE)
    clip = Clip("set", "man", str(write(tmp_path / "man.mp4", frames)))
    selection, _ = examined(clip, tools, "crop.max_upscale=5", "window.longer_s=5")
    assert selection.chosen
    for window in windows_of(selection):
        assert window.longer is None, "every 5 s of the clip show it"
        start_s, end_s = selection.face_track.sampling.times_s[[window.start, window.stop - 1]]
        assert end_s < 3.8 or start_s > 4.2
    assert "roll" in {stretch.rule for stretch in selection.stretches}


def cut_samples(clip: Clip, tools: FaceTools, *overrides: str) -> tuple[WindowSelection, list[dict[str, Any]]]:
    """Return the selection, and the metadata of its samples."""
    pipeline = make_pipeline(clip, tools, StepClock(), "sample_video.preset=ultrafast", *overrides)
    selection = pipeline.select_windows(probe(clip.path))
    assert selection.chosen, selection.rejected
    return selection, [pipeline.extract(chosen, StepClock()).meta for chosen in selection.chosen]


def test_each_part_of_a_clip_is_judged_at_its_own_size(tmp_path: Path, man: np.ndarray, tools: FaceTools) -> None:
    path, (height, width) = tmp_path / "x.ts", man.shape[1:3]
    large = [cv2.resize(frame, None, fx=2, fy=2) for frame in man]
    path.write_bytes(b"".join(piece(path, part, rate=30) for part in (man[:9, :64, :64], man, large)))
    clip = Clip("set", "x", str(path))

    selection, metas = cut_samples(clip, tools, "window.most=4")
    found = sorted((meta["pts_s"][0], meta["source_wh"], meta["source_joined"]) for meta in metas)
    assert found == [(1.3, [width, height], True), (5.3, [2 * width, 2 * height], True)]
    small_px, large_px = sorted(window.statistics["face_height_px"] for window in windows_of(selection))
    assert large_px == pytest.approx(2 * small_px, rel=0.05)

    selection, _ = examined(clip, tools, "window.most=4", f"character.min_face_px={round(1.5 * small_px)}")
    assert (selection.rejected, len(selection.chosen), selection.statistics["width_px"]) == (None, 1, 2 * width)


def test_a_sample_says_that_its_source_is_transparent(tmp_path: Path, man: np.ndarray, tools: FaceTools) -> None:
    frames = np.concatenate([man, np.full_like(man[..., :1], 255)], axis=-1)
    frames[:, :, :20, 3] = 0
    clip = Clip("set", "x", str(videos.write(tmp_path / "x.mov", frames, rate=30, codec="qtrle", pixel_format="argb")))
    selection, metas = cut_samples(clip, tools)
    assert metas[0]["source_transparent"] is True
    assert selection.statistics["bars_share"] == 0
