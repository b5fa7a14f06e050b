"""Made-up windows for a face worker."""

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import numpy as np

from faceloom.curation.analysis.face_tracks import AnalysedFaceTrack
from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.statistics import STATISTICS
from faceloom.curation.selection.candidates import Candidate
from faceloom.curation.selection.selection import ChosenWindow, WindowSelection, narrow_clip_to_window
from tests.curation.rules.example_statistics import GOOD

CLIP = Clip("set", "a.mp4", "/a.mp4", t0_s=10.0, t1_s=40.0, person_id="ann", licence="CC0")
OF_WINDOW = {name for name, statistic in STATISTICS.items() if statistic.scope == "window"}
OF_CLIP = {name: value for name, value in GOOD.items() if STATISTICS[name].scope in ("probe", "census", "track")}


def candidate(start: int, **statistics: float) -> Candidate:
    nothing: Any = None
    return Candidate(start, start + 49, nothing, nothing, {name: GOOD[name] for name in OF_WINDOW} | statistics)


def passed(*windows: Candidate) -> WindowSelection:
    """Of a source at 24 fps whose clock starts at 5 s; ``CLIP`` begins 10 s after that."""
    segment: Any = SimpleNamespace(probed=SimpleNamespace(pts_s=5 + np.arange(2400) / 24))
    face_track = AnalysedFaceTrack(
        segment, Sampling(np.arange(240, 960, 2), 15 + np.arange(360) / 12, 12.0, 30.0), 45.0, OF_CLIP
    )
    whole = [replace(window, statistics=OF_CLIP | window.statistics) for window in windows]
    clips = [CLIP, *(narrow_clip_to_window(CLIP, window, face_track.sampling, 5.0) for window in whole[1:])]
    chosen = [ChosenWindow(clip, face_track, window, None) for clip, window in zip(clips, whole, strict=True)]
    return WindowSelection(whole[0].statistics, chosen=chosen)
