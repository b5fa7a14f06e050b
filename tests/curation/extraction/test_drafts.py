from pathlib import Path
from typing import Any

import numpy as np
import pytest

from faceloom.curation.analysis.sampling import sample
from faceloom.curation.crop.config import CropConfig
from faceloom.curation.crop.window import choose_window
from faceloom.curation.extraction.drafts import Draft, make_draft
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.selection.candidates import Candidate
from faceloom.landmarks.record import LandmarkRecord
from faceloom.video.probe import probe
from faceloom.video.sample_video import read_sound
from tests.lean import load_lean
from tests.videos import clicks, first_click_s, numbered, write

START, FRAMES = 12, 49
CLICK_S = 3.0


def drafted(tmp_path: Path, statistics: dict[str, float], *overrides: str, gain: float = 1) -> Draft:
    """The draft of the window from 1 s on of a video with a click at 3 s."""
    path = write(tmp_path / "x.mp4", [numbered(i % 40) for i in range(72)], rate=12, sound=gain * clicks(6, [CLICK_S]))
    clip, probed = Clip("set", "x", str(path)), probe(str(path))
    config = load_lean(None, ["sample_video.preset=ultrafast", *overrides])
    record = LandmarkRecord(
        np.full((FRAMES, 478, 3), 0.5, np.float32),
        np.zeros((FRAMES, 52), np.float32),
        np.tile(np.eye(4, dtype=np.float32), (FRAMES, 1, 1)),
        np.ones(FRAMES, bool),
        64,
        48,
    )
    crop = choose_window(np.array([[20.0, 10.0, 40.0, 40.0]]), 30.0, (0, 0, 64, 48), "clip", CropConfig())
    window = Candidate(START, START + FRAMES, crop, record, statistics)
    frames: Any = np.zeros((FRAMES, 48, 72, 3), np.uint8)
    shown = np.arange(START, START + FRAMES)
    return make_draft(clip, probed, sample(probed, clip, config.video), window, shown, frames, record, config)


@pytest.mark.parametrize(
    ("statistics", "overrides", "moved_ms"),
    [
        ({"sync_offset_ms": 250.0}, ["sound.fix_sync=true"], 250),
        ({"sync_offset_ms": -160.4}, ["sound.fix_sync=true"], -160),
        ({"sync_offset_ms": 60.0}, ["sound.fix_sync=true"], None),
        ({"sync_offset_ms": 60.0}, ["sound.fix_sync=true", "sound.max_unfixed_ms=20"], 60),
        ({"sync_offset_ms": 100.0}, ["sound.fix_sync=true", "sound.max_unfixed_ms=120"], 100),
        ({}, ["sound.fix_sync=true"], None),
        ({"sync_offset_ms": 250.0, "sync_gain": 0.5}, ["sound.measure=true"], None),
    ],
)
def test_sound_is_moved_to_the_lips_if_asked_for(
    tmp_path: Path, statistics: dict[str, float], overrides: list[str], moved_ms: int | None
) -> None:
    draft = drafted(tmp_path, statistics, *overrides)
    (tmp_path / "sample.mp4").write_bytes(draft.fields["video.mp4"])
    sound = read_sound(str(tmp_path / "sample.mp4"), 0.0, 4.0)
    assert sound is not None
    # Lips that come later than their sound by 250 ms are seen 250 ms after the click.
    assert first_click_s(sound) == pytest.approx(CLICK_S - 1 + (moved_ms or 0) / 1000, abs=0.012)
    assert draft.meta.get("audio_moved_ms") == moved_ms


@pytest.mark.parametrize(("gain", "audio"), [(0, "none"), (0.05, "kept")])
def test_silence_counts_as_no_sound(tmp_path: Path, gain: float, audio: str) -> None:
    assert drafted(tmp_path, {}, gain=gain).meta["audio"] == audio
