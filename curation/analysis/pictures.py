"""Keep tiny thumbnails of whole frames and their frame-to-frame changes, which all face tracks of a video can share."""

import math
from dataclasses import dataclass, field

import numpy as np

from faceloom.curation.character.continuity import shrink_thumbnail
from faceloom.curation.quality.quality import picture_change


@dataclass
class FrameThumbnails:
    """The thumbnails of consecutive analysed frames.

    Attributes:
        views: A tiny grey image of each frame, uint8 ``[18, 32]``.
        changes: How much each frame differs from the previous one, from 0 to 255. It is infinite for the first.
    """

    views: list[np.ndarray] = field(default_factory=list)
    changes: list[float] = field(default_factory=list)
    _last: np.ndarray | None = None

    def add(self, grey: np.ndarray) -> None:
        """Add the next frame as a grey thumbnail, float32 ``[h, w]``."""
        self.views.append(shrink_thumbnail(grey))
        self.changes.append(math.inf if self._last is None else picture_change(self._last, grey))
        self._last = grey

    def select_frames(self, added_indices: np.ndarray, wanted_indices: np.ndarray) -> "FrameThumbnails | None":
        """Return the thumbnails of a consecutive run of frames, or None if they are not available.

        Args:
            added_indices: The source frame indices of all thumbnails, ``[N]``. The result is None unless N were added.
            wanted_indices: The source frame indices to select, ``[T]``. They must be a contiguous slice of the added
                ones.
        """
        start = int(added_indices.searchsorted(wanted_indices[0]))
        stop = start + len(wanted_indices)
        if len(added_indices) != len(self.views) or not np.array_equal(added_indices[start:stop], wanted_indices):
            return None
        return FrameThumbnails(self.views[start:stop], [math.inf, *self.changes[start + 1 : stop]])
