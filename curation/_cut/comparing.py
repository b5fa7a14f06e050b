"""Compares a source with a sample that was cut from it, for datasets that have no checksums."""

from typing import Any

import av
import cv2
import numpy as np

from faceloom.curation.crop._crop import CropWindow, render_window
from faceloom.curation.footage.video import FrameReader, Probe
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.shards.video import _decode_selected_frames

_FRAMES = 7
_CELL_PX = 8  # of the sample. Filters and compression hardly change the mean of so many.
_PATCH = 5  # cells; about the size of a mouth
_MOST_LEVELS, _FINE_CRF, _DOUBLING_CRF = 12, 23, 12
"""In seven videos, compression made a difference of at most 1.3 grey levels at CRF 23, 9.2 at 40, and 36 at 51. The same
video half a second later differed by at least 63."""


def source_matches_sample(probed: Probe, meta: dict[str, Any], video: bytes, crf: int) -> bool:
    """Whether the source has the pictures of a sample's ``video``, which was encoded with ``crf``. True if in doubt."""
    try:
        stored = _decode_selected_frames(video, np.linspace(0, meta["n_valid"] - 1, _FRAMES).astype(int).tolist())
    except av.FFmpegError:
        return True
    if {frame.shape[:2] for frame in stored.values()} != {(HEIGHT, WIDTH)}:
        return True
    if len(probed.parts) > 1 or (probed.joined and not meta.get("source_joined")):
        return True  # earlier versions gave such files other sizes and times
    if meta["source_wh"] != [probed.width, probed.height]:
        return False
    most: float = _MOST_LEVELS * 2 ** (max(0, crf - _FINE_CRF) / _DOUBLING_CRF)
    if probed.interlaced:
        most *= 5  # the first release kept both fields, so whatever moves differs
    return _measure_difference(probed, meta, stored) <= most


def _measure_difference(probed: Probe, meta: dict[str, Any], stored: dict[int, np.ndarray]) -> float:
    """The mean difference in the worst patch of the sample's frames ``stored``, in grey levels of 255."""
    (x, y, w, h), (left, right) = meta["crop_xywh"], meta["valid_x0x1"]
    cell_px = max(_CELL_PX, 4 * HEIGHT / h)
    size = max(1, round((right - left) / cell_px)), max(1, round(HEIGHT / cell_px))
    window = CropWindow(x, y, w, h, "wide", (0, probed.width))
    frames = FrameReader(probed).frames([int(np.abs(probed.pts_s - meta["pts_s"][at]).argmin()) for at in stored])
    now, then = (
        np.array([cv2.resize(frame[:, left:right], size, interpolation=cv2.INTER_AREA) for frame in each], float)
        for each in ((render_window(frame, window) for frame in frames), stored.values())
    )
    # Earlier versions converted colours in other ways, HDR above all. So whatever a smooth curve explains does not count.
    colours = now.reshape(-1, 3) / 255
    grey = then @ [0.299, 0.587, 0.114]
    terms = np.polynomial.polynomial.polyvander3d(colours[:, 0], colours[:, 1], colours[:, 2], [2, 2, 2])
    explained = terms @ np.linalg.lstsq(terms, grey.ravel(), rcond=None)[0]
    return max(float(cv2.blur(each, (_PATCH, _PATCH)).max()) for each in np.abs(grey - explained.reshape(grey.shape)))
