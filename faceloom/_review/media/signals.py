"""Lays what a trainer gets besides the pixels over a clip: its landmarks, its control drawing or its flow mask.

The server draws them into the frames, so they stay in step with the picture, also in full screen.
"""

import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import cv2
import numpy as np

from faceloom._review.media.lookup import MediaLookup
from faceloom.audit._heat import FLOW_TITLE, draw_legend, overlay_heatmap
from faceloom.curation.config import recorded_config
from faceloom.curation.flow._flow import STRIDE
from faceloom.curation.footage.video import FrameReader, probe
from faceloom.exports._cutting.reframing import ExportCrops
from faceloom.exports._record import read_record
from faceloom.exports.cutting import long_enough
from faceloom.landmarks.drawing import draw_on
from faceloom.landmarks.record import dequantise, to_crop
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.schema import FLOW_LAYER, HEIGHT, WIDTH, decode_field

_DOT = (0, 255, 0)
_DIMMED = 0.5  # below a drawing, whose lines are thin


def overlay_signal(lookup: MediaLookup, signal: str) -> tuple[Path, Iterator[np.ndarray]]:
    """A video of the item's sample, and its RGB frames with the ``signal``. Raises :class:`UserError` if it has none.

    That is the exported clip, unless only the sample's own video fits the signal.
    """
    if signal == "flow":
        flow = decode_field("flow.npy", lookup.read_added_field(FLOW_LAYER, "flow.npy"))
        video = lookup.copy_sample_video()
        return video, _draw_flow(_decode(video), flow)
    exported = lookup.find_exported_video()
    if exported and signal == "control" and (control := lookup.find_exported("control")):
        return exported, map(_cover, _decode(exported), _decode(control))
    video, points = _find_points(lookup, exported)
    return video, map(_draw_dots if signal == "landmarks" else _draw_control, _decode(video), points)


def _find_points(lookup: MediaLookup, exported: Path | None) -> tuple[Path, np.ndarray]:
    """A video, and the landmarks ``[T, 478, 2]`` in its px. They are NaN where a clip goes on beyond its sample."""
    if exported and (own := lookup.find_exported("landmarks")):
        with np.load(own, allow_pickle=False) as arrays:
            return exported, arrays["landmarks"][..., :2]
    meta = json.loads(lookup.read_sample_field("meta.json"))
    points = dequantise(decode_field("landmarks.u16.npy", lookup.read_sample_field("landmarks.u16.npy")))
    if exported and lookup.job.export:
        record = read_record(lookup.job.export)
        probed = probe(str(exported))
        clip = long_enough(meta, record.target.fps, record.target.written(record.frames))
        size = (probed.width, probed.height)
        config = recorded_config(DatasetRecord.load(lookup.job.dataset).config)
        if not record.crops or (
            ExportCrops(record.crops, config).matches_main_sizes and tuple(clip["framed"]["size"]) == size
        ):
            known_s = np.array(meta["pts_s"][: meta["n_valid"]])
            at_s = clip["pts_s"][0] + np.arange(len(probed.pts_s)) / record.target.fps
            placed = to_crop(
                points[: len(known_s)], meta["source_wh"], (clip["framed"] if record.crops else clip)["crop_xywh"], size
            )
            moved = np.apply_along_axis(partial(np.interp, at_s, known_s), 0, placed)
            moved[np.abs(at_s - np.clip(at_s, known_s[0], known_s[-1])) > 1 / meta["fps"]] = np.nan
            return exported, moved
    return lookup.copy_sample_video(), to_crop(points, meta["source_wh"], meta["crop_xywh"], (WIDTH, HEIGHT))


def _decode(video: Path) -> Iterator[np.ndarray]:
    probed = probe(str(video))
    return FrameReader(probed).frames(np.arange(len(probed.pts_s)))


def _dim(frame: np.ndarray) -> np.ndarray:
    return np.asarray(frame * _DIMMED, np.uint8)


def _cover(frame: np.ndarray, drawing: np.ndarray) -> np.ndarray:
    return np.where(drawing.max(axis=2, keepdims=True) > 16, drawing, _dim(frame))


def _draw_flow(frames: Iterator[np.ndarray], flow: np.ndarray) -> Iterator[np.ndarray]:
    """Lay ``flow`` [13, 60, 90] over a sample's frames. The legend covers their top, where it hides no chin."""
    fastest = max(1.0, float(np.percentile(flow.astype(np.float32), 99.5)))
    legend = draw_legend(FLOW_TITLE, fastest)
    for at, frame in enumerate(frames):
        yield np.vstack([legend, overlay_heatmap(frame, flow[-(-at // STRIDE)], fastest)[len(legend) :]])


def _draw_control(frame: np.ndarray, points: np.ndarray) -> np.ndarray:
    return draw_on(_dim(frame), points)


def _draw_dots(frame: np.ndarray, points: np.ndarray) -> np.ndarray:
    marked = frame.copy()
    for x, y in points[np.isfinite(points).all(axis=1)].astype(int).tolist():
        cv2.circle(marked, (x, y), 1, _DOT, -1, cv2.LINE_AA)
    return marked
