"""The windows of a followed face that could become samples: their crops and their statistics."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from math import inf

import numpy as np

from faceloom.curation._analyse.followed import FollowedClip as FollowedClip
from faceloom.curation._analyse.followed import (
    track_statistics as track_statistics,  # released under this module's name
)
from faceloom.curation._analyse.per_frame import Span as Span
from faceloom.curation._select.trial import WindowTrial
from faceloom.curation._select.window import candidate_windows, followed
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop._crop import CropWindow
from faceloom.curation.footage._soundtrack.hearing import VoiceSource
from faceloom.landmarks.landmarker import Box
from faceloom.landmarks.record import LandmarkRecord, interpolate_missing

_LONGER_STEP = 6  # frames between the starts of longer windows


@dataclass(frozen=True)
class Candidate:
    """A window ``[start, stop)`` of the sampled frames, with its crop, its statistics, and its landmarks with gaps filled.

    ``text_boxes`` say where text is, if it was looked for, as :class:`faceloom.curation.measure.text.Text` has them.
    ``longer`` is a longer window around it, if one was asked for and passes every rule. ``texts`` are what measures have
    returned as text, by ledger column. ``others`` are the heads of the neighbours that the crop had to leave out.
    """

    start: int
    stop: int
    crop: CropWindow
    record: LandmarkRecord
    statistics: dict[str, float]
    text_boxes: list[float] | None = None
    longer: "Candidate | None" = None
    texts: Mapping[str, str] = field(default_factory=dict)
    others: Sequence[Box] = ()
    _overlays: Sequence[Box] = ()
    _signs: Sequence[Box] = ()
    _passers: Sequence[Box] = ()
    _pictures_per_s: float = inf
    _hearing: VoiceSource = field(default_factory=VoiceSource)


def candidates(clip: FollowedClip, config: CurationConfig) -> list[Candidate]:
    """Every window of ``clip`` that could become a sample."""
    found = clip.track.record.found & clip.clear
    result = []
    for shot in clip.shots(config.character.max_gap):
        windows = candidate_windows(shot, found, config.window, config.character)
        result += _build_candidates(clip, shot, windows, config)
    return result


def longer_candidates(clip: FollowedClip, sample: Candidate, config: CurationConfig) -> Iterator[Candidate]:
    """Windows of ``window.longer_s`` around ``sample`` in the same shot. The first one begins with it, if there is room."""
    found = clip.track.record.found & clip.clear
    length = round(config.window.longer_s * clip.sampling.fps) + 1
    for first, end in clip.shots(config.character.max_gap):
        if first <= sample.start and sample.stop <= end:
            starts = range(min(sample.start, end - length), max(first, sample.stop - length) - 1, -_LONGER_STEP)
            windows = [
                (start, start + length) for start in starts if followed(found[start : start + length], config.character)
            ]
            for window in windows:
                yield from _build_candidates(clip, (first, end), [window], config)


def _build_candidates(clip: FollowedClip, shot: Span, windows: list[Span], config: CurationConfig) -> list[Candidate]:
    """Those of the ``windows`` of a ``shot`` that a second character does not fill, even if he is tolerated in the clip."""
    return [
        _build_candidate(clip, WindowTrial(clip, shot, each, config), config)
        for each in windows
        if _is_alone_in_window(clip, each, config)
    ]


def _build_candidate(clip: FollowedClip, trial: WindowTrial, config: CurationConfig) -> Candidate:
    record = interpolate_missing(clip.track.record.frames(slice(*trial.window)), config.character.max_gap)
    around = trial.around
    return Candidate(
        *trial.window,
        trial.crop,
        record,
        trial.statistics(),
        others=[*(around.large or ())],
        _overlays=around.overlays or (),
        _signs=around.signs,
        _passers=around.passers or (),
        _pictures_per_s=trial.effective_fps if config.quality.judge_exports else inf,
    )


def _is_alone_in_window(clip: FollowedClip, window: Span, config: CurationConfig) -> bool:
    """Whether few enough census frames within ``window`` show a second character."""
    times_s = clip.sampling.times_s
    contested_s = clip.census.contested_s
    contested = (contested_s >= times_s[window[0]]) & (contested_s <= times_s[window[1] - 1])
    return bool(np.count_nonzero(contested) <= config.character.max_contested_run)
