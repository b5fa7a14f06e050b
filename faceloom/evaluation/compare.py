"""Compare a generated video with its driving video and, if there is one, with the ground truth.

Frames are matched by presentation time, at the result's frame rate. Face metrics skip frames without a face, so each
value is a :class:`Measure`, which also says how many of the result's frames it covers. A :class:`FaceTrack` holds one
face's values per frame, with NaN where the face is missing, and its ``read(offset, frames)`` returns a slice that is
padded with NaN.
"""

from collections.abc import Mapping
from dataclasses import astuple, dataclass, replace

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import Frame
from faceloom.evaluation.flicker import flicker
from faceloom.evaluation.footage import Footage, of_file, of_frames
from faceloom.evaluation.measure import Measure, absent, mean_of
from faceloom.evaluation.metrics import METRICS
from faceloom.evaluation.motion import (
    best_offset,
    expression_distance,
    lip_gap_correlation,
    make_poses_relative,
    pose_distance_deg,
)
from faceloom.evaluation.pixels import absolute_error, psnr_db, squared_error, structural_similarity
from faceloom.evaluation.track import FaceTrack, FaceTracker
from faceloom.landmarks.topology import EYES
from faceloom.shards.schema import FPS
from faceloom.storage.location import AnyPath, location

_ROLE_LABELS = {"driver": "driving video", "truth": "ground truth"}
"""How messages refer to the two videos with which a result is compared."""
_NO_FACE_REASON = "no frame shows a face in both the result and the {other}"
_POSE_COLUMNS = ("yaw", "pitch", "roll", "pose")
"""The names of the columns that :func:`pose_distance_deg` returns."""
_ASPECT_TOLERANCE = 0.01
"""The largest relative difference between two aspect ratios that count as equal."""
_MIN_SIDE_PX = 11
"""The shortest side of a frame whose pixels can be compared. It is the size of SSIM's window."""

Curves = dict[str, NDArray[np.float64]]

_MAX_BAR_LEVEL = 16
"""The highest mean pixel value, out of 255, of a black bar. The model generates the bars too, so they are not exactly
black.
"""
_MAX_BOX_OFFSET = 0.04
"""How far the sides of two face boxes may be apart for them to count as aligned, as a fraction of the face's size."""


@dataclass(frozen=True, eq=False)
class VideoComparison:
    """The outcome of comparing a result with another video.

    Attributes:
        measures: The value of each metric, keyed by its name in :mod:`faceloom.evaluation.metrics`.
        curves: Named arrays ``[T]`` with one value for each frame of the result, or NaN where there is none.
    """

    measures: dict[str, Measure]
    curves: Curves


def compare_with_truth(
    results: Mapping[str, NDArray[np.uint8]], truth: AnyPath, faces: FaceTracker, fps: float = FPS
) -> dict[str, dict[str, Measure]]:
    """Compute the ``truth_*`` metrics of :mod:`faceloom.evaluation.metrics` for several results against one ground truth.

    The videos are compared frame by frame, without a search for a time offset.

    Args:
        results: The frames of each result by name, uint8 RGB ``[T, H, W, 3]``, with the same T for all.
        truth: The path of the ground-truth video.
        fps: The frame rate of the results.

    Returns:
        The measures, keyed by the result's name and then by the metric's.

    Raises:
        VideoError: If the ground truth cannot be read.
    """
    result_videos = {name: of_frames(frames, fps, name) for name, frames in results.items()}
    truth_video = of_file(location(truth), fps, max(map(len, result_videos.values())))
    truth_face = faces.track(truth_video)
    return {
        name: against_truth(footage, faces.track(footage), truth_video, truth_face).measures
        for name, footage in result_videos.items()
    }


