"""Compares a result with its driving video and, if there is one, with the ground truth.

Frames are compared by presentation time, at the result's rate. Frames without a face are left out and counted: every measure
says how many of the result's frames it covers.
"""

from collections.abc import Mapping
from dataclasses import dataclass

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.evaluation._framing import crop_to_same_shape
from faceloom.evaluation.flicker import flicker
from faceloom.evaluation.footage import Footage, Frame, of_file, of_frames
from faceloom.evaluation.measure import Measure, absent, mean_of
from faceloom.evaluation.metrics import METRICS
from faceloom.evaluation.motion import best_offset, expression_distance, lip_gap_correlation, pose_distance_deg, since
from faceloom.evaluation.pixels import absolute_error, psnr_db, squared_error, structural_similarity
from faceloom.evaluation.track import FaceTrack, FaceTracker
from faceloom.shards.schema import FPS
from faceloom.storage.location import AnyPath, location

_IN_WORDS = {"driver": "driving video", "truth": "ground truth"}
_NO_FACE = "no frame shows a face in both the result and the {other}"
_POSE = ("yaw", "pitch", "roll", "pose")
_ASPECT_TOLERANCE = 0.01
_LEAST_SIDE_PX = 11

Curves = dict[str, NDArray[np.float64]]


@dataclass(frozen=True, eq=False)
class Compared:
    """``measures`` by metric (:mod:`faceloom.evaluation.metrics`), and ``curves[T]`` by name, over the result's frames."""

    measures: dict[str, Measure]
    curves: Curves


def compare_with_truth(
    results: Mapping[str, NDArray[np.uint8]], truth: AnyPath, faces: FaceTracker, fps: float = FPS
) -> dict[str, dict[str, Measure]]:
    """Every metric ``truth_*`` of :mod:`faceloom.evaluation.metrics` for each of ``results`` against the video ``truth``.

    ``results`` are frames uint8 RGB ``[T, H, W, 3]`` at ``fps``, with the same T for all. They are compared frame by frame,
    without a search for an offset. Raises :class:`faceloom.curation.footage.video.VideoError` for a file that cannot be read.
    """
    made = {name: of_frames(frames, fps, name) for name, frames in results.items()}
    true = of_file(location(truth), fps, max(map(len, made.values())))
    true_face = faces.track(true)
    return {
        name: against_truth(footage, faces.track(footage), true, true_face).measures for name, footage in made.items()
    }


def against_driver(result: FaceTrack, driver: FaceTrack, most_offset: int) -> Compared:
    """Compare expression, head and lips of the result with those in the driving video.

    ``driver`` may be longer. One offset, of at most ``most_offset`` frames in either direction, applies to all measures: the
    one with the least expression distance. So a result that lags is not penalised for the delay.
    """
    offset = best_offset(result.blendshapes, driver.blendshapes, most_offset)
    return _faces(result, driver.read(offset, len(result)), "driver", "", offset)


def against_truth(result: Footage, result_face: FaceTrack, truth: Footage, truth_face: FaceTrack) -> Compared:
    """As :func:`against_driver`, but with pixels as well, and without an offset.

    A ground truth of another size is resized to the result's. If its aspect ratio differs, pixels are compared only
    inside bars or a centre crop.
    """
    compared = _faces(result_face, truth_face.read(0, len(result)), "truth", "truth_", None)
    if _not_comparable(result, truth):
        result, truth = crop_to_same_shape(result, result_face, truth, truth_face)
    pixels, error = _pixels(result, truth)
    kept = {name: measure for name, measure in compared.measures.items() if name in METRICS}
    return Compared(kept | pixels, compared.curves | {"truth_mae": error})


def steadiness(result: Footage, result_face: FaceTrack, driver: Footage, driver_face: FaceTrack) -> Compared:
    """The flicker of the result, and by how much it exceeds that of the driving video over as many frames."""
    of_result = flicker(result, result_face)
    of_driver = flicker(driver, driver_face)[: max(0, len(result) - 1)]
    own = _average_flicker(of_result, "result")
    other = _average_flicker(of_driver, "driving video")
    difference = None if own.value is None or other.value is None else own.value - other.value
    excess = Measure(difference, min(own.frames, other.frames), own.total, reason=own.reason or other.reason)
    curve = np.concatenate([[np.nan], of_result])[: len(result)]
    return Compared({"flicker": own, "flicker_excess": excess}, {"flicker": curve})


