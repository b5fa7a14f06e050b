"""The retired modules ``faceloom.animation.demo`` and ``faceloom.animation.demo_display``.

An earlier ``demo --long`` used them to animate its held-out clips, and to score the results against the true clips. A
*maker* is the origin of a scored video: the model, or one of two baselines.
"""

import json
import shutil
from collections.abc import Collection
from pathlib import Path

import cv2
import numpy as np
from numpy.typing import NDArray
from rich.table import Table

from faceloom.animation.animate import Pair, animate, prepare
from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.loading import load_pipeline
from faceloom.curation.samples import kept_sample
from faceloom.evaluation.compare import compare_with_truth
from faceloom.evaluation.metrics import METRICS as DESCRIBED
from faceloom.evaluation.track import FaceTracker
from faceloom.landmarks.face_reader import FaceReader
from faceloom.shards.video import decode_video
from faceloom.storage._whole_files import make_folder, write_atomic
from faceloom.storage.location import AnyPath, location
from faceloom.training.checkpoint import latest_checkpoint
from faceloom.training.export import RECORD, export
from faceloom.training.run_folder import CHECKPOINTS
from faceloom.training.validation_video import _make_caption
from faceloom.weights.models import model_path

Results = dict[str, dict[str, dict[str, float | None]]]
"""Metric values by clip, then by the maker of the video (see :data:`MAKERS`), then by metric."""
MAKERS = ("animated", "still", "noise")
"""The scored videos: the model's animation, the first frame repeated, and the first frame repeated with added noise."""
METRICS = ("truth_mae", "truth_lip_gap_correlation", "truth_expression", "truth_pose_deg")
"""The reported metrics, each against the true clip: the mean absolute pixel error, the correlation of the gap between
the lips, the mean distance of the blendshapes, and the mean angle between the head rotations.
"""
FACE_SHARE = "face_share"
"""The key in the results for the fraction of the frames in which a face was found in both the scored and the true video."""
LEAST_CORRELATION = 0.7
"""The mean correlation that the gap between the animated lips must have with the true gap."""
LEAST_FACE_SHARE = 0.95
"""The lowest mean :data:`FACE_SHARE` that the animations may have."""

_NOISE_STD = 8.0
"""The standard deviation of the noise baseline, in pixel values from 0 to 255."""
_WANTED_BY = "faceloom demo"
_SUMMARY_FILE = "summary.json"
_MODEL_FOLDER = "model"
_SHEET_FRAMES = (4, 12, 20, 28, 36, 44)
"""The indices of the frames that the contact sheet shows of each video."""
_SHEET_TITLE = "True clips above their animations. These clips share their seconds with training."
_THUMBNAIL_SIZE_PX = (240, 160)


def animate_held_out(
    run: AnyPath, dataset: AnyPath, source_keys: Collection[str], out: AnyPath, config: AnimateConfig
) -> Results:
    """Animate the first frame of each clip with the clip's own motion, and compare the result with the clip.

    If ``out`` already has results for the latest checkpoint, these are returned. If ``out/model`` is not an export of
    that checkpoint, it is deleted and exported again. Problems that the user can fix raise :class:`UserError`.

    Args:
        run: The training run whose latest checkpoint is used.
        source_keys: The sources of the clips in ``dataset``.
        out: The folder for the exported model, the videos, ``sheet.jpg`` and ``summary.json``.
    """
    run = location(run)
    dataset = location(dataset)
    out = location(out)
    checkpoint = latest_checkpoint(run / CHECKPOINTS)
    assert checkpoint is not None
    summary = out / _SUMMARY_FILE
    if summary.is_file() and _read_exported_step(out / _MODEL_FOLDER) == checkpoint.step:
        cached_results: Results = json.loads(summary.read_text("utf-8"))
        return cached_results

    make_folder(out)
    if _read_exported_step(out / _MODEL_FOLDER) != checkpoint.step:
        shutil.rmtree(out / _MODEL_FOLDER, ignore_errors=True)

        # Export the moving average of the weights, if the checkpoint has one.
        export(checkpoint.path, "diffusers", out / _MODEL_FOLDER, ema=bool(checkpoint.names("ema")))
    model = load_pipeline(out / _MODEL_FOLDER, config.load)

    results: Results = {}
    sheet_rows = []
    with (
        FaceReader("mediapipe", _WANTED_BY) as reader,
        FaceTracker(model_path("face_landmarker", _WANTED_BY)) as tracker,
    ):
        for key in source_keys:
            video = kept_sample(dataset, key)["video.mp4"]
            true_frames = decode_video(video)
            pair = _write_inputs(key, video, true_frames[0], out)
            animate(prepare(pair, model, reader, config), model, config)
            animated_frames = decode_video(pair.out.read_bytes())
            results[key] = _score_videos(animated_frames, true_frames[0], pair.driving, tracker)
            sheet_rows += [_make_sheet_row(true_frames), _make_sheet_row(animated_frames)]
    write_atomic(
        out / "sheet.jpg",
        _encode_jpeg(np.concatenate([_make_caption(_SHEET_TITLE, sheet_rows[0].shape[1]), *sheet_rows])),
    )
    write_atomic(summary, (json.dumps(results, indent=2) + "\n").encode())
    return results


