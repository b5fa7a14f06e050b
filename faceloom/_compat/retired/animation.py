"""``faceloom.animation.demo`` and ``demo_display``, with which an earlier ``demo --long`` animated and scored its clips."""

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
"""Values by clip, then by maker of the video, then by metric."""
MAKERS = ("animated", "still", "noise")
METRICS = ("truth_mae", "truth_lip_gap_correlation", "truth_expression", "truth_pose_deg")
FACE_SHARE = "face_share"
LEAST_CORRELATION = 0.7
LEAST_FACE_SHARE = 0.95

_NOISE_LEVELS = 8.0
_WANTED_BY = "faceloom demo"
_SUMMARY = "summary.json"
_MODEL = "model"
_SHEET_FRAMES = (4, 12, 20, 28, 36, 44)
_SHEET_TITLE = "True clips above their animations. These clips share their seconds with training."
_SHEET_PX = (240, 160)


def animate_held_out(
    run: AnyPath, dataset: AnyPath, source_keys: Collection[str], out: AnyPath, config: AnimateConfig
) -> Results:
    """Animate the first frame of each clip with the clip's motion, and compare the result with the clip.

    ``out`` gets the export, the videos, ``sheet.jpg`` and ``summary.json``. Raises :class:`UserError`.
    """
    run = location(run)
    dataset = location(dataset)
    out = location(out)
    newest = latest_checkpoint(run / CHECKPOINTS)
    assert newest is not None
    summary = out / _SUMMARY
    if summary.is_file() and _step_of(out / _MODEL) == newest.step:
        known: Results = json.loads(summary.read_text("utf-8"))
        return known
    make_folder(out)
    if _step_of(out / _MODEL) != newest.step:
        shutil.rmtree(out / _MODEL, ignore_errors=True)
        export(newest.path, "diffusers", out / _MODEL, ema=bool(newest.names("ema")))
    model = load_pipeline(out / _MODEL, config.load)
    results: Results = {}
    rows = []
    with (
        FaceReader("mediapipe", _WANTED_BY) as reader,
        FaceTracker(model_path("face_landmarker", _WANTED_BY)) as tracker,
    ):
        for key in source_keys:
            video = kept_sample(dataset, key)["video.mp4"]
            true = decode_video(video)
            pair = _given(key, video, true[0], out)
            animate(prepare(pair, model, reader, config), model, config)
            made = decode_video(pair.out.read_bytes())
            results[key] = _measured(made, true[0], pair.driving, tracker)
            rows += [_row(true), _row(made)]
    write_atomic(out / "sheet.jpg", _jpeg(np.concatenate([_make_caption(_SHEET_TITLE, rows[0].shape[1]), *rows])))
    write_atomic(summary, (json.dumps(results, indent=2) + "\n").encode())
    return results


def mean(results: Results, maker: str, metric: str) -> float | None:
    """The mean of a metric over the clips; None unless every clip has a value."""
    values = [clip[maker][metric] for clip in results.values()]
    known = [value for value in values if value is not None]
    return float(np.mean(known)) if len(known) == len(values) else None


def not_reached(results: Results) -> list[str]:
    """One sentence for each requirement that the animated clips miss."""
    missed = []
    error = {maker: mean(results, maker, "truth_mae") for maker in MAKERS}
    for maker in ("still", "noise"):
        own = error["animated"]
        other = error[maker]
        if own is None or other is None or own >= other:
            missed.append(
                f"the animated clips are no closer to the true ones than the baseline '{maker}'; their mean absolute "
                f"errors are {_number(own)} and {_number(other)}"
            )
    lips, share = (mean(results, "animated", name) for name in ("truth_lip_gap_correlation", FACE_SHARE))
    if lips is None or lips < LEAST_CORRELATION or share is None or share < LEAST_FACE_SHARE:
        missed.append(
            f"the lips do not follow the true ones: the correlation of their gaps is {_number(lips)}, and a face is "
            f"found in a share of {_number(share)} of the frames"
        )
    return missed


def results_table(results: Results) -> Table:
    """The means over all clips, with a dash if a clip has no value."""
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


def _number(value: float | None) -> str:
    return "none" if value is None else f"{value:.3g}"


def _step_of(model: Path) -> int | None:
    record = model / RECORD
    return int(json.loads(record.read_text("utf-8"))["step"]) if record.is_file() else None


def _given(key: str, video: bytes, first: NDArray[np.uint8], out: Path) -> Pair:
    """Write the files that a user would give to the command."""
    name = Path(key).stem
    portrait = out / f"{name}.portrait.png"
    driving = out / f"{name}.driving.mp4"
    write_atomic(driving, video)
    encoded, png = cv2.imencode(".png", cv2.cvtColor(first, cv2.COLOR_RGB2BGR))
    assert encoded
    write_atomic(portrait, png.tobytes())
    return Pair(portrait, driving, out / f"{name}.mp4", out / f"{name}.side-by-side.mp4")


def _measured(
    made: NDArray[np.uint8], first: NDArray[np.uint8], truth: Path, tracker: FaceTracker
) -> dict[str, dict[str, float | None]]:
    """Metrics by maker of the video. Frames are compared by time, since ``truth`` may have another frame rate."""
    still = np.repeat(first[None], len(made), axis=0)
    noise = np.random.default_rng(0).normal(0, _NOISE_LEVELS, still.shape)
    videos = {"animated": made, "still": still, "noise": np.clip(np.rint(still + noise), 0, 255).astype(np.uint8)}
    measures = compare_with_truth(videos, truth, tracker)
    return {
        maker: {metric: found[metric].value for metric in METRICS}
        | {FACE_SHARE: found["truth_lip_gap_correlation"].coverage}
        for maker, found in measures.items()
    }


def _row(video: NDArray[np.uint8]) -> NDArray[np.uint8]:
    frames = [cv2.resize(video[frame], _SHEET_PX, interpolation=cv2.INTER_AREA) for frame in _SHEET_FRAMES]
    return np.concatenate(frames, axis=1).astype(np.uint8)


def _jpeg(picture: NDArray[np.uint8]) -> bytes:
    encoded, data = cv2.imencode(".jpg", cv2.cvtColor(picture, cv2.COLOR_RGB2BGR), [cv2.IMWRITE_JPEG_QUALITY, 90])
    assert encoded
    return data.tobytes()
