"""Cache decoded video frames in memory, within a fixed capacity.

The caller announces a *plan*: the frames that it will need, in order of priority. Frames are offered to the cache as
they are decoded, and only planned frames are stored.
"""

import ctypes
from collections.abc import Sequence
from functools import lru_cache
from itertools import chain, islice

import av
import numpy as np
from av.filter import Graph

from faceloom.runtime.pools.memory_limit import resident_mib
from faceloom.video.fields import build_filter_graph, drain_filter_graph, format_buffer_args

Indices = Sequence[int] | np.ndarray
"""Indices of frames in a video."""
_WORKER_MIB = 896
"""Roughly the memory in MiB that is budgeted for a worker, in addition to its cached frames."""


class DecodedFrameCache:
    """A cache of decoded frames, keyed by frame index.

    Args:
        max_frames: The capacity in frames.
        max_frames_with_spare: A lower capacity, which is only exceeded for frames that are certainly needed.
    """

    def __init__(self, max_frames: int, max_frames_with_spare: int) -> None:
        self.capacity = max_frames
        """The capacity in frames."""
        self._max_frames_with_spare = min(max_frames, max_frames_with_spare)
        self.frames: dict[int, av.VideoFrame] = {}
        self.planned: set[int] = set()
        """The indices of the frames that the cache stores when they are offered."""
        self._eviction_stack: list[int] = []
        """The indices of the cached frames that are no longer planned. The last one is evicted first."""
        self._graphs: dict[str, Graph] = {}

    def plan(self, *needed: Indices, spare: Indices = ()) -> None:
        """Replace the plan, which determines the frames that are stored from now on.

        Cached frames that are not in the new plan stay until their space is needed.

        Args:
            *needed: Groups of frames that are certainly needed. They are planned in this order, as far as they fit.
            spare: Frames that may be needed. They are planned last, and only up to the lower capacity.
        """
        self.planned = {*islice(dict.fromkeys(map(int, chain(*needed))), self.capacity)}
        spare_indices = (index for index in map(int, spare) if index not in self.planned)
        self.planned |= {*islice(spare_indices, max(0, self._max_frames_with_spare - len(self.planned)))}
        first_planned = min(self.planned, default=0)
        # Processing moves forward through the video. So evict the frames before the plan first, and then those furthest
        # ahead.
        self._eviction_stack = sorted(
            self.frames.keys() - self.planned, key=lambda index: (index < first_planned, abs(index - first_planned))
        )

    def offer(self, index: int, frame: av.VideoFrame) -> None:
        """Store a copy of ``frame`` if it is planned and not cached yet, evicting an unplanned frame if space is short."""
        if index in self.planned and index not in self.frames:
            if self._eviction_stack and len(self.frames) >= self._max_frames_with_spare:
                del self.frames[self._eviction_stack.pop()]
            self.frames[index] = self._copy_frame(frame)

    def _copy_frame(self, frame: av.VideoFrame) -> av.VideoFrame:
        """Copy a frame into a buffer pool that all decoding passes share.

        The decoder's own frame is not kept, because a decoder frees none of its memory while one of its frames is held.
        """
        if (buffer_args := format_buffer_args(frame)) not in self._graphs:
            # This is the first frame of a new size or format. Work out how much of the cache's budget the plan leaves
            # unused.
            free_mib = (self.capacity - len(self.planned)) * sum(plane.buffer_size for plane in frame.planes) / 2**20
            # Trim the heap only if memory is short, because fetching the pages again is slow.
            if resident_mib() > _WORKER_MIB + free_mib:
                _trim_heap_for(buffer_args)
            self._graphs = {buffer_args: build_filter_graph(frame, "copy")}
        self._graphs[buffer_args].push(frame)
        copy = next(drain_filter_graph(self._graphs[buffer_args]))
        # The filter graph fills in colour properties that the frame does not state, so restore the originals.
        copy.colorspace = frame.colorspace
        copy.color_range = frame.color_range
        return copy


@lru_cache(maxsize=1)
def _trim_heap_for(_buffer_args: str) -> None:
    """Ask glibc to return free heap memory to the system, unless the previous call was for the same frame size and
    format.

    Frames of a new size may not fit into the holes that the earlier frames left. The argument serves only as the cache
    key.
    """
    if trim := getattr(ctypes.CDLL(None), "malloc_trim", None):
        trim(ctypes.c_size_t(0))
