"""Check that a source file still shows the images of a sample that was extracted from it, for datasets without checksums.

A few of the sample's frames are extracted from the source again. Both versions are shrunk to a grid of cells, and compared in
grey after fitting away any smooth difference in colour conversion. The worst patch of cells decides.
"""

from typing import Any

import av
import cv2
import numpy as np

from faceloom.curation.crop.window import CropWindow, render_window
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.shards.video import decode_selected_frames
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import Probe

_NUM_COMPARED_FRAMES = 7
_MIN_CELL_PX = 8
"""The smallest side of a cell, in pixels of the sample. Filters and compression hardly change the mean of so many pixels."""
_PATCH_CELLS = 5
"""The side of a patch in cells, which is about the size of a mouth."""
_MAX_GREY_DIFFERENCE = 12
"""The largest tolerated difference in grey levels, for a finely compressed sample.

In seven videos, compression made a difference of at most 1.3 grey levels at CRF 23, 9.2 at 40, and 36 at 51. The same
video half a second later differed by at least 63.
"""
_FINE_CRF = 23
"""The highest CRF at which a sample counts as finely compressed."""
_DOUBLING_CRF = 12
"""Above that, the tolerance doubles with each increase of the CRF by this much."""


def source_matches_sample(probed: Probe, meta: dict[str, Any], video: bytes, crf: int) -> bool:
    """Return whether the source ``probed`` shows the images of a sample. Return True if they cannot be compared.

    Args:
        meta: The sample's ``meta.json``.
        video: The sample's ``video.mp4``.
        crf: The quality setting with which that video was encoded.
    """
    # Spread the compared frames over the first ``n_valid``, because the others are padding.
    try:
        sample_frames = decode_selected_frames(
            video, np.linspace(0, meta["n_valid"] - 1, _NUM_COMPARED_FRAMES).astype(int).tolist()
        )
    except av.FFmpegError:
        return True
    if {frame.shape[:2] for frame in sample_frames.values()} != {(HEIGHT, WIDTH)}:
        return True

    # The source has several ``parts`` if its frame size changes midway, and is ``joined`` if it holds several
    # recordings with their own clocks.
    if len(probed.parts) > 1 or (probed.joined and not meta.get("source_joined")):
        return True  # Earlier versions gave such files other sizes and times.
    if meta["source_wh"] != [probed.width, probed.height]:
        return False
    max_difference: float = _MAX_GREY_DIFFERENCE * 2 ** (max(0, crf - _FINE_CRF) / _DOUBLING_CRF)
    if probed.interlaced:
        max_difference *= 5  # The first release did not deinterlace, so whatever moves differs.
    return _measure_difference(probed, meta, sample_frames) <= max_difference


def _measure_difference(probed: Probe, meta: dict[str, Any], sample_frames: dict[int, np.ndarray]) -> float:
    """Return the mean difference between source and sample in their worst patch, in grey levels from 0 to 255.

    Args:
        sample_frames: Decoded frames of the sample, by their index in it.
    """
    # ``crop_xywh`` is in px of the source, and ``valid_x0x1`` gives the sample's columns between its black side bars.
    # In an enlarged crop, a cell grows so that it still spans 4 px of the source.
    x, y, w, h = meta["crop_xywh"]
    left, right = meta["valid_x0x1"]
    cell_px = max(_MIN_CELL_PX, 4 * HEIGHT / h)
    size = max(1, round((right - left) / cell_px)), max(1, round(HEIGHT / cell_px))

    # Extract the same crop from the source frames whose times are nearest to the sample's. The mode ``wide`` is only a
    # label, and the last argument allows all columns of the source.
    window = CropWindow(x, y, w, h, "wide", (0, probed.width))
    source_frames = FrameReader(probed).frames(
        [int(np.abs(probed.pts_s - meta["pts_s"][frame_index]).argmin()) for frame_index in sample_frames]
    )
    source_cells, sample_cells = (
        np.array([cv2.resize(frame[:, left:right], size, interpolation=cv2.INTER_AREA) for frame in images], float)
        for images in ((render_window(frame, window) for frame in source_frames), sample_frames.values())
    )

    # Earlier versions converted colours differently, above all for HDR. So predict the sample's grey from the source's
    # colours with a polynomial, and count only what that leaves unexplained.
    colours = source_cells.reshape(-1, 3) / 255
    grey = sample_cells @ [0.299, 0.587, 0.114]
    terms = np.polynomial.polynomial.polyvander3d(colours[:, 0], colours[:, 1], colours[:, 2], [2, 2, 2])
    predicted_grey = terms @ np.linalg.lstsq(terms, grey.ravel(), rcond=None)[0]
    return max(
        float(cv2.blur(residual, (_PATCH_CELLS, _PATCH_CELLS)).max())
        for residual in np.abs(grey - predicted_grey.reshape(grey.shape))
    )
