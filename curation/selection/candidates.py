"""Build the windows of a tracked face that could become samples, each with its crop and statistics.

The measures run later, and add their results to the :class:`Candidate`.

A :class:`TrackedFace` is one tracked face. Its ``track.record.found`` marks the frames that have landmarks, and its
``clear`` is False near a second person whose frames must be left out. Its ``shots`` are the runs of frames that meet
both conditions and contain no cut, in which the face may be lost for up to ``character.max_gap`` frames.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from math import inf

import numpy as np

from faceloom.curation.analysis.per_frame import Span
from faceloom.curation.analysis.tracked_face import TrackedFace
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.window import CropWindow
from faceloom.curation.selection.trial import WindowTrial
from faceloom.curation.selection.window import is_tracked_well
from faceloom.landmarks.landmarker import Box
from faceloom.landmarks.record import LandmarkRecord, interpolate_missing
from faceloom.video.audio.voice_source import VoiceSource

_LONGER_WINDOW_STRIDE = 6
"""The number of frames between the starts of the windows that :func:`longer_candidates` tries."""


@dataclass(frozen=True)
class Candidate:
    """A window that could become a sample, with its crop, landmarks and statistics.

    Attributes:
        start: The first analysed frame.
        stop: The analysed frame after the last one.
        record: The window's landmarks, with short gaps interpolated.
        text_boxes: Where text was found, in the format of :class:`faceloom.curation.overlays.text_lines.Text`. None if text
            was not searched for.
        longer: A longer window around this one, if ``window.longer_s`` asks for one and it passes every rule.
        texts: The text results of the measures, by ledger column.
        neighbour_heads: The head boxes of the neighbouring people that the crop had to leave out, in source pixels.
        overlays: The boxes of overlays, such as captions and logos, in source pixels.
        signs: The boxes of things that may be overlays, but may also be part of the scene.
        passers: The areas that are crossed by people who walk past.
        pictures_per_s: The rate of distinct frames in the source. It is infinite if it is unknown.
        voice_source: The audio file, track, channel and gain with which the shot's voice is read.
    """

    start: int
    stop: int
    crop: CropWindow
    record: LandmarkRecord
    statistics: dict[str, float]
    text_boxes: list[float] | None = None
    longer: "Candidate | None" = None
    texts: Mapping[str, str] = field(default_factory=dict)
    neighbour_heads: Sequence[Box] = ()
    overlays: Sequence[Box] = ()
    signs: Sequence[Box] = ()
    passers: Sequence[Box] = ()
    pictures_per_s: float = inf
    voice_source: VoiceSource = field(default_factory=VoiceSource)


def longer_candidates(tracked_face: TrackedFace, sample: Candidate, config: CurationConfig) -> Iterator[Candidate]:
    """Yield windows of ``window.longer_s`` seconds that contain ``sample`` and lie in its shot.

    The latest start is tried first. If the shot has room, that is the start of the sample itself.
    """
    is_usable = tracked_face.track.record.found & tracked_face.clear

    # The duration counts from the first frame to the last, which takes one frame more.
    length = round(config.window.longer_s * tracked_face.sampling.fps) + 1
    for shot_start, shot_stop in tracked_face.shots(config.character.max_gap):
        if shot_start <= sample.start and sample.stop <= shot_stop:
            starts = range(
                min(sample.start, shot_stop - length), max(shot_start, sample.stop - length) - 1, -_LONGER_WINDOW_STRIDE
            )
            windows = [
                (start, start + length)
                for start in starts
                if is_tracked_well(is_usable[start : start + length], config.character)
            ]
            for window in windows:
                yield from build_candidates(tracked_face, (shot_start, shot_stop), [window], config)


def build_candidates(
    tracked_face: TrackedFace, shot: Span, windows: list[Span], config: CurationConfig
) -> list[Candidate]:
    """Build a candidate for each window of one shot, but skip the windows that show a second person for too long.

    Such a window is skipped even if the second person is tolerated in the video as a whole.
    """
    return [
        build_candidate(tracked_face, WindowTrial(tracked_face, shot, window, config), config)
        for window in windows
        if is_alone_in_window(tracked_face, window, config)
    ]


def build_candidate(tracked_face: TrackedFace, trial: WindowTrial, config: CurationConfig) -> Candidate:
    """Turn a trial into a candidate, which computes all its statistics and interpolates short gaps in its landmarks."""
    record = interpolate_missing(tracked_face.track.record.frames(slice(*trial.window)), config.character.max_gap)

    # These are the things that the crop should leave out. ``large`` holds the heads of the neighbours that it must not
    # show. If a kind of thing was not searched for, its field is None, except that ``signs`` is then empty.
    surroundings = trial.surroundings
    return Candidate(
        *trial.window,
        trial.crop,
        record,
        trial.statistics(),
        neighbour_heads=[*surroundings.large],
        overlays=surroundings.overlays or (),
        signs=surroundings.signs,
        passers=surroundings.passers or (),
        pictures_per_s=trial.effective_fps,
    )


def is_alone_in_window(tracked_face: TrackedFace, window: Span, config: CurationConfig) -> bool:
    """Return whether at most ``character.max_contested_run`` census frames within the window show a second person."""
    times_s = tracked_face.sampling.times_s

    # These are the times of the census frames with a second person. There are none if crops avoid other people instead,
    # as with ``character.each``.
    contested_s = tracked_face.census.contested_s
    is_in_window = (contested_s >= times_s[window[0]]) & (contested_s <= times_s[window[1] - 1])
    return bool(np.count_nonzero(is_in_window) <= config.character.max_contested_run)
