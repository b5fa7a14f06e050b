"""Decoded frames in memory: as many as fit, those first that a plan names."""

import ctypes
from collections.abc import Sequence
from functools import lru_cache
from itertools import chain, islice

import av
import numpy as np
from av.filter import Graph

from faceloom.curation.footage.fields import _build_filter_graph, _drain_filter_graph, _format_buffer_args
from faceloom.runtime.memory_limit import resident_mib

Indices = Sequence[int] | np.ndarray
_WORKER_MIB = 896  # what pools allow for besides the frames


class DecodedFrameCache:
    """Holds at most ``room`` frames, by index. It goes beyond ``spare_room`` only for frames that are surely needed."""

    def __init__(self, room: int, spare_room: int) -> None:
        self.room = room
        self._spare_room = min(room, spare_room)
        self.frames: dict[int, av.VideoFrame] = {}
        self.planned: set[int] = set()
        self._surplus: list[int] = []
        self._graphs: dict[str, Graph] = {}

    def plan(self, *needed: Indices, spare: Indices = ()) -> None:
        """From now on, take the ``needed`` frames and then the ``spare`` ones, in this order as far as they fit.

        Other frames stay until their room is needed.
        """
        self.planned = {*islice(dict.fromkeys(map(int, chain(*needed))), self.room)}
        more = (index for index in map(int, spare) if index not in self.planned)
        self.planned |= {*islice(more, max(0, self._spare_room - len(self.planned)))}
        first = min(self.planned, default=0)
        # Work goes forward. So what lies behind goes first, and then what lies furthest ahead.
        self._surplus = sorted(self.frames.keys() - self.planned, key=lambda at: (at < first, abs(at - first)))

    def offer(self, index: int, frame: av.VideoFrame) -> None:
        """Keep ``frame`` if it is planned."""
        if index in self.planned and index not in self.frames:
            if self._surplus and len(self.frames) >= self._spare_room:
                del self.frames[self._surplus.pop()]
            self.frames[index] = self._copy(frame)

    def _copy(self, frame: av.VideoFrame) -> av.VideoFrame:
        """``frame`` in one pool for all passes. A decoder frees none of its memory while one of its frames is held."""
        if (shape := _format_buffer_args(frame)) not in self._graphs:
            free_mib = (self.room - len(self.planned)) * sum(plane.buffer_size for plane in frame.planes) / 2**20
            if resident_mib() > _WORKER_MIB + free_mib:  # fetching the pages again is slow
                _trim_heap_for(shape)
            self._graphs = {shape: _build_filter_graph(frame, "copy")}
        self._graphs[shape].push(frame)
        copy = next(_drain_filter_graph(self._graphs[shape]))
        copy.colorspace, copy.color_range = frame.colorspace, frame.color_range  # a graph fills in unstated ones
        return copy


@lru_cache(maxsize=1)
def _trim_heap_for(_shape: str) -> None:
    """When the size of frames changes, have glibc give back the holes of the earlier ones, into which they may not fit."""
    if trim := getattr(ctypes.CDLL(None), "malloc_trim", None):
        trim(ctypes.c_size_t(0))
