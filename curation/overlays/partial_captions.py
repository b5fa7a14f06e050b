"""Find captions that cross the edge of a panel.

When only the panel is searched, the fragment of such a caption looks like a sign in the room. A search of the whole
frame shows that it is an overlay.
"""

from collections.abc import Callable, Sequence
from dataclasses import astuple

import numpy as np

from faceloom.curation.frames.timed_boxes import TimedBox
from faceloom.landmarks.landmarker import Box, Region

_MIN_CAPTION_ASPECT = 3.0
"""The minimum width of a caption, as a multiple of its height."""
_MIN_IOU = 0.4
"""The IoU from which a fragment matches the part of a caption that is inside the panel."""


def find_partial_captions(
    doubtful: Sequence[TimedBox], panel: Region, search_frame: Callable[[], Sequence[TimedBox]]
) -> list[TimedBox]:
    """Return the overlays that cross the edge of ``panel``, and whose inside part was only a doubtful detection there.

    Args:
        doubtful: What the search of the panel found, but could not distinguish from things in the room.
        panel: The panel as x, y, width and height, in source px.
        search_frame: Searches the whole frame and returns the certain overlays. It is slow, so it is called only if a
            doubtful detection lies at the panel's edge.
    """
    x, y, width, height = panel

    def clip_to_panel(box: Box) -> Box:
        return Box(*np.clip(astuple(box), (x, y) * 2, (x + width, y + height) * 2).tolist())

    def is_fragment(box: Box) -> bool:
        """Return whether ``box`` is wider than it is high, and nearer to an edge of the panel than its height."""
        return min(box.x0 - x, box.y0 - y, x + width - box.x1, y + height - box.y1) < box.height < box.width

    def is_partial_caption(box: Box) -> bool:
        inside_part = clip_to_panel(box)
        return (
            box.width >= _MIN_CAPTION_ASPECT * box.height
            and inside_part != box
            and any(inside_part.iou(fragment) >= _MIN_IOU for fragment in fragments)
        )

    fragments = {detection.box for detection in doubtful if is_fragment(detection.box)}
    return [detection for detection in search_frame() if is_partial_caption(detection.box)] if fragments else []