def compare_with_driver(result: FaceTrack, driver: FaceTrack, max_offset: int) -> VideoComparison:
    """Compare the expression, head pose and lips of a result with those of its driving video.

    All metrics use the one time offset that minimises the expression distance, so a result that lags is not penalised
    for the delay.

    Args:
        driver: The face in the driving video. It may have more frames than the result.
        max_offset: The largest offset to try in either direction, in frames.
    """
    offset = best_offset(result.blendshapes, driver.blendshapes, max_offset)
    driver = driver.read(offset, len(result))
    comparison = _compare_faces(result, driver, "driver", "", offset)
    curves = {
        "eye_gap": _measure_eye_gap(result),
        "driver_eye_gap": _measure_eye_gap(driver),
        "driver_rotation_deg": _measure_rotation(driver, result.found & driver.found),
    }
    return VideoComparison(comparison.measures, comparison.curves | curves)


def against_truth(result: Footage, result_face: FaceTrack, truth: Footage, truth_face: FaceTrack) -> VideoComparison:
    """Compare the expression, head pose, lips and pixels of a result with the ground truth, without a time offset.

    A ground truth of another size is resized to the result's. If its aspect ratio differs, pixels are compared only if
    removing black bars or taking a centre crop makes the two match.
    """
    face_comparison = _compare_faces(result_face, truth_face.read(0, len(result)), "truth", "truth_", None)
    if _explain_size_mismatch(result, truth):
        result, truth = crop_to_same_shape(result, result_face, truth, truth_face)
    pixel_measures, mae_curve = _compare_pixels(result, truth)

    # ``METRICS`` lists the metrics that are reported. Filtering by it drops the single axes, such as ``truth_yaw_deg``,
    # and the ``truth_relative_*`` poses.
    face_measures = {name: measure for name, measure in face_comparison.measures.items() if name in METRICS}
    return VideoComparison(face_measures | pixel_measures, face_comparison.curves | {"truth_mae": mae_curve})


def steadiness(result: Footage, result_face: FaceTrack, driver: Footage, driver_face: FaceTrack) -> VideoComparison:
    """Measure the flicker of a result, and by how much it exceeds that of the driving video over the same frames."""
    result_flicker = flicker(result, result_face)
    driver_flicker = flicker(driver, driver_face)[: max(0, len(result) - 1)]
    result_mean = _average_flicker(result_flicker, "result")
    driver_mean = _average_flicker(driver_flicker, "driving video")
    difference = (
        None if result_mean.value is None or driver_mean.value is None else result_mean.value - driver_mean.value
    )
    excess = Measure(
        difference,
        min(result_mean.frames, driver_mean.frames),
        result_mean.total,
        reason=result_mean.reason or driver_mean.reason,
    )

    # Each value belongs to the later of its two frames, so the first frame has none.
    curve = np.concatenate([[np.nan], result_flicker])[: len(result)]
    return VideoComparison({"flicker": result_mean, "flicker_excess": excess}, {"flicker": curve})


def _measure_eye_gap(face: FaceTrack) -> NDArray[np.float64]:
    """Return the gap between the eyelids as a fraction of the eye's width, averaged over both eyes, ``[T]``."""
    ends = face.points_px[:, [[eye.lids[0], eye.corners] for eye in EYES]].astype(np.float64)
    gaps, widths = np.linalg.norm(ends[..., 0, :] - ends[..., 1, :], axis=-1).T
    return np.asarray((gaps / widths).mean(axis=0))


def _measure_rotation(face: FaceTrack, is_compared: NDArray[np.bool_]) -> NDArray[np.float64]:
    """Return the angle in degrees by which a head has turned since the first compared frame. Other frames are NaN."""
    if not is_compared.any():
        return np.full(len(face), np.nan)
    first_frame = int(is_compared.argmax())
    turns = make_poses_relative(face.pose, first_frame)
    return np.where(is_compared, pose_distance_deg(turns, turns[[first_frame] * len(face)])[:, 3], np.nan)


