"""A video as frames at a constant rate. It can be iterated many times, and is never held in memory as a whole."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from faceloom.curation.footage.containers import MAX_FRAMES
from faceloom.curation.footage.given_files import read_image
from faceloom.curation.footage.video import FrameReader, OversizedVideoError, Probe, probe, sample_indices
from faceloom.errors import UserError
from faceloom.shards.schema import FPS
from faceloom.storage.location import AnyPath, location

Frame = NDArray[np.uint8]


@dataclass(frozen=True)
class Footage:
    """``len`` frames, uint8 RGB ``[H, W, 3]``, at ``fps`` frames per second."""

    name: str
    fps: float
    width: int
    height: int
    _count: int
    _read: Callable[[], Iterator[Frame]]

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Frame]:
        return self._read()


def of_frames(frames: NDArray[np.uint8], fps: float, name: str = "frames") -> Footage:
    """Footage of the given frames ``[T, H, W, 3]``."""
    _, height, width, _ = frames.shape
    return Footage(name, fps, width, height, len(frames), lambda: iter(frames))


def of_file(path: AnyPath, fps: float | None = None, at_most: int | None = None) -> Footage:
    """The frames of ``path`` resampled to ``fps`` frames per second: for each instant, the nearest by presentation time.

    Without ``fps``, the file's own rate is used. ``at_most`` limits the number of frames. Raises
    :class:`faceloom.curation.footage.video.VideoError` if the file cannot be read. Damage later in the file is found only
    when its frames are read.
    """
    path = location(path)
    probed = probe(str(path))
    rate = fps or probed.fps or FPS
    if probed.duration_s * rate > MAX_FRAMES:
        raise OversizedVideoError(f"the timestamps of {path} span {probed.duration_s / 3600:.0f} hours; re-encode it")
    shown = sample_indices(probed.pts_s, rate)[:at_most]
    return Footage(str(path), rate, probed.width, probed.height, len(shown), lambda: _frames(probed, shown))


def every_frame(path: AnyPath) -> Footage:
    """All stored frames of ``path``, regardless of their presentation times. Raises as :func:`of_file`."""
    path = location(path)
    probed = probe(str(path))
    shown = np.arange(len(probed.pts_s))
    return Footage(
        str(path), probed.fps or FPS, probed.width, probed.height, len(shown), lambda: _frames(probed, shown)
    )


def reference_image(path: AnyPath) -> Frame:
    """A portrait, uint8 RGB ``[H, W, 3]``. Raises :class:`UserError` if it cannot be read."""
    path = location(path)
    try:
        return np.asarray(read_image(path), np.uint8)
    except UserError as error:
        # The text after the last semicolon is a remedy for another command, so it is replaced.
        raise UserError(f"{str(error).rsplit(';', 1)[0]}; choose another picture in --references") from None


def _frames(probed: Probe, shown: NDArray[np.int64]) -> Iterator[Frame]:
    return FrameReader(probed).frames(shown)
