"""The crop and the statistics of one window, each computed when a rule first asks for it."""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cached_property
from math import inf, isnan

import numpy as np

from faceloom.curation._analyse.followed import FollowedClip
from faceloom.curation._analyse.per_frame import Span
from faceloom.curation._quality.exposure import COLOUR_JUMP_FRAMES
from faceloom.curation._select.framing import frame_window
from faceloom.curation._shots.repeats import estimate_unique_fps, repeated_frame_fraction
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop._crop import CropWindow
from faceloom.curation.measure.occlusion import occluded
from faceloom.curation.motion._motion import (
    MOTION_STATISTICS,
    keep_own_motion,
    measure_expression_strength,
    measure_held_yaw_deg,
    measure_jitter_cm,
    own_motion,
    statistics_of_motion,
)
from faceloom.curation.rules.outcome import Rejected
from faceloom.curation.rules.table import first_failure
from faceloom.landmarks._ranks import median, percentile
from faceloom.landmarks.landmarker import Region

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
"""For each statistic that a window may have, the property of :class:`WindowTrial` that computes it."""
_RATE_AROUND_S = 3.0


class WindowTrial:
    """A ``window`` in a ``shot`` of ``clip`` that is being judged.

    ``crop`` is its crop, which a reviewer may give, and ``around`` has what that was to leave out.
    """

    def __init__(
        self, clip: FollowedClip, shot: Span, window: Span, config: CurationConfig, crop: CropWindow | None = None
    ) -> None:
        self._clip = clip
        self._shot = shot
        self.window = window
        self._config = config
        self._part = slice(*window)
        self._framed = frame_window(clip, shot, window, config)
        if crop is not None:
            self._framed = replace(self._framed, crop=crop)
        self.crop, self._judged_in_crop, self.around = self._framed.crop, self._framed.in_crop, self._framed.around

    def statistics(self) -> dict[str, float]:
        """All statistics of the window."""
        return {name: group[name] for name in _GROUPS if name in (group := getattr(self, _GROUPS[name]))}

    def find_failed_rule(self, statistics: Mapping[str, float]) -> Rejected | None:
        """The first rule that the window breaks in a clip with these ``statistics``. Computes no more than that takes."""
        return first_failure(_OnDemand(self, statistics), self._config)

    @property
    def judged_region(self) -> Region:
        """The part of the source that the rules judge, in px."""
        return self.crop._region if self._judged_in_crop else self._framed.subject.content

    @property
    def pose(self) -> np.ndarray:
        """The head's poses ``[T, 4, 4]`` in that picture."""
        return self._head[0]

    @property
    def change(self) -> np.ndarray:
        """How much that picture changes with each frame, ``[T]``."""
        track = self._clip.track
        part = self._part
        if self._judged_in_crop and track._face_change is not None:
            return np.asarray(np.minimum(track.change[part], track._face_change[part]))
        return track.change[part]

    @property
    def _framing(self) -> dict[str, float]:
        return self._framed.statistics

    @cached_property
    def _quality(self) -> dict[str, float]:
        return {
            "frozen_share": float(np.mean(self.change[1:] <= self._config.quality.still_change)),
            "sharpness": median(self._clip.track.sharpness[self._part]),
        }

    @cached_property
    def _timing(self) -> dict[str, float]:
        clip = self._clip
        part = self._part
        found = {}
        if self._config.quality.max_held_s is not None and clip._freeze_durations_s is not None:
            found["held_s"] = float(clip._freeze_durations_s[part].max())
        if self._config.edits.replays and clip._shown_before_s is not None:
            found["replayed_share"] = float(np.mean(clip._shown_before_s[part] >= clip.sampling.times_s[part.start]))
        return found

    @cached_property
    def _light(self) -> dict[str, float]:
        limits = self._config.quality
        part = self._part
        if {limits.max_clipped_share, limits.min_contrast, limits.max_colour_jump} == {None}:
            return {}
        clipped, contrast, jumps = self._clip._per_frame.light
        return {
            "clipped_share": percentile(clipped[part], 75),
            "contrast": median(contrast[part]),
            "colour_jump": float(jumps[part.start : max(part.stop - COLOUR_JUMP_FRAMES, 0)].max(initial=0)),
        }

    @cached_property
    def effective_fps(self) -> float:
        """The rate of new pictures in the source; infinite if that is not known."""
        if (changes := self._clip.changes) is None:
            return inf
        times_s = self._clip.sampling.times_s
        head = self._framed.subject.place.head
        # The rate is the source's. Judged alone, one of many calm windows would pass by chance.
        first_s = max(times_s[self._shot[0]], times_s[self.window[0]] - _RATE_AROUND_S)
        last_s = min(times_s[self._shot[1] - 1], times_s[self.window[1] - 1] + _RATE_AROUND_S)
        return estimate_unique_fps(changes, head, (first_s, last_s))

    @property
    def _repeats(self) -> dict[str, float]:
        if self._clip.changes is None or (fps := self._config.quality.repeat_fps) is None:
            return {}
        return {"repeated_share": repeated_frame_fraction(self.effective_fps, fps)}

    @cached_property
    def _identity(self) -> dict[str, float]:
        statistics = self._clip._per_frame.compute_identity_statistics(self.window, self._shot)
        return {name: value for name, value in statistics.items() if not isnan(value)}

    @cached_property
    def _head(self) -> tuple[np.ndarray, np.ndarray]:
        """The poses ``[T, 4, 4]`` and the lip gaps ``[T]`` in cm, in the picture that is judged."""
        clip = self._clip
        if self._judged_in_crop:
            return clip._per_frame.estimate_pose_in_crop(self.crop, self.window)
        return clip.track.record.pose[self._part], clip._per_frame.lip_gaps_cm[self._part]

    @cached_property
    def _motion(self) -> dict[str, float]:
        clip = self._clip
        part = self._part
        (pose, lip_gaps_cm) = self._head
        aspects = clip._per_frame.mouth_aspects[part]
        blendshapes = clip.track.record.blendshapes[part]
        moved = statistics_of_motion(pose, aspects, lip_gaps_cm, blendshapes, clip.sampling.fps)
        if self._config.motion.max_held_yaw_deg is not None:
            moved["yaw_p10_deg"] = measure_held_yaw_deg(pose)
        if self._config._has_expression_strength:
            moved["expression_strength"] = measure_expression_strength(blendshapes)
        if not self._config.motion.own:
            return moved
        if self._config.motion.measure_noise:
            return keep_own_motion(moved, pose, measure_jitter_cm(clip.track.rigid[part]))
        return own_motion(moved, pose, self._framed.subject.face_px, clip.track.skin[part])

    @cached_property
    def _occlusion(self) -> dict[str, float]:
        track = self._clip.track
        part = self._part
        (pose, _) = self._head
        hidden = occluded(track.skin[part], track.forehead[part], self._config.occlusion, pose)
        return {"occluded_share": float(hidden.mean())}


class _OnDemand(Mapping[str, float]):
    """The statistics of ``trial``, and those ``of_clip`` where it has none of its own."""

    def __init__(self, trial: WindowTrial, of_clip: Mapping[str, float]) -> None:
        self._trial = trial
        self._of_clip = of_clip

    def __getitem__(self, name: str) -> float:
        own: dict[str, float] = getattr(self._trial, _GROUPS[name]) if name in _GROUPS else {}
        return own[name] if name in own else self._of_clip[name]

    def __iter__(self) -> Iterator[str]:
        return iter({**self._of_clip, **self._trial.statistics()})

    def __len__(self) -> int:
        return sum(1 for _ in self)
