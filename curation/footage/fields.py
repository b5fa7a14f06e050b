"""Deinterlaces frames: camcorders, DVDs and broadcasts store two moments in one frame, every other line each."""

import itertools
from collections.abc import Iterable, Iterator
from fractions import Fraction

import av
from av.filter import Graph


def deinterlaced(frames: Iterable[av.VideoFrame]) -> Iterator[av.VideoFrame]:
    """``frames``, in order of presentation, with the same times. Progressive ones are given on as they are.

    An interlaced one keeps the lines of its earlier moment. bwdif fills in the others, also from the frames before and after
    it. If ``frames`` raises an error, all frames before it are given first.
    """
    bwdif: _Bwdif | None = None
    try:
        for frame in frames:
            if bwdif is not None and bwdif.shape != _format_buffer_args(frame):
                yield from bwdif(None)
                bwdif = None
            if bwdif is not None:
                yield from bwdif(frame)
            elif frame.interlaced_frame:
                bwdif = _Bwdif(frame)
            else:
                yield frame
    except av.FFmpegError:
        if bwdif is not None:
            yield from bwdif(None)
        raise
    if bwdif is not None:
        yield from bwdif(None)


def _format_buffer_args(frame: av.VideoFrame) -> str:
    return f"video_size={frame.width}x{frame.height}:pix_fmt={frame.format.name}"


def _build_filter_graph(like: av.VideoFrame, *filters: str) -> Graph:
    """A chain of ``filters``, each ``name=arguments``, for frames ``like`` this one."""
    base = like.time_base or Fraction(1, 1000)
    graph = Graph()
    graph.threads = 1
    chain = f"buffer={_format_buffer_args(like)}:time_base={base.numerator}/{base.denominator}", *filters, "buffersink"
    graph.link_nodes(*(graph.add(*each.split("=", 1)) for each in chain)).configure()
    return graph


def _drain_filter_graph(graph: Graph) -> Iterator[av.VideoFrame]:
    while True:
        try:
            frame = graph.pull()
        except (av.BlockingIOError, av.EOFError):
            return
        assert isinstance(frame, av.VideoFrame)
        yield frame


class _Bwdif:
    """FFmpeg's filter for frames of one size, from ``first`` on. It gives a frame when it has the next one."""

    def __init__(self, first: av.VideoFrame) -> None:
        self.shape = _format_buffer_args(first)
        self._graph = _build_filter_graph(first, "bwdif=mode=send_frame:deint=interlaced")
        self._first: av.VideoFrame | None = first

    def __call__(self, frame: av.VideoFrame | None) -> Iterator[av.VideoFrame]:
        """The frames that are finished now that ``frame`` has come; None is the end."""
        given = [frame]
        surplus = 0
        if self._first is not None and frame is None:
            given = [self._first, None]
        elif self._first is not None:
            # Alone, the filter would suppose that nothing moved before the first frame, and leave its moments mixed.
            given = [frame, self._first, frame]
            surplus = 1
        self._first = None
        for each in given:
            self._graph.push(each)
        yield from itertools.islice(_drain_filter_graph(self._graph), surplus, None)
