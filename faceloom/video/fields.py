"""Deinterlace frames that are flagged as interlaced, and build the FFmpeg filter graphs for that.

Camcorders, DVDs and broadcasts store two moments in one frame. Each moment, called a *field*, takes every other line.
"""

import itertools
from collections.abc import Iterable, Iterator
from fractions import Fraction

import av
from av.filter import Graph


def deinterlaced(frames: Iterable[av.VideoFrame]) -> Iterator[av.VideoFrame]:
    """Yield the frames in the same order and with the same times, deinterlacing those that are flagged as interlaced.

    An interlaced frame keeps its earlier field. FFmpeg's bwdif filter fills in the other lines, also using the previous
    and the next frame. If the input raises an FFmpeg error, all frames before the error are yielded first.

    Args:
        frames: Decoded frames in presentation order.
    """
    bwdif: _BwdifFilter | None = None
    try:
        for frame in frames:
            if bwdif is not None and bwdif.shape != format_buffer_args(frame):
                yield from bwdif(None)
                bwdif = None
            if bwdif is not None:
                yield from bwdif(frame)
            elif frame.interlaced_frame:
                bwdif = _BwdifFilter(frame)
            else:
                yield frame
    except av.FFmpegError:
        if bwdif is not None:
            yield from bwdif(None)
        raise
    if bwdif is not None:
        yield from bwdif(None)


def format_buffer_args(frame: av.VideoFrame) -> str:
    """Return a frame's size and pixel format as arguments for FFmpeg's ``buffer`` filter."""
    return f"video_size={frame.width}x{frame.height}:pix_fmt={frame.format.name}"


def build_filter_graph(template_frame: av.VideoFrame, *filters: str) -> Graph:
    """Build a single-threaded FFmpeg graph that applies a chain of filters.

    Args:
        template_frame: A frame with the size, pixel format and time base of the input.
        *filters: The filters in order, each written as ``name`` or ``name=arguments``.
    """
    time_base = template_frame.time_base or Fraction(1, 1000)
    graph = Graph()
    graph.threads = 1
    chain = (
        f"buffer={format_buffer_args(template_frame)}:time_base={time_base.numerator}/{time_base.denominator}",
        *filters,
        "buffersink",
    )
    graph.link_nodes(*(graph.add(*filter_spec.split("=", 1)) for filter_spec in chain)).configure()
    return graph


def drain_filter_graph(graph: Graph) -> Iterator[av.VideoFrame]:
    """Yield the frames that a filter graph has ready, until it needs more input or has ended."""
    while True:
        try:
            frame = graph.pull()
        except av.BlockingIOError, av.EOFError:
            return
        assert isinstance(frame, av.VideoFrame)
        yield frame


class _BwdifFilter:
    """FFmpeg's bwdif deinterlacer for frames of one size and format. It outputs a frame once it has received the next
    one.

    Args:
        first_frame: The first frame to deinterlace. Pass only the later ones when calling the filter.
    """

    def __init__(self, first_frame: av.VideoFrame) -> None:
        self.shape = format_buffer_args(first_frame)
        self._graph = build_filter_graph(first_frame, "bwdif=mode=send_frame:deint=interlaced")
        self._first_frame: av.VideoFrame | None = first_frame

    def __call__(self, frame: av.VideoFrame | None) -> Iterator[av.VideoFrame]:
        """Feed the next frame to the filter, and yield the frames that are now finished. Pass None to flush it."""
        input_frames = [frame]
        num_discarded = 0
        if self._first_frame is not None and frame is None:
            input_frames = [self._first_frame, None]
        elif self._first_frame is not None:
            # Without a predecessor, the filter would assume that nothing moved before the first frame, and leave its
            # fields mixed. So feed the second frame as a stand-in predecessor, and discard the output for it.
            input_frames = [frame, self._first_frame, frame]
            num_discarded = 1
        self._first_frame = None
        for input_frame in input_frames:
            self._graph.push(input_frame)
        yield from itertools.islice(drain_filter_graph(self._graph), num_discarded, None)