def _average_flicker(pairs: NDArray[np.float64], video: str) -> Measure:
    """The mean of ``pairs[T-1]``. It covers both frames of each pair that is not NaN."""
    known = np.isfinite(pairs)
    if not known.any():
        return absent(f"no two neighbouring frames of the {video} show a face", len(pairs) + 1)
    covered = np.append(known, False) | np.append(False, known)
    return Measure(float(pairs[known].mean()), int(covered.sum()), len(covered))


def _faces(result: FaceTrack, other: FaceTrack, name: str, prefix: str, offset: int | None) -> Compared:
    """Compare two faces frame by frame. ``name`` is the key of ``other`` in ``_IN_WORDS``."""
    nobody = _NO_FACE.format(other=_IN_WORDS[name])
    expression = expression_distance(result.blendshapes, other.blendshapes)
    both = np.flatnonzero(np.isfinite(expression))
    pose = pose_distance_deg(result.pose, other.pose)
    turns = np.full_like(pose, np.nan)
    if len(both):
        turns = pose_distance_deg(since(result.pose, both[0]), since(other.pose, both[0]))
    measures = {f"{prefix}expression": mean_of(expression, nobody, offset)}
    for column, axis in enumerate(_POSE):
        measures[f"{prefix}{axis}_deg"] = mean_of(pose[:, column], nobody, offset)
        measures[f"{prefix}relative_{axis}_deg"] = mean_of(turns[:, column], nobody, offset)
    correlation = lip_gap_correlation(result.lip_gap_cm, other.lip_gap_cm, _IN_WORDS[name], offset)
    measures[f"{prefix}lip_gap_correlation"] = correlation
    curves = {
        f"{prefix}expression": expression,
        f"{prefix}pose_deg": pose[:, 3],
        f"{prefix}relative_pose_deg": turns[:, 3],
        "lip_gap_cm": result.lip_gap_cm,
        f"{name}_lip_gap_cm": other.lip_gap_cm,
    }
    return Compared(measures, curves)


def _pixels(result: Footage, truth: Footage) -> tuple[dict[str, Measure], NDArray[np.float64]]:
    error = np.full(len(result), np.nan)
    names = ("truth_mae", "truth_psnr_db", "truth_ssim")
    if reason := _not_comparable(result, truth):
        return dict.fromkeys(names, absent(reason, len(result))), error
    squares = np.full(len(result), np.nan)
    similar = np.full(len(result), np.nan)
    for number, (made, true) in enumerate(zip(result, truth, strict=False)):
        fitted = _fitted(true, made)
        error[number], squares[number] = absolute_error(made, fitted), squared_error(made, fitted)
        similar[number] = structural_similarity(made, fitted)
    mean_square = mean_of(squares, "the ground truth has no frames")
    psnr = mean_square
    if mean_square.value is not None:
        db = psnr_db(mean_square.value)
        known, why = (db, "") if np.isfinite(db) else (None, "infinite, because every pixel equals the ground truth")
        psnr = Measure(known, mean_square.frames, mean_square.total, reason=why)
    return dict(zip(names, (mean_of(error, ""), psnr, mean_of(similar, "")), strict=True)), error


def _not_comparable(result: Footage, truth: Footage) -> str:
    shapes = f"the result has {result.width}x{result.height} px and the ground truth {truth.width}x{truth.height}"
    if abs(result.width * truth.height / (result.height * truth.width) - 1) > _ASPECT_TOLERANCE:
        return f"{shapes}: their aspect ratios differ"
    return f"{shapes}: too small" if min(result.width, result.height) < _LEAST_SIDE_PX else ""


def _fitted(frame: Frame, like: Frame) -> Frame:
    if frame.shape == like.shape:
        return frame
    method = cv2.INTER_AREA if frame.shape[0] > like.shape[0] else cv2.INTER_CUBIC
    return np.asarray(cv2.resize(frame, like.shape[1::-1], interpolation=method), np.uint8)
