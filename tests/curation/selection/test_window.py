from types import SimpleNamespace

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import ValidationError

from faceloom.curation.analysis.face_tracks import AnalysedFaceTrack
from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.character.config import CharacterConfig
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.selection.candidates import Candidate
from faceloom.curation.selection.every_second import TiledFaceTrack, select_every_second
from faceloom.curation.selection.tiles import Tiling
from faceloom.curation.selection.window import WindowConfig, is_tracked_well, pad_to_window
from tests.lean import lean


@pytest.mark.parametrize(
    ("missing", "passes"), [([], True), ([20, 30], True), ([20, 30, 40], False), ([0], False), ([48], False)]
)
def test_a_window_needs_the_face_at_both_ends_and_in_95_percent_of_its_frames(missing, passes):
    assert is_tracked_well(~np.isin(np.arange(49), missing), CharacterConfig()) == passes


def make_tiled_face_track(first_frame, scores):
    """Return a shot at 12 fps that is filled with one window of 49 frames for each motion score."""
    frames = first_frame + np.arange(49 * len(scores))
    segment = SimpleNamespace(probed=SimpleNamespace(pts_s=[0.0]))
    sampling = Sampling(frames, frames / 12, 12.0, len(frames) / 12)
    face_track = AnalysedFaceTrack(segment, sampling, (frames[-1] + 1) / 12, {"people": 1.0}, number=0)
    windows = [Candidate(49 * i, 49 * i + 49, None, None, {"motion_score": score}) for i, score in enumerate(scores)]
    return TiledFaceTrack(face_track, Tiling([None] * len(frames), windows))


@pytest.mark.parametrize(
    ("most", "expected"), [(1, [3.0]), (2, [3.0, 2.5]), (3, [3.0, 2.0, 2.5]), (9, [1.0, 3.0, 2.0, 0.5, 2.5])]
)
def test_the_windows_with_the_most_motion_in_any_shot_become_samples_in_order_of_time(most, expected):
    face_tracks = [make_tiled_face_track(0, [1.0, 3.0, 2.0]), make_tiled_face_track(147, [0.5, 2.5])]
    selection = select_every_second(Clip("set", "a.mp4", "/a.mp4"), face_tracks, lean(window={"most": most}))
    assert [chosen.window.statistics["motion_score"] for chosen in selection.chosen] == expected
    assert sum(each.t1_s - each.t0_s for each in selection.stretches if each.rule == "limit") == pytest.approx(
        (5 - len(expected)) * 49 / 12, abs=1e-4
    )


@given(st.integers(1, 49))
def test_padding_repeats_the_last_frame_to_49(count: int) -> None:
    padded = pad_to_window(np.arange(100, 100 + count))
    assert padded.tolist() == [min(100 + i, 99 + count) for i in range(49)]


@pytest.mark.parametrize("bad", [{"most": 0}, {"min_frames": 1}, {"min_frames": 50}])
def test_settings_that_make_no_window_are_refused(bad: dict[str, int]) -> None:
    with pytest.raises(ValidationError):
        WindowConfig.model_validate(bad)
