"""The windows of a followed face that could become samples: their crops, their statistics, and which of them are best."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from math import isnan
from typing import NamedTuple

import numpy as np

from faceloom.curation._analyse.census import Census
from faceloom.curation._analyse.sampling import Sampling
from faceloom.curation._analyse.track import Track
from faceloom.curation._framing.crop import CropWindow, choose_window_without, outside, outside_share
from faceloom.curation._framing.export_crop import Subject, choose_frame, face_in
from faceloom.curation._framing.neighbours import Neighbour, corners, covered, crop_apart, sample_crop
from faceloom.curation._select.window import candidate_windows, followed, top_windows
from faceloom.curation._vision.character import face_height_px
from faceloom.curation._vision.identity import identity_shift_cm, least_similarity
from faceloom.curation._vision.motion import beyond_limits, motion_statistics
from faceloom.curation._vision.silhouettes import Silhouettes, between
from faceloom.curation._vision.spans import stretches
from faceloom.curation.config import CurationConfig
from faceloom.curation.measure.occlusion import occluded
from faceloom.curation.rules.table import first_failure
from faceloom.landmarks.geometry import CanonicalFace, metric_landmarks
from faceloom.landmarks.landmarker import Box, Region, landmark_box
from faceloom.landmarks.record import LandmarkRecord, interpolate_missing

Span = tuple[int, int]
"""``[start, stop)`` in the sampled frames."""

_LONGER_STEP = 6  # frames between the starts of longer windows
_COMPARED = 720
"""Most frames whose colours are compared at a time, which takes 10 kB per frame."""


@dataclass(frozen=True)
class FollowedClip:
    """A clip whose main face was followed, with everything that its windows are chosen by, over its T sampled frames.

    ``clear[T]`` is False near a second character who is cut out. If the ``neighbours`` are known, crops leave them out,
    and the ``silhouettes`` where they can.
    """

    clip_id: str
    sampling: Sampling
    census: Census
    clear: np.ndarray
    track: Track
    canonical: CanonicalFace
    neighbours: Sequence[Neighbour] | None = None
    silhouettes: Silhouettes | None = None
    _shifts_cm: dict[Span, float] = field(default_factory=dict, init=False, compare=False, repr=False)
    """The identity shift of each shot, which hundreds of its windows may ask for."""

    def shots(self, max_gap: int) -> list[Span]:
        """Stretches in which the face was followed, within one shot and without a second character."""
        edges = np.concatenate([[False], np.diff(self.clear.astype(np.int8)) != 0])
        return stretches(self.track.record.found & self.clear, self.track.starts | edges, max_gap)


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


def candidates(clip: FollowedClip, config: CurationConfig) -> list[Candidate]:
    """Every window of ``clip`` that could become a sample."""
    found = clip.track.record.found & clip.clear
    result = []
    for shot in clip.shots(config.character.max_gap):
        windows = candidate_windows(shot, found, config.window, config.character)
        result += _candidates(clip, shot, windows, config)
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
                yield from _candidates(clip, (first, end), [window], config)


def _candidates(clip: FollowedClip, shot: Span, windows: list[Span], config: CurationConfig) -> list[Candidate]:
    """Those of the ``windows`` of a ``shot`` that a second character does not fill, even if he is tolerated in the clip."""
    if shot not in clip._shifts_cm:
        clip._shifts_cm[shot] = _identity_shift_cm(clip, shot)
    result = []
    for window in windows:
        if _contested_frames(clip, window) <= config.character.max_contested_run:
            identity = {
                "identity_shift_cm": _identity_shift_cm(clip, window),
                "shot_identity_shift_cm": clip._shifts_cm[shot],
                "identity_similarity": least_similarity(clip.track.embeddings, window, shot),
            }
            known = {name: value for name, value in identity.items() if not isnan(value)}
            result.append(_candidate(clip, window, known, config))
    return result


def candidates_between_extremes(clip: FollowedClip, config: CurationConfig) -> list[Candidate]:
    """Windows that show no frame that breaks a limit on its own, where ``clip`` has such frames.

    In those frames, the head is turned too far or moves too fast, or the face is partly outside the picture or covered.
    """
    track, clear = clip.track, clip.clear.copy()
    for start, stop in clip.shots(config.character.max_gap):
        record = track.record.frames(slice(start, stop))
        extreme = beyond_limits(record.pose, clip.sampling.fps, config.motion)
        extreme[record.found] |= outside(_boxes(record), clip.census.content)
        clear[start:stop] &= ~extreme
        for part in np.array_split(np.arange(start, stop), -(-(stop - start) // _COMPARED)):
            pose = track.record.pose[part]
            clear[part] &= ~occluded(track.skin[part], track.forehead[part], config.occlusion, pose)
    return [] if (clear == clip.clear).all() else candidates(replace(clip, clear=clear), config)


def track_statistics(clip: FollowedClip, windows: int, config: CurationConfig) -> dict[str, float]:
    """The statistics of the track. ``windows`` is the number of its candidate windows."""
    track, gap = clip.track, config.character.max_gap
    found = track.record.found

    def longest_s(spans: list[Span]) -> float:
        return max((stop - start - 1 for start, stop in spans), default=0) / clip.sampling.fps

    return {
        "cuts": float(track.cuts),
        "dissolves": float(track.dissolves),
        "leaps": float(track.leaps),
        "found_share": float(found.mean()),
        "track_run_s": longest_s(stretches(found, np.zeros(len(found), bool), gap)),
        "shot_run_s": longest_s(stretches(found, track.starts, gap)),
        "single_run_s": longest_s(clip.shots(gap)),
        "windows": float(windows),
    }


def best_windows(
    candidates: list[Candidate], statistics: Mapping[str, float], config: CurationConfig
) -> list[Candidate]:
    """Those windows that pass every rule and move most, the best first. If none passes, the one that moves most."""
    passing = passing_windows(candidates, statistics, config)
    return _liveliest(passing, config.window.most) if passing else _liveliest(candidates, 1)


def best_measured(
    candidates: list[Candidate],
    statistics: Mapping[str, float],
    config: CurationConfig,
    measure: Callable[[Candidate], Mapping[str, float]],
) -> list[Candidate]:
    """Like :func:`best_windows`, also by the statistics that ``measure`` gives of a window, which the result has, too.

    They take long. So they are measured only of windows that pass every other rule, the best first. If none does, they are
    measured of the one that moves most.
    """

    def measured(window: Candidate) -> Candidate:
        return replace(window, statistics={**window.statistics, **measure(window)})

    left = passing_windows(candidates, statistics, config)
    if not left:
        return [measured(window) for window in _liveliest(candidates, 1)]
    known: set[Span] = set()
    failed: list[Candidate] = []
    while best := _liveliest(left, config.window.most):
        new = next((window for window in best if (window.start, window.stop) not in known), None)
        if new is None:
            return best
        known.add((new.start, new.stop))
        looked_at = measured(new)
        passed = passing_windows([looked_at], statistics, config)
        failed += [] if passed else [looked_at]
        left = [kept for window in left for kept in (passed if window is new else [window])]  # in order, for ties
    return _liveliest(failed, 1)


def passing_windows(
    candidates: list[Candidate], statistics: Mapping[str, float], config: CurationConfig
) -> list[Candidate]:
    """Those windows of a clip with these ``statistics`` that pass every rule."""
    return [c for c in candidates if first_failure({**statistics, **c.statistics}, config) is None]


def _liveliest(windows: list[Candidate], most: int) -> list[Candidate]:
    spans = [(window.start, window.stop) for window in windows]
    scores = [window.statistics["motion_score"] for window in windows]
    return [windows[i] for i in top_windows(spans, scores, most)]


def _candidate(clip: FollowedClip, window: Span, identity: dict[str, float], config: CurationConfig) -> Candidate:
    track, census, part = clip.track, clip.census, slice(*window)
    record, times_s = track.record.frames(part), clip.sampling.times_s[part]
    width, height = record.width, record.height
    boxes = _boxes(record)
    face_px = float(np.median(face_height_px(record.points[record.found], width, height)))
    aside = {kind: census.aside_heads(kind, float(times_s[0]), float(times_s[-1])) for kind in ("poster", "mirror")}
    avoid = [box for heads in aside.values() for box in heads]
    subject = Subject(boxes, face_px, census.content, avoid)
    crop, framing, others = _crop(clip, subject, (float(times_s[0]), float(times_s[-1])), config)
    view = _view(clip, window, crop, config)
    framing |= face_in(crop, subject) if view.of_crop else {"outside_share": outside_share(boxes, view.picture)}
    statistics = motion_statistics(
        record.points, view.metric, record.blendshapes, view.pose, width, height, clip.sampling.fps
    )
    statistics |= (
        identity
        | framing
        | {
            "face_crop_share": face_px / crop.h,
            **{f"{kind}_in_crop": max(map(crop.part_inside, heads), default=0.0) for kind, heads in aside.items()},
            "frozen_share": float(np.mean(view.change[1:] <= config.quality.still_change)),
            "sharpness": float(np.nanmedian(track.sharpness[part])),
            "occluded_share": float(
                occluded(track.skin[part], track.forehead[part], config.occlusion, view.pose).mean()
            ),
            "upscale": crop.upscale,
            "pad_share": crop.pad_share,
        }
    )
    return Candidate(*window, crop, interpolate_missing(record, config.character.max_gap), statistics, others=others)


class _View(NamedTuple):
    """What the rules see of a window's T frames: the ``picture`` in source px, which may be the crop; and the head's
    ``pose[T, 4, 4]``, its ``metric[T, 478, 3]`` points in cm and the ``change[T]`` in that picture.
    """

    of_crop: bool
    picture: Region
    pose: np.ndarray
    metric: np.ndarray
    change: np.ndarray


def _view(clip: FollowedClip, window: Span, crop: CropWindow, config: CurationConfig) -> _View:
    """The default crop is judged by the source around it, because that decides what begun datasets keep."""
    track, part = clip.track, slice(*window)
    record, change = track.record.frames(part), track.change[part]
    if clip.neighbours is None and not config.export.sizes:
        metric = metric_landmarks(record.points, record.width, record.height, clip.canonical).points
        return _View(False, clip.census.content, record.pose, metric, change)
    # The camera looks at the middle of the crop. To that of the whole frame, a face at its side seems turned by 12°.
    _, _, w, h = clip.census.content
    centre = np.array([(crop.x + crop.w / 2) / record.width, (crop.y + crop.h / 2) / record.height, 0])
    centred = (record.points - centre) * [record.width / w, record.height / h, record.width / w] + [0.5, 0.5, 0]
    pose, metric = metric_landmarks(centred, w, h, clip.canonical)
    if track._face_change is not None:
        change = np.minimum(change, track._face_change[part])
    return _View(True, crop._region, pose, metric, change)


def _crop(
    clip: FollowedClip, subject: Subject, span_s: tuple[float, float], config: CurationConfig
) -> tuple[CropWindow, dict[str, float], list[Box]]:
    """The crop of a window and, if the neighbours are known, the statistics that follow and their heads."""
    least = config.character.min_face_window_share

    def choose(subject: Subject) -> CropWindow:
        if config.export.sizes:
            return choose_frame(subject, config.export, config.crop.max_upscale, least)
        if clip.neighbours is not None:
            return sample_crop(subject, clip.clip_id, config.crop, least)
        return choose_window_without(
            subject.boxes, subject.face_px, subject.content, subject.avoid, clip.clip_id, config.crop
        )

    if clip.neighbours is None:
        return choose(subject), {}, []
    looks_s = clip.census.cast.times_s
    heads = [(each.large, head) for each in clip.neighbours if (head := each.head(looks_s, *span_s))]
    large, small = ([head for size, head in heads if size is wanted] for wanted in (True, False))
    bodies = between(clip.silhouettes or {}, looks_s, *span_s)
    crop = crop_apart(subject, large, small, choose, config.crop, bodies)
    statistics = {"other_in_crop": max(map(crop.part_inside, large), default=0.0)}
    if clip.silhouettes is not None:
        statistics["silhouette_share"] = covered(crop, bodies)
    return crop, statistics, large


def _boxes(record: LandmarkRecord) -> np.ndarray:
    """The face's box in each frame in which it was found, in source px: ``[N, 4]``."""
    frames = (points for points, found in zip(record.points, record.found, strict=True) if found)
    return corners([landmark_box(points, record.width, record.height) for points in frames])


def _identity_shift_cm(clip: FollowedClip, span: Span) -> float:
    rigid = clip.track.rigid[slice(*span)]
    return identity_shift_cm(rigid, clip.track.record.frames(slice(*span)), np.arange(rigid.shape[1]))


def _contested_frames(clip: FollowedClip, window: Span) -> int:
    """Number of census frames within ``window`` that show a second character."""
    times_s, contested_s = clip.sampling.times_s, clip.census.contested_s
    return int(np.sum((contested_s >= times_s[window[0]]) & (contested_s <= times_s[window[1] - 1])))