def _average_flicker(flicker_values: NDArray[np.float64], video_label: str) -> Measure:
    """Average the flicker between neighbouring frames, ``[T-1]``. Each value that is not NaN covers both of its frames."""
    is_measured = np.isfinite(flicker_values)
    if not is_measured.any():
        return absent(f"no two neighbouring frames of the {video_label} show a face", len(flicker_values) + 1)
    is_covered = np.append(is_measured, False) | np.append(False, is_measured)
    return Measure(float(flicker_values[is_measured].mean()), int(is_covered.sum()), len(is_covered))


def _compare_faces(result: FaceTrack, other: FaceTrack, role: str, prefix: str, offset: int | None) -> VideoComparison:
    """Compare the expression, head pose and lips of two face tracks of equal length, frame by frame.

    Args:
        role: Which video ``other`` comes from, ``"driver"`` or ``"truth"``.
        prefix: The prefix of the metrics' names.
        offset: The time offset that has already been applied to ``other``. It is only recorded.
    """
    no_face_reason = _NO_FACE_REASON.format(other=_ROLE_LABELS[role])
    expression = expression_distance(result.blendshapes, other.blendshapes)
    shared_frames = np.flatnonzero(np.isfinite(expression))
    pose_errors = pose_distance_deg(result.pose, other.pose)

    # The ``relative_*`` metrics compare how each head has turned since the first frame that shows both faces, so a
    # constant difference in pose does not count.
    turn_errors = np.full_like(pose_errors, np.nan)
    if len(shared_frames):
        turn_errors = pose_distance_deg(
            make_poses_relative(result.pose, shared_frames[0]), make_poses_relative(other.pose, shared_frames[0])
        )

    measures = {f"{prefix}expression": mean_of(expression, no_face_reason, offset)}
    for column, axis in enumerate(_POSE_COLUMNS):
        measures[f"{prefix}{axis}_deg"] = mean_of(pose_errors[:, column], no_face_reason, offset)
        measures[f"{prefix}relative_{axis}_deg"] = mean_of(turn_errors[:, column], no_face_reason, offset)
    correlation = lip_gap_correlation(result.lip_gap_cm, other.lip_gap_cm, _ROLE_LABELS[role], offset)
    measures[f"{prefix}lip_gap_correlation"] = correlation

    curves = {
        f"{prefix}expression": expression,
        f"{prefix}pose_deg": pose_errors[:, 3],
        f"{prefix}relative_pose_deg": turn_errors[:, 3],
        "lip_gap_cm": result.lip_gap_cm,
        f"{role}_lip_gap_cm": other.lip_gap_cm,
    }
    return VideoComparison(measures, curves)


def _compare_pixels(result: Footage, truth: Footage) -> tuple[dict[str, Measure], NDArray[np.float64]]:
    """Return the MAE, PSNR and SSIM of a result against the ground truth, and the MAE of each frame, ``[T]``.

    The PSNR is computed from the mean squared error over all frames.
    """
    absolute_errors = np.full(len(result), np.nan)
    metric_names = ("truth_mae", "truth_psnr_db", "truth_ssim")
    if reason := _explain_size_mismatch(result, truth):
        return dict.fromkeys(metric_names, absent(reason, len(result))), absolute_errors

    squared_errors = np.full(len(result), np.nan)
    ssim_values = np.full(len(result), np.nan)
    for frame_index, (result_frame, truth_frame) in enumerate(zip(result, truth, strict=False)):
        resized_truth = _resize_like(truth_frame, result_frame)
        absolute_errors[frame_index] = absolute_error(result_frame, resized_truth)
        squared_errors[frame_index] = squared_error(result_frame, resized_truth)
        ssim_values[frame_index] = structural_similarity(result_frame, resized_truth)

    mse = mean_of(squared_errors, "the ground truth has no frames")

    # Without a mean squared error, the PSNR is missing for the same reason.
    psnr = mse
    if mse.value is not None:
        db = psnr_db(mse.value)
        psnr_value, psnr_reason = (
            (db, "") if np.isfinite(db) else (None, "infinite, because every pixel equals the ground truth")
        )
        psnr = Measure(psnr_value, mse.frames, mse.total, reason=psnr_reason)
    return dict(
        zip(metric_names, (mean_of(absolute_errors, ""), psnr, mean_of(ssim_values, "")), strict=True)
    ), absolute_errors


