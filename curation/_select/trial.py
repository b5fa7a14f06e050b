"""The crop and the statistics of one window, each computed when a rule first asks for it."""

from collections.abc import Iterator, Mapping
from functools import cached_property
from math import isnan

import numpy as np

from faceloom.curation._analyse.followed import FollowedClip
from faceloom.curation._analyse.per_frame import Span
from faceloom.curation._framing.crop import CropWindow, choose_window_without, outside_share
from faceloom.curation._framing.export_crop import Subject, choose_frame, face_in
from faceloom.curation._framing.neighbours import sample_crop
from faceloom.curation._framing.surroundings import ASIDE, Surroundings
from faceloom.curation._vision.motion import MOTION_STATISTICS, own_motion, statistics_of_motion
from faceloom.curation._vision.repeats import repeated_share
from faceloom.curation._vision.silhouettes import between
from faceloom.curation.config import CurationConfig
from faceloom.curation.measure.occlusion import occluded
from faceloom.curation.rules.outcome import Rejected
from faceloom.curation.rules.table import first_failure
from faceloom.landmarks._ranks import median
from faceloom.landmarks.landmarker import Box, Region

_GROUPS = {
    **dict.fromkeys(MOTION_STATISTICS, "_motion"),
    **dict.fromkeys(("identity_shift_cm", "shot_identity_shift_cm", "identity_similarity"), "_identity"),
    **dict.fromkeys(("other_in_crop", "silhouette_share", "face_height_px", "face_frame_share"), "_framing"),
    **dict.fromkeys(("outside_share", "face_crop_share", "poster_in_crop", "mirror_in_crop"), "_framing"),
    **dict.fromkeys(("frozen_share", "sharpness"), "_quality"),
    "repeated_share": "_repeats",
    "occluded_share": "_occlusion",
    **dict.fromkeys(("upscale", "pad_share"), "_framing"),
}
"""For each statistic that a window may have, the property of :class:`Trial` that computes it."""


