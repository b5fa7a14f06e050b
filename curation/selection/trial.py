"""Choose the crop of one window, and compute its statistics lazily, when a rule first reads them.

Many windows are tried and rejected, so stopping at the first failed rule saves time. The statistics here need no
pixels, only the results of the analysis. Those are in a :class:`TrackedFace`, whose ``track`` and ``per_frame`` hold
arrays over its T frames.

The rules judge the crop, so the face's size and position are measured in it. The head's pose is the same for any crop,
because it is relative to the line from the face to the camera.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cached_property
from math import inf, isnan

import numpy as np

from faceloom.curation.analysis.per_frame import Span
from faceloom.curation.analysis.tracked_face import TrackedFace
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.window import CropWindow
from faceloom.curation.measure.occlusion import occluded
from faceloom.curation.motion.statistics import (
    MOTION_STATISTICS,
    keep_own_motion,
    measure_expression_strength,
    measure_held_yaw_deg,
    measure_jitter_cm,
    statistics_of_motion,
)
from faceloom.curation.quality.exposure import COLOUR_JUMP_FRAMES
from faceloom.curation.rules.outcome import Rejected
from faceloom.curation.rules.table import first_failure
from faceloom.curation.selection.framing import frame_window
from faceloom.curation.shots.repeats import estimate_unique_fps, repeated_frame_fraction
from faceloom.landmarks.percentiles import median, percentile

_GROUPS = {
    **dict.fromkeys((*MOTION_STATISTICS, "yaw_p10_deg", "expression_strength"), "_motion"),
    **dict.fromkeys(("identity_shift_cm", "shot_identity_shift_cm", "identity_similarity"), "_identity"),
    **dict.fromkeys(("other_in_crop", "silhouette_share", "face_height_px", "face_frame_share"), "_framing"),
    **dict.fromkeys(("outside_share", "face_crop_share", "poster_in_crop", "mirror_in_crop"), "_framing"),
    **dict.fromkeys(("frozen_share", "sharpness"), "_quality"),
    "repeated_share": "_repeats",
    **dict.fromkeys(("held_s", "replayed_share"), "_timing"),
    **dict.fromkeys(("clipped_share", "contrast", "colour_jump"), "_light"),
    "occluded_share": "_occlusion",
    **dict.fromkeys(("upscale", "pad_share", "overlay_share", "passer_share", "headroom", "off_centre"), "_framing"),
}
"""For each statistic that a window may have, the name of the property of :class:`WindowTrial` that computes it."""
_FPS_CONTEXT_S = 3.0
"""How much of the shot before and after a window is included when its effective frame rate is estimated."""


class WindowTrial:
    """A window that is being checked against the rules. Its crop is chosen at once, and its statistics on demand.

    Args:
        shot: The shot that contains the window.
        crop: A crop to use in place of the automatic one, such as a reviewer's.

    Attributes:
        window: The window's ``(start, stop)`` in analysed frames.
        crop: The window's crop.
        surroundings: The surroundings that the crop should leave out, such as other people and overlays.
    """

    def __init__(
        self,
        tracked_face: TrackedFace,
        shot: Span,
        window: Span,
        config: CurationConfig,
        crop: CropWindow | None = None,
    ) -> None:
        self._tracked_face = tracked_face
        self._shot = shot
        self.window = window
        self._config = config
        self._frames = slice(*window)
        self._framed = frame_window(tracked_face, shot, window, config)
        if crop is not None:
            self._framed = replace(self._framed, crop=crop)
        self.crop = self._framed.crop
        self.surroundings = self._framed.surroundings

    def statistics(self) -> dict[str, float]:
        """Compute and return all statistics of the window."""
        return {name: group[name] for name in _GROUPS if name in (group := getattr(self, _GROUPS[name]))}

    def find_failed_rule(self, statistics: Mapping[str, float]) -> Rejected | None:
        """Return the first rule that the window fails, or None. Statistics are computed only when a rule reads them.

        Args:
            statistics: The statistics of the whole tracked face, which are used where the window has none of its own.
        """
        return first_failure(_LazyStatistics(self, statistics), self._config)

    @property
    def pose(self) -> np.ndarray:
        """The head pose in each frame of the window, ``[T, 4, 4]``."""
        return self._head[0]

    @property
    def change(self) -> np.ndarray:
        """How much the image changes from the previous frame, ``[T]``.

        The change of the face is used where it is smaller.
        """
        track = self._tracked_face.track
        frames = self._frames

        # ``face_change`` covers only the area around the face, so a frozen face counts as frozen even if the rest
        # moves.
        if track.face_change is not None:
            return np.asarray(np.minimum(track.change[frames], track.face_change[frames]))
        return track.change[frames]

    @property
    def _framing(self) -> dict[str, float]:
        """The statistics of the face's size and position, and of what else the crop shows."""
        return self._framed.statistics

    @cached_property
    def _quality(self) -> dict[str, float]:
        """The fraction of frozen frames, and the median sharpness of the face."""
        # The first frame's change is skipped, because it refers to a frame before the window.
        return {
            "frozen_share": float(np.mean(self.change[1:] <= self._config.quality.still_change)),
            "sharpness": median(self._tracked_face.track.sharpness[self._frames]),
        }

    @cached_property
    def _timing(self) -> dict[str, float]:
        """The longest freeze and the fraction of replayed frames, each only if it is enabled and known."""
        tracked_face = self._tracked_face
        frames = self._frames
        statistics = {}
        if self._config.quality.max_held_s is not None and tracked_face.freeze_durations_s is not None:
            statistics["held_s"] = float(tracked_face.freeze_durations_s[frames].max())

        # ``shown_before_s`` says when each frame's footage was last shown, as in a loop. A frame counts as replayed if
        # that was within this window, or if it plays backwards, for which the value is infinite.
        if self._config.edits.replays and tracked_face.shown_before_s is not None:
            statistics["replayed_share"] = float(
                np.mean(tracked_face.shown_before_s[frames] >= tracked_face.sampling.times_s[frames.start])
            )
        return statistics

    @cached_property
    def _light(self) -> dict[str, float]:
        """The statistics of overexposure, contrast and colour jumps. Empty if none of them has a limit."""
        limits = self._config.quality
        frames = self._frames
        if {limits.max_clipped_share, limits.min_contrast, limits.max_colour_jump} == {None}:
            return {}

        # These are, per frame, the overexposed fraction of the skin, the contrast, and the change of colour over the
        # next ``COLOUR_JUMP_FRAMES`` frames. Only jumps that end inside the window count.
        clipped, contrast, jumps = self._tracked_face.per_frame.lighting
        return {
            "clipped_share": percentile(clipped[frames], 75),
            "contrast": median(contrast[frames]),
            "colour_jump": float(jumps[frames.start : max(frames.stop - COLOUR_JUMP_FRAMES, 0)].max(initial=0)),
        }

    @cached_property
    def effective_fps(self) -> float:
        """The number of distinct frames per second in the source around the window, or infinity if it is not known."""
        # ``changes`` holds the differences between all consecutive source frames, and not only between the analysed
        # ones.
        if (changes := self._tracked_face.changes) is None:
            return inf
        times_s = self._tracked_face.sampling.times_s
        # The box of the whole head would include more of what lies beside it, such as an animated sticker.
        face = self._framed.subject.place.face
        # The rate is a property of the source, so include some context. If each window were judged alone, one of many
        # calm windows would pass by chance.
        first_s = max(times_s[self._shot[0]], times_s[self.window[0]] - _FPS_CONTEXT_S)
        last_s = min(times_s[self._shot[1] - 1], times_s[self.window[1] - 1] + _FPS_CONTEXT_S)
        return estimate_unique_fps(changes, face, (first_s, last_s))

    @property
    def _repeats(self) -> dict[str, float]:
        """The fraction of frames that would be repeats at ``quality.repeat_fps``. Empty if that is unset or unknown."""
        if self._tracked_face.changes is None or (fps := self._config.quality.repeat_fps) is None:
            return {}
        return {"repeated_share": repeated_frame_fraction(self.effective_fps, fps)}

    @cached_property
    def _identity(self) -> dict[str, float]:
        """The statistics that tell whether the face stays the same person's, without those that are unknown."""
        tracked_face = self._tracked_face
        statistics = tracked_face.per_frame.compute_identity_statistics(self.window, self._shot)
        statistics = {name: value for name, value in statistics.items() if not isnan(value)}

        # If ``identity_check.model`` is off, fall back on the face track's embedding, which is computed from a few
        # frames to recognise the person in other videos. It gives a similarity only if some of those frames seem to
        # show somebody else, and this shot covers nearly the whole track.
        if tracked_face.embedding and self._config.identity_check.model == "none":
            start, stop = self._shot
            similarity = tracked_face.embedding.measure_stranger_similarity(
                (stop - start) / len(tracked_face.track.record)
            )
            if similarity is not None:
                statistics["identity_similarity"] = similarity
        return statistics

    @cached_property
    def _head(self) -> tuple[np.ndarray, np.ndarray]:
        """The head poses ``[T, 4, 4]`` and the gaps between the lips ``[T]`` in cm."""
        tracked_face = self._tracked_face
        return tracked_face.track.record.pose[self._frames], tracked_face.per_frame.lip_gaps_cm[self._frames]

    @cached_property
    def _motion(self) -> dict[str, float]:
        """The statistics of head pose, mouth motion and expression."""
        tracked_face = self._tracked_face
        frames = self._frames
        (pose, lip_gaps_cm) = self._head
        aspects = tracked_face.per_frame.mouth_aspects[frames]
        blendshapes = tracked_face.track.record.blendshapes[frames]
        statistics = statistics_of_motion(pose, aspects, lip_gaps_cm, blendshapes, tracked_face.sampling.fps)

        # This statistic tells whether the head stays turned away for nearly the whole window.
        if self._config.motion.max_held_yaw_deg is not None:
            statistics["yaw_p10_deg"] = measure_held_yaw_deg(pose)

        statistics["expression_strength"] = measure_expression_strength(blendshapes)

        # Camera motion and landmark noise do not count as motion of the person. The noise is the jitter of ``rigid``,
        # the landmarks that no expression moves.
        return keep_own_motion(statistics, measure_jitter_cm(tracked_face.track.rigid[frames]))

    @cached_property
    def _occlusion(self) -> dict[str, float]:
        """The fraction of frames in which something covers the face."""
        track = self._tracked_face.track
        frames = self._frames
        (pose, _) = self._head

        # ``skin`` and ``forehead`` hold the colours at fixed points of the face in each frame.
        is_occluded = occluded(track.skin[frames], track.forehead[frames], self._config.occlusion, pose)
        return {"occluded_share": float(is_occluded.mean())}


class _LazyStatistics(Mapping[str, float]):
    """A mapping that computes a trial's statistics when they are read, and falls back on those of the whole face track."""

    def __init__(self, trial: WindowTrial, clip_statistics: Mapping[str, float]) -> None:
        self._trial = trial
        self._clip_statistics = clip_statistics

    def __getitem__(self, name: str) -> float:
        window_statistics: dict[str, float] = getattr(self._trial, _GROUPS[name]) if name in _GROUPS else {}
        return window_statistics[name] if name in window_statistics else self._clip_statistics[name]

    def __iter__(self) -> Iterator[str]:
        return iter({**self._clip_statistics, **self._trial.statistics()})

    def __len__(self) -> int:
        return sum(1 for _ in self)
