"""Predict that no window of a person can pass the rules, so that the cost of tracking their face can be saved.

A face track is *hopeless* if every window is certain to be rejected. The prediction uses only the census. Each
estimated statistic is first adjusted in the person's favour, so that a doubtful face is still tracked.
"""

import math
from collections.abc import Iterator, Mapping

import numpy as np

from faceloom.curation.analysis.face_tracks import AnalysedFaceTrack, RuleFailure, reject_too_short
from faceloom.curation.analysis.people import PersonInShot
from faceloom.curation.character.main_person import face_height_px
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.neighbours import boxes_to_array
from faceloom.curation.crop.subject_crop import SubjectCrop
from faceloom.curation.crop.window import CropWindow
from faceloom.curation.motion.geometry import fit_poses_in_crop
from faceloom.curation.rules.table import first_failure
from faceloom.curation.selection.crop_size import blame_enlargement, choose_subject_crop, frame_subject
from faceloom.curation.selection.framing import find_people_around
from faceloom.landmarks.angles import head_pose_deg
from faceloom.landmarks.geometry import CanonicalFace
from faceloom.landmarks.runs import find_runs

_OPTIMISTIC_ADJUSTMENTS = {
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
"""A ``(factor, offset)`` pair for each statistic that the census can estimate.

``estimate * factor + offset`` is the most favourable value that tracking the face might find.
"""
_MIN_CENSUS_FRAMES = 3
"""The minimum number of census frames per window that is needed for a prediction."""


def predict_rule_failures(
    face_track: AnalysedFaceTrack, person: PersonInShot, canonical: CanonicalFace, config: CurationConfig
) -> list[RuleFailure] | None:
    """Return the predicted rule failure for each frame of a face track, or None if some window may pass.

    Even the shortest window contains a certain number of consecutive census frames. Each such run of census frames is
    therefore judged in place of the windows that contain it. If the runs are too short to judge, the result is None.
    """
    # ``cast.times_s`` has the time of each census frame, and ``cast.main`` this person's face in it, or None.
    cast = person.census.cast
    sampling = face_track.sampling
    seen_indices = np.flatnonzero(is_seen := np.array([face is not None for face in cast.main]))

    # The divisor is the number of analysed frames per census frame.
    run_length = min(config.window.min_frames // max(1, round(sampling.fps / config.census.fps)), len(seen_indices))
    if run_length < _MIN_CENSUS_FRAMES:
        return None

    runs = np.lib.stride_tricks.sliding_window_view(seen_indices, run_length)
    failures: dict[int, RuleFailure] = {}

    # Try runs that do not overlap first, which finds a passing run sooner.
    for run_index in sorted(range(len(runs)), key=lambda run_index: run_index % run_length):
        if (failure := _predict_run_failure(face_track.name, person, runs[run_index], canonical, config)) is None:
            return None
        failures[run_index] = failure

    # Give each frame the failure of the nearest run, or "face_lost" if the face is absent at that time.
    face_lost = RuleFailure(*reject_too_short("face_lost", "track_run_s", 0, sampling.fps, config.window.min_frames))
    nearest_indices = (
        _find_nearest(reference_times_s, sampling.times_s)
        for reference_times_s in (cast.times_s[runs].mean(axis=1), cast.times_s)
    )
    # A face that is missing from a single census frame is usually still there, and tracking would find it.
    absent_indices = {
        census_index for start, stop in find_runs(~is_seen) if stop - start > 1 for census_index in range(start, stop)
    }
    return [
        face_lost if census_index in absent_indices else failures[run_index]
        for run_index, census_index in zip(*nearest_indices, strict=True)
    ]


def _find_nearest(ascending_s: np.ndarray, times_s: np.ndarray) -> np.ndarray:
    """Return the index of the nearest value in the sorted array ``ascending_s`` for each of ``times_s``."""
    return np.searchsorted((ascending_s[:-1] + ascending_s[1:]) / 2, times_s)


def _predict_run_failure(
    crop_seed: str, person: PersonInShot, census_indices: np.ndarray, canonical: CanonicalFace, config: CurationConfig
) -> RuleFailure | None:
    """Return the rule that the preferred crop of some census frames fails, or None if a crop of any size may pass."""
    failure = None
    for statistics in _estimate_crop_statistics(crop_seed, person, census_indices, canonical, config):
        optimistic = {
            key: statistics[key] * factor + offset
            for key, (factor, offset) in _OPTIMISTIC_ADJUSTMENTS.items()
            if key in statistics
        }
        if first_failure(optimistic, config) is None:
            return None

        # Report the failure of the first crop, which is the preferred one, with the estimates before their adjustment.
        if failure is None:
            failing_statistics = {
                key: statistics[key] for key in optimistic if first_failure({key: statistics[key]}, config)
            }
            rule = first_failure(failing_statistics, config)
            assert rule is not None
            failure = RuleFailure(rule, failing_statistics)
    return failure


def _estimate_crop_statistics(
    crop_seed: str, person: PersonInShot, census_indices: np.ndarray, canonical: CanonicalFace, config: CurationConfig
) -> Iterator[Mapping[str, float]]:
    """Yield the statistics that some census frames suggest, first for the preferred crop and then for the other sizes."""
    census = person.census
    export = config.export
    faces = [face for census_index in census_indices if (face := census.cast.main[census_index])]
    points = np.array([face.points for face in faces])
    (first_s, last_s) = census.cast.times_s[census_indices[[0, -1]]]
    surroundings = find_people_around(census, person.neighbours, person.silhouettes, (first_s, last_s), config)
    face_px = float(np.median(face_height_px(points, *census.size)))
    subject = surroundings.make_subject(boxes_to_array([face.box for face in faces]), face_px, census.content)

    def measure_crop(crop: CropWindow) -> dict[str, float]:
        # The content is the frame without its bars, or the person's panel of a split screen.
        centre = crop.x + crop.w / 2, crop.y + crop.h / 2
        pose = fit_poses_in_crop(points, census.size, canonical, centre, census.content[2:])
        num_outliers = math.ceil(len(census_indices) / 20)  # This many frames may lie above the 95th percentile.
        yaw_deg = np.sort(np.abs(head_pose_deg(pose)[:, 0])).tolist()
        yaw_statistics = {"yaw_p95_deg": yaw_deg[-1 - num_outliers], "yaw_p10_deg": yaw_deg[0]}

        framed = SubjectCrop(
            crop, subject, surroundings, measure_composition=export.framing == "auto", face_share=export.face_share
        )
        return framed.statistics | yaw_statistics

    # If the best crop fails, ``blame_enlargement`` may replace it with one that fails only because it is enlarged too
    # much. That one comes first, so that the reported rule is the one that selection would report.
    best = frame_subject(crop_seed, subject, surroundings, export, config)
    yield measure_crop((blamed := blame_enlargement(best, export, config)).crop)
    if blamed is not best:
        yield measure_crop(best.crop)
    for size in export.all_sizes:
        if size != best.crop.size:
            yield measure_crop(choose_subject_crop(crop_seed, subject, surroundings, export.with_sizes(size), config))
