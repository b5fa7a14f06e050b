"""What a track needs to know of the whole picture. The tracks of a clip can share it."""

import math
from dataclasses import dataclass, field

import numpy as np

from faceloom.curation._quality.quality import picture_change
from faceloom.curation.character._continuity import view


@dataclass
class FrameThumbnails:
    """The tiny ``views`` of frames, and the ``changes`` from the frame before; infinite for the first."""

    views: list[np.ndarray] = field(default_factory=list)
    changes: list[float] = field(default_factory=list)
    _last: np.ndarray | None = None

    def add(self, grey: np.ndarray) -> None:
        """Add the next frame as a grey thumbnail, float32 ``[h, w]``."""
        self.views.append(view(grey))
        self.changes.append(math.inf if self._last is None else picture_change(self._last, grey))
        self._last = grey

    def select_frames(self, added: np.ndarray, wanted: np.ndarray) -> "FrameThumbnails | None":
        """Those of the source frames ``wanted[T]``; None unless they follow each other among the ``added[N]`` ones."""
        start = int(added.searchsorted(wanted[0]))
        stop = start + len(wanted)
        if len(added) != len(self.views) or not np.array_equal(added[start:stop], wanted):
            return None
        return FrameThumbnails(self.views[start:stop], [math.inf, *self.changes[start + 1 : stop]])