class Trial:
    """A ``window`` in a ``shot`` of ``clip`` that is being judged.

    ``crop`` is its crop, and ``others`` are the heads of the neighbours that the crop had to leave out.
    """

    def __init__(self, clip: FollowedClip, shot: Span, window: Span, config: CurationConfig) -> None:
        self._clip, self._shot, self.window, self._config = clip, shot, window, config
        self._part = part = slice(*window)
        span_s = float(clip.sampling.times_s[part][0]), float(clip.sampling.times_s[part][-1])
        # The default crop is judged by the source around it, because that decides what begun datasets keep.
        self._judged_in_crop = clip.neighbours is not None or bool(config.export.sizes)
        self._around = around = _surroundings(clip, span_s)
        found, frames = clip.track.record.found[part], clip._per_frame
        face_px = median(frames.heights_px[part][found])
        self._subject = around.subject(frames.boxes[part][found], face_px, clip.census.content)
        self.crop, self.others = _crop(clip, self._subject, around, config), list(around.large or ())

    def statistics(self) -> dict[str, float]:
        """All statistics of the window."""
        return {name: group[name] for name in _GROUPS if name in (group := getattr(self, _GROUPS[name]))}

    def broken(self, statistics: Mapping[str, float]) -> Rejected | None:
        """The first rule that the window breaks in a clip with these ``statistics``. Computes no more than that takes."""
        return first_failure(_OnDemand(self, statistics), self._config)

    @property
    def picture(self) -> Region:
        """The part of the source that the rules judge, in px."""
        return self.crop._region if self._judged_in_crop else self._subject.content

    @property
    def pose(self) -> np.ndarray:
        """The head's poses ``[T, 4, 4]`` in that picture."""
        return self._head[0]

    @property
    def change(self) -> np.ndarray:
        """How much that picture changes with each frame, ``[T]``."""
        track, part = self._clip.track, self._part
        if self._judged_in_crop and track._face_change is not None:
            return np.asarray(np.minimum(track.change[part], track._face_change[part]))
        return track.change[part]

    @cached_property
    def _framing(self) -> dict[str, float]:
        crop, subject = self.crop, self._subject
        if self._judged_in_crop:
            face = face_in(crop, subject)
        else:
            face = {"outside_share": outside_share(subject.boxes, subject.content)}
        return face | self._around.statistics(crop, subject)

    @cached_property
    def _quality(self) -> dict[str, float]:
        return {
            "frozen_share": float(np.mean(self.change[1:] <= self._config.quality.still_change)),
            "sharpness": median(self._clip.track.sharpness[self._part]),
        }

    @cached_property
    def _repeats(self) -> dict[str, float]:
        changes, fps = self._clip.changes, self._config.quality.repeat_fps
        if changes is None or fps is None:
            return {}
        first_s, last_s = self._clip.sampling.times_s[self._part][[0, -1]]
        return {"repeated_share": repeated_share(changes.between(first_s, last_s), fps, self._subject.place.head)}

    @cached_property
    def _identity(self) -> dict[str, float]:
        statistics = self._clip._per_frame.identity(self.window, self._shot)
        return {name: value for name, value in statistics.items() if not isnan(value)}

    @cached_property
    def _head(self) -> tuple[np.ndarray, np.ndarray]:
        """The poses ``[T, 4, 4]`` and the lip gaps ``[T]`` in cm, in the picture that is judged."""
        clip = self._clip
        if self._judged_in_crop:
            return clip._per_frame.facing(self.crop, self.window)
        return clip.track.record.pose[self._part], clip._per_frame.lip_gaps_cm[self._part]

    @cached_property
    def _motion(self) -> dict[str, float]:
        clip, part, (pose, lip_gaps_cm) = self._clip, self._part, self._head
        aspects, blendshapes = clip._per_frame.mouth_aspects[part], clip.track.record.blendshapes[part]
        moved = statistics_of_motion(pose, aspects, lip_gaps_cm, blendshapes, clip.sampling.fps)
        if not self._config.motion.own:
            return moved
        return own_motion(moved, pose, self._subject.face_px, clip.track.skin[part])

    @cached_property
    def _occlusion(self) -> dict[str, float]:
        track, part, (pose, _) = self._clip.track, self._part, self._head
        hidden = occluded(track.skin[part], track.forehead[part], self._config.occlusion, pose)
        return {"occluded_share": float(hidden.mean())}


class _OnDemand(Mapping[str, float]):
    """The statistics of ``trial``, and those ``of_clip`` where it has none of its own."""

    def __init__(self, trial: Trial, of_clip: Mapping[str, float]) -> None:
        self._trial, self._of_clip = trial, of_clip

    def __getitem__(self, name: str) -> float:
        own: dict[str, float] = getattr(self._trial, _GROUPS[name]) if name in _GROUPS else {}
        return own[name] if name in own else self._of_clip[name]

    def __iter__(self) -> Iterator[str]:
        return iter({**self._of_clip, **self._trial.statistics()})

    def __len__(self) -> int:
        return sum(1 for _ in self)


def _crop(clip: FollowedClip, subject: Subject, around: Surroundings, config: CurationConfig) -> CropWindow:
    least = config.character.min_face_window_share

    def choose(subject: Subject) -> CropWindow:
        if config.export.sizes:
            return choose_frame(subject, config.export, config.crop.max_upscale, least)
        if clip.neighbours is not None:
            return sample_crop(subject, clip.clip_id, config.crop, least)
        return choose_window_without(
            subject.boxes, subject.face_px, subject.content, subject.avoid, clip.clip_id, config.crop
        )

    return around.crop(subject, choose, config.crop)


def _surroundings(clip: FollowedClip, span_s: tuple[float, float]) -> Surroundings:
    aside: dict[str, list[Box]] = {kind: clip.census.aside_heads(kind, *span_s) for kind in ASIDE}
    if clip.neighbours is None:
        return Surroundings(aside)
    looks_s = clip.census.cast.times_s
    heads = [(each.large, head) for each in clip.neighbours if (head := each.head(looks_s, *span_s))]
    large, small = ([head for size, head in heads if size is wanted] for wanted in (True, False))
    bodies = None if clip.silhouettes is None else between(clip.silhouettes, looks_s, *span_s)
    return Surroundings(aside, large, small, bodies)
