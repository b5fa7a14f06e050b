"""Draw over a sample the *signals* that a trainer gets besides the pixels: landmarks, control drawing or flow mask.

The control drawing is the rendering of the landmarks that conditions the model. The server draws the signals into the
frames, so that they stay in step with the video, even in full screen. The crops and lengths of exported clips may
differ from those of the dataset's samples.

A sample's ``meta.json`` has the source's size (``source_wh``), the times of its frames (``pts_s``), their number before
the padding (``n_valid``), and its crop (``crop_xywh``). ``framed`` holds the crop and size that curation chose for the
export. Stored landmarks are normalised to the source frame.
"""

import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import cv2
import numpy as np

from faceloom.audit.sheets.heat import FLOW_TITLE, draw_legend, overlay_heatmap
from faceloom.curation.flow.config import STRIDE
from faceloom.curation.stored_settings import recorded_config
from faceloom.exports.record import read_record
from faceloom.exports.reframing import ExportCrops
from faceloom.landmarks.drawing import draw_on
from faceloom.landmarks.record import dequantise, to_crop
from faceloom.review.media.lookup import MediaLookup
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.longer_span import long_enough
from faceloom.shards.schema import FLOW_LAYER, HEIGHT, WIDTH, decode_field
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe

_LANDMARK_RGB = (0, 255, 0)
_BACKGROUND_BRIGHTNESS = 0.5
"""The factor by which a frame is darkened below a control drawing, whose thin lines would otherwise be hard to see."""


def overlay_signal(lookup: MediaLookup, signal: str) -> tuple[Path, Iterator[np.ndarray]]:
    """Return the path of a video of the requested sample, and its RGB frames with a signal drawn on them.

    The video is the exported clip, unless there is none or the signal fits only the sample's own video, as flow does.

    Args:
        signal: ``"landmarks"``, ``"control"`` or ``"flow"``.

    Raises:
        UserError: If the sample lacks the data for the signal.
    """
    if signal == "flow":
        flow = decode_field("flow.npy", lookup.read_added_field(FLOW_LAYER, "flow.npy"))
        video = lookup.copy_sample_video()
        return video, _draw_flow(_decode_frames(video), flow)
    exported_video = lookup.find_exported_video()
    if exported_video and signal == "control" and (control_video := lookup.find_exported("control")):
        return exported_video, map(
            _overlay_drawing, _decode_frames(exported_video), _decode_frames(control_video), strict=False
        )
    video, points = _find_video_and_landmarks(lookup, exported_video)
    return video, map(
        _draw_dots if signal == "landmarks" else _draw_control, _decode_frames(video), points, strict=False
    )


def _find_video_and_landmarks(lookup: MediaLookup, exported_video: Path | None) -> tuple[Path, np.ndarray]:
    """Return a video of the sample, and the landmarks ``[T, 478, 2]`` in its pixels.

    The video is the exported clip if the export has its landmarks, or if those of the sample can be mapped to its crop.
    Mapped landmarks are NaN where the clip extends beyond the sample. Otherwise it is the sample's own video.
    """
    if exported_video and (landmarks_file := lookup.find_exported("landmarks")):
        with np.load(landmarks_file, allow_pickle=False) as arrays:
            return exported_video, arrays["landmarks"][..., :2]

    meta = json.loads(lookup.read_sample_field("meta.json"))
    points = dequantise(decode_field("landmarks.u16.npy", lookup.read_sample_field("landmarks.u16.npy")))
    if exported_video and lookup.job.export:
        record = read_record(lookup.job.export)
        probed = probe(str(exported_video))

        # If the sample is shorter than an exported clip, use the longer span around it, if the metadata records one.
        clip_meta = long_enough(meta, record.target.fps, record.target.count_written_frames(record.frames))
        size = (probed.width, probed.height)
        config = recorded_config(DatasetRecord.load(lookup.job.dataset).config)

        # The sample's metadata describes the exported crop, unless the export has cropped the clip anew.
        # ``record.crops`` has the export's sizes and framing, or is None if its clips have the samples' own crops. If
        # curation used the same settings and chose this size, the clip has the crop ``framed``.
        if not record.crops or (
            ExportCrops(record.crops, config).matches_main_sizes and tuple(clip_meta["framed"]["size"]) == size
        ):
            sample_times_s = np.array(meta["pts_s"][: meta["n_valid"]])
            clip_times_s = clip_meta["pts_s"][0] + np.arange(len(probed.pts_s)) / record.target.fps
            points_px = to_crop(
                points[: len(sample_times_s)],
                meta["source_wh"],
                (clip_meta["framed"] if record.crops else clip_meta)["crop_xywh"],
                size,
            )

            # Interpolate to the clip's frame times, and hide the landmarks that are more than one frame outside the
            # sample.
            resampled_px = np.apply_along_axis(partial(np.interp, clip_times_s, sample_times_s), 0, points_px)
            resampled_px[
                np.abs(clip_times_s - np.clip(clip_times_s, sample_times_s[0], sample_times_s[-1])) > 1 / meta["fps"]
            ] = np.nan
            return exported_video, resampled_px
    return lookup.copy_sample_video(), to_crop(points, meta["source_wh"], meta["crop_xywh"], (WIDTH, HEIGHT))


def _decode_frames(video: Path) -> Iterator[np.ndarray]:
    """Return an iterator over all RGB frames of a video."""
    probed = probe(str(video))
    return FrameReader(probed).frames(np.arange(len(probed.pts_s)))


def _dim_frame(frame: np.ndarray) -> np.ndarray:
    """Return a darkened copy of a frame, as the background for a drawing."""
    return np.asarray(frame * _BACKGROUND_BRIGHTNESS, np.uint8)


def _overlay_drawing(frame: np.ndarray, drawing: np.ndarray) -> np.ndarray:
    """Return a darkened frame with the pixels of ``drawing`` on top, except those that are nearly black."""
    # The drawing comes from a video, in which compression may leave the black background a little above 0.
    return np.where(drawing.max(axis=2, keepdims=True) > 16, drawing, _dim_frame(frame))


def _draw_flow(frames: Iterator[np.ndarray], flow: np.ndarray) -> Iterator[np.ndarray]:
    """Yield a sample's frames with ``flow[13, 60, 90]`` as a heat map. The legend covers the top, where it hides no chin."""
    # Scale the colours to the fastest motion without outliers, but to at least 1, so that noise does not look like
    # motion.
    max_speed = max(1.0, float(np.percentile(flow.astype(np.float32), 99.5)))
    legend = draw_legend(FLOW_TITLE, max_speed)

    # The flow has one map per latent frame, and frame i belongs to latent frame ceil(i / STRIDE).
    for frame_index, frame in enumerate(frames):
        yield np.vstack([legend, overlay_heatmap(frame, flow[-(-frame_index // STRIDE)], max_speed)[len(legend) :]])


def _draw_control(frame: np.ndarray, points: np.ndarray) -> np.ndarray:
    """Return a darkened frame with the control drawing of the landmarks ``points[478, 2]``, which are in pixels."""
    return draw_on(_dim_frame(frame), points)


def _draw_dots(frame: np.ndarray, points: np.ndarray) -> np.ndarray:
    """Return a copy of a frame with a dot at each finite landmark of ``points[478, 2]``, which are in pixels."""
    canvas = frame.copy()
    for x, y in points[np.isfinite(points).all(axis=1)].astype(int).tolist():
        cv2.circle(canvas, (x, y), 1, _LANDMARK_RGB, -1, cv2.LINE_AA)
    return canvas