def _explain_size_mismatch(result: Footage, truth: Footage) -> str:
    """Return why the frame sizes of two videos rule out comparing their pixels, or an empty string if they do not."""
    sizes_text = f"the result has {result.width}x{result.height} px and the ground truth {truth.width}x{truth.height}"
    if abs(result.width * truth.height / (result.height * truth.width) - 1) > _ASPECT_TOLERANCE:
        return f"{sizes_text}: their aspect ratios differ"
    return f"{sizes_text}: too small" if min(result.width, result.height) < _MIN_SIDE_PX else ""


def _resize_like(frame: Frame, template: Frame) -> Frame:
    """Return ``frame`` resized to the size of ``template``."""
    if frame.shape == template.shape:
        return frame
    interpolation = cv2.INTER_AREA if frame.shape[0] > template.shape[0] else cv2.INTER_CUBIC
    return np.asarray(cv2.resize(frame, template.shape[1::-1], interpolation=interpolation), np.uint8)


def crop_to_same_shape(
    result: Footage, result_face: FaceTrack, truth: Footage, truth_face: FaceTrack
) -> tuple[Footage, Footage]:
    """Centre-crop one of two videos to the aspect ratio of the other, and return the result and the ground truth.

    A crop is accepted if it aligns the faces in the first frames, or else if it removes only black bars. If no crop
    does, both videos are returned unchanged.

    Their aspect ratios can differ because the model sees a centre crop of a wide portrait, and pads a narrow one with
    black bars.
    """
    # Each candidate is a pair (result, truth). In the first, the result is cropped, and in the second, the ground
    # truth. So ``candidates[i][i]`` is the video that candidate i has cropped.
    candidates = (_centre_crop(result, truth), truth), (result, _centre_crop(truth, result))

    # Prefer a crop that puts the two faces in the same place.
    for cropped_result, cropped_truth in candidates if result_face.found[0] and truth_face.found[0] else ():
        result_corners = _locate_face(result_face, result, cropped_result)
        truth_corners = _locate_face(truth_face, truth, cropped_truth)
        if (np.abs(result_corners - truth_corners) <= _MAX_BOX_OFFSET * (truth_corners[1] - truth_corners[0])).all():
            return cropped_result, cropped_truth

    # Otherwise, accept a crop if the pixels that it removes from the first frame are nearly black.
    for video_index, footage in enumerate((result, truth)):
        frame = next(iter(footage))
        cropped_frame = next(iter(candidates[video_index][video_index]))
        if frame.sum() - cropped_frame.sum() <= _MAX_BAR_LEVEL * (frame.size - cropped_frame.size):
            return candidates[video_index]
    return result, truth


def _centre_crop(footage: Footage, template: Footage) -> Footage:
    """Return the largest centre crop of ``footage`` that has the aspect ratio of ``template``."""
    scale = min(footage.width / template.width, footage.height / template.height)
    width = max(1, round(scale * template.width))
    height = max(1, round(scale * template.height))
    x = (footage.width - width) // 2
    y = (footage.height - height) // 2
    crop_slices = np.s_[y : y + height, x : x + width]
    return replace(footage, width=width, height=height, read_frames=lambda: (frame[crop_slices] for frame in footage))


def _locate_face(face: FaceTrack, footage: Footage, cropped: Footage) -> np.ndarray:
    """Return the corners ``[2, 2]`` of the face's box in frame 0, measured from the centre in fractions of the crop's
    size.
    """
    corners = np.reshape(astuple(face.box(0)), (2, 2)) - np.array([footage.width, footage.height]) / 2
    return np.asarray(corners / np.array([cropped.width, cropped.height]))
