"""Read a video as a sequence of frames that can be iterated many times. A file is never held in memory as a whole."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import Frame
from faceloom.errors import UserError
from faceloom.shards.schema import FPS
from faceloom.storage.location import AnyPath, location
from faceloom.video.containers import MAX_FRAMES
from faceloom.video.errors import OversizedVideoError
from faceloom.video.files.given_files import read_image
from faceloom.video.frame_reader import FrameReader
from faceloom.video.frame_times import sample_indices
from faceloom.video.probe import Probe, probe


@dataclass(frozen=True)
class Footage:
    """A video that yields its frames, uint8 RGB ``[H, W, 3]``, each time it is iterated. ``len`` gives their number.

    Attributes:
        name: How messages refer to the video. For a file, this is its path.
        _count: The number of frames.
        read_frames: Returns a new iterator over the frames.
    """

    name: str
    fps: float
    width: int
    height: int
    _count: int
    read_frames: Callable[[], Iterator[Frame]]

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Frame]:
        return self.read_frames()


def of_frames(frames: NDArray[np.uint8], fps: float, name: str = "frames") -> Footage:
    """Wrap an array of frames, uint8 RGB ``[T, H, W, 3]``, as :class:`Footage`."""
    _, height, width, _ = frames.shape
    return Footage(name, fps, width, height, len(frames), lambda: iter(frames))


def of_file(path: AnyPath, fps: float | None = None, at_most: int | None = None) -> Footage:
    """Open a video file at a constant frame rate, taking for each instant the frame with the nearest presentation time.

    Args:
        fps: The frame rate. The default is the file's own.
        at_most: The maximum number of frames.

    Raises:
        VideoError: If the file cannot be read, or has too many frames. Damage later in the file is found only when
            those frames are read.
    """
    path = location(path)
    video_info = probe(str(path))
    sample_fps = fps or video_info.fps or FPS
    if video_info.duration_s * sample_fps > MAX_FRAMES:
        raise OversizedVideoError(
            f"the timestamps of {path} span {video_info.duration_s / 3600:.0f} hours; re-encode it"
        )
    frame_indices = sample_indices(video_info.pts_s, sample_fps)[:at_most]
    return Footage(
        str(path),
        sample_fps,
        video_info.width,
        video_info.height,
        len(frame_indices),
        lambda: _decode_frames(video_info, frame_indices),
    )


def every_frame(path: AnyPath) -> Footage:
    """Open a video file with all its stored frames, regardless of their presentation times.

    Raises:
        VideoError: If the file cannot be read. Damage later in the file is found only when those frames are read.
    """
    path = location(path)
    video_info = probe(str(path))
    frame_indices = np.arange(len(video_info.pts_s))
    return Footage(
        str(path),
        video_info.fps or FPS,
        video_info.width,
        video_info.height,
        len(frame_indices),
        lambda: _decode_frames(video_info, frame_indices),
    )


def reference_image(path: AnyPath) -> Frame:
    """Read a portrait as uint8 RGB ``[H, W, 3]``. Raise :class:`UserError` if it cannot be read."""
    path = location(path)
    try:
        return np.asarray(read_image(path), np.uint8)
    except UserError as error:
        # The text after the last semicolon is a remedy for another command, so it is replaced.
        raise UserError(f"{str(error).rsplit(';', 1)[0]}; choose another image in --references") from None


def _decode_frames(video_info: Probe, frame_indices: NDArray[np.int64]) -> Iterator[Frame]:
    """Return a new iterator that decodes the frames with these indices."""
    return FrameReader(video_info).frames(frame_indices)
