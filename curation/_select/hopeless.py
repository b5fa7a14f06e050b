"""Tells from the census alone that no window of a person can pass, and why. A doubt counts as hope."""

import math
from collections.abc import Iterator, Mapping

import numpy as np

from faceloom.curation._analyse.lanes import AnalysedLane, RuleFailure, reject_too_short
from faceloom.curation._analyse.people import PersonInShot
from faceloom.curation._frames.spans import runs_of
from faceloom.curation._select.framing import find_people_around
from faceloom.curation._select.sizing import blame_enlargement, choose_subject_crop, frame_subject
from faceloom.curation.character._character import face_height_px
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop._crop import CropWindow
from faceloom.curation.crop._framed import SubjectCrop
from faceloom.curation.crop._neighbours import boxes_to_array
from faceloom.curation.rules.table import first_failure
from faceloom.landmarks.angles import head_pose_deg
from faceloom.landmarks.geometry import CanonicalFace, metric_landmarks

_SLACK = {
    "face_height_px": (1.05, 0.0),
    "outside_share": (1.0, -0.4),
    "poster_in_crop": (1.0, -0.02),
    "mirror_in_crop": (1.0, -0.02),
    "other_in_crop": (1.0, -0.02),
    "silhouette_share": (0.7, 0.0),
    "off_centre": (0.9, 0.0),
    "yaw_p95_deg": (1.0, -3.0),
    "yaw_p10_deg": (1.0, -5.0),
    "upscale": (0.95, 0.0),
}
"""The statistics that the census can estimate. A factor and a summand give the best that following the face might find."""
_LEAST_LOOKS = 3


def predict_rule_failures(
    lane: AnalysedLane, person: PersonInShot, canonical: CanonicalFace, config: CurationConfig
) -> list[RuleFailure] | None:
    """What costs each frame of ``lane``; None if a window may pass.

    Even the shortest window holds a run of so many census frames, so each such run is judged in its place.
    """
    cast = person.census.cast
    sampling = lane.sampling
    seen = np.flatnonzero(is_seen := np.array([face is not None for face in cast.main]))
    length = min(config.window.min_frames // max(1, round(sampling.fps / config.census.fps)), len(seen))
    if length < _LEAST_LOOKS:
        return None
    runs = np.lib.stride_tricks.sliding_window_view(seen, length)
    faults: dict[int, RuleFailure] = {}
    for at in sorted(range(len(runs)), key=lambda at: at % length):  # runs that lie apart find hope sooner
        if (fault := _find_fault(lane.name, person, runs[at], canonical, config)) is None:
            return None
        faults[at] = fault
    lost = RuleFailure(*reject_too_short("face_lost", "track_run_s", 0, sampling.fps, config.window.min_frames))
    nearest = (_find_nearest(each, sampling.times_s) for each in (cast.times_s[runs].mean(axis=1), cast.times_s))
    # A face that only one census frame lacks is mostly there, and following it would find it.
    gone = {look for start, stop in runs_of(~is_seen) if stop - start > 1 for look in range(start, stop)}
    return [lost if look in gone else faults[at] for at, look in zip(*nearest, strict=True)]


def _find_nearest(ascending_s: np.ndarray, times_s: np.ndarray) -> np.ndarray:
    return np.searchsorted((ascending_s[:-1] + ascending_s[1:]) / 2, times_s)


def _find_fault(
    name: str, person: PersonInShot, looks: np.ndarray, canonical: CanonicalFace, config: CurationConfig
) -> RuleFailure | None:
    """That of the best crop of these census frames, if no size has a crop without one."""
    fault = None
    for statistics in _estimate(name, person, looks, canonical, config):
        kind = {key: statistics[key] * times + plus for key, (times, plus) in _SLACK.items() if key in statistics}
        if first_failure(kind, config) is None:
            return None
        if fault is None:
            broken = {key: statistics[key] for key in kind if first_failure({key: statistics[key]}, config)}
            rule = first_failure(broken, config)
            assert rule is not None
            fault = RuleFailure(rule, broken)
    return fault


def _estimate(
    name: str, person: PersonInShot, looks: np.ndarray, canonical: CanonicalFace, config: CurationConfig
) -> Iterator[Mapping[str, float]]:
    """The statistics of the crop that would be chosen, and then of the other sizes."""
    census = person.census
    export = config.export
    faces = [face for look in looks if (face := census.cast.main[look])]
    points = np.array([face.points for face in faces])
    (first_s, last_s) = census.cast.times_s[looks[[0, -1]]]
    around = find_people_around(census, person.neighbours, person.silhouettes, (first_s, last_s), config)
    face_px = float(np.median(face_height_px(points, *census.size)))
    subject = around.make_subject(boxes_to_array([face.box for face in faces]), face_px, census.content)

    def measure(crop: CropWindow) -> dict[str, float]:
        (width, height), (_, _, w, h) = census.size, census.content
        centred = (points * [width, height, width] - [crop.x + crop.w / 2, crop.y + crop.h / 2, 0]) / [w, h, w]
        pose = metric_landmarks(centred + np.array([0.5, 0.5, 0]), w, h, canonical, only=[0]).pose
        free = math.ceil(len(looks) / 20)  # so many may lie above the 95th percentile
        yaw_deg = np.sort(np.abs(head_pose_deg(pose)[:, 0])).tolist()
        turned = {"yaw_p95_deg": yaw_deg[-1 - free], "yaw_p10_deg": yaw_deg[0]}
        return SubjectCrop(crop, subject, around, True, export.framing == "auto").statistics | turned

    best = frame_subject(name, subject, around, export, config)
    yield measure((blamed := blame_enlargement(best, export, config)).crop)
    if blamed is not best:
        yield measure(best.crop)
    for size in export.all_sizes:
        if size != best.crop.size:
            yield measure(choose_subject_crop(name, subject, around, export.with_sizes(size), config))