def mean(results: Results, maker: str, metric: str) -> float | None:
    """Return the mean of a metric over the clips, or None unless every clip has a value.

    Args:
        maker: Which video of each clip to use; one of :data:`MAKERS`.
    """
    values = [clip[maker][metric] for clip in results.values()]
    known_values = [value for value in values if value is not None]
    return float(np.mean(known_values)) if len(known_values) == len(values) else None


def not_reached(results: Results) -> list[str]:
    """Return a message for each requirement that the animations fail. They must beat both baselines, and follow the
    true lips.
    """
    messages = []
    errors = {maker: mean(results, maker, "truth_mae") for maker in MAKERS}
    for maker in ("still", "noise"):
        model_error = errors["animated"]
        baseline_error = errors[maker]
        if model_error is None or baseline_error is None or model_error >= baseline_error:
            messages.append(
                f"the animated clips are no closer to the true ones than the baseline '{maker}'; their mean absolute "
                f"errors are {_format_number(model_error)} and {_format_number(baseline_error)}"
            )
    lip_correlation, face_fraction = (
        mean(results, "animated", name) for name in ("truth_lip_gap_correlation", FACE_SHARE)
    )
    if (
        lip_correlation is None
        or lip_correlation < LEAST_CORRELATION
        or face_fraction is None
        or face_fraction < LEAST_FACE_SHARE
    ):
        messages.append(
            f"the lips do not follow the true ones: the correlation of their gaps is {_format_number(lip_correlation)}, "
            f"and a face is found in a share of {_format_number(face_fraction)} of the frames"
        )
    return messages


def results_table(results: Results) -> Table:
    """Return a table of the metrics' means over all clips, with a dash wherever a clip has no value."""
    table = Table(
        "",
        title=f"{len(results)} clips, animated from their first frame, compared with the true ones",
        caption="They are mirrored or reversed cuts of the seconds that the model was trained on.",
    )
    for metric, name in zip(METRICS, ("mean error", "lip gap", "expression", "head"), strict=True):
        table.add_column(f"{name}, {DESCRIBED[metric].unit}", justify="right")
    table.add_column("face found, share", justify="right")
    for maker, name in zip(MAKERS, ("animated", "still frame", "noisy frame"), strict=True):
        values = (mean(results, maker, metric) for metric in (*METRICS, FACE_SHARE))
        table.add_row(name, *("-" if value is None else f"{value:.3g}" for value in values))
    return table


def _format_number(value: float | None) -> str:
    """Format a value with three significant digits, or as ``none``."""
    return "none" if value is None else f"{value:.3g}"


def _read_exported_step(model_folder: Path) -> int | None:
    """Return the training step of the model that was exported to ``model_folder``, or None if there is no export."""
    record = model_folder / RECORD
    return int(json.loads(record.read_text("utf-8"))["step"]) if record.is_file() else None


def _write_inputs(key: str, video: bytes, first_frame: NDArray[np.uint8], out: Path) -> Pair:
    """Write the portrait and the driving video that a user would pass to ``animate``, and return their paths with the
    output paths.
    """
    name = Path(key).stem
    portrait = out / f"{name}.portrait.png"
    driving = out / f"{name}.driving.mp4"
    write_atomic(driving, video)
    is_encoded, png = cv2.imencode(".png", cv2.cvtColor(first_frame, cv2.COLOR_RGB2BGR))
    assert is_encoded
    write_atomic(portrait, png.tobytes())
    return Pair(portrait, driving, out / f"{name}.mp4", out / f"{name}.side-by-side.mp4")


def _score_videos(
    animated_frames: NDArray[np.uint8], first_frame: NDArray[np.uint8], truth: Path, tracker: FaceTracker
) -> dict[str, dict[str, float | None]]:
    """Compare the animation and the two baselines with the true video, and return the metrics by maker.

    Frames are paired by time, because the video file ``truth`` may have a different frame rate.
    """
    still = np.repeat(first_frame[None], len(animated_frames), axis=0)
    noise = np.random.default_rng(0).normal(0, _NOISE_STD, still.shape)
    videos = {
        "animated": animated_frames,
        "still": still,
        "noise": np.clip(np.rint(still + noise), 0, 255).astype(np.uint8),
    }
    scores_by_maker = compare_with_truth(videos, truth, tracker)
    return {
        maker: {metric: scores[metric].value for metric in METRICS}
        | {FACE_SHARE: scores["truth_lip_gap_correlation"].coverage}
        for maker, scores in scores_by_maker.items()
    }


def _make_sheet_row(video: NDArray[np.uint8]) -> NDArray[np.uint8]:
    """Return thumbnails of a few frames of ``video``, side by side in one image."""
    frames = [cv2.resize(video[frame], _THUMBNAIL_SIZE_PX, interpolation=cv2.INTER_AREA) for frame in _SHEET_FRAMES]
    return np.concatenate(frames, axis=1).astype(np.uint8)


def _encode_jpeg(image: NDArray[np.uint8]) -> bytes:
    """Encode an RGB image as JPEG."""
    is_encoded, data = cv2.imencode(".jpg", cv2.cvtColor(image, cv2.COLOR_RGB2BGR), [cv2.IMWRITE_JPEG_QUALITY, 90])
    assert is_encoded
    return data.tobytes()
