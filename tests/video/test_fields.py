from collections.abc import Iterator
from pathlib import Path

import av
import numpy as np
import pytest

from faceloom.video.fields import deinterlaced
from tests.video.signals import top_first
from tests.videos import numbered, write


def frames_of(path: Path) -> list[av.VideoFrame]:
    with av.open(str(path)) as container:
        return list(container.decode(video=0))


@pytest.fixture
def interlaced(tmp_path: Path) -> list[av.VideoFrame]:
    """Six frames of a bar that moves from field to field."""
    moments = np.zeros((12, 64, 96, 3), np.uint8)
    for number, moment in enumerate(moments):
        moment[:, 8 * number : 8 * number + 8] = 200
    moments[::2, 1::2] = moments[1::2, 1::2]
    fields = {"options": {"x264-params": "tff=1"}, "picture": top_first}
    return frames_of(write(tmp_path / "x.mp4", list(moments[::2]), **fields))


def test_progressive_frames_are_not_touched(tmp_path: Path) -> None:
    frames = frames_of(write(tmp_path / "x.mp4", [numbered(i) for i in range(5)]))
    assert all(given is frame for given, frame in zip(deinterlaced(frames), frames, strict=True))


def test_every_frame_shows_one_moment_at_its_own_time(interlaced: list[av.VideoFrame]) -> None:
    given = list(deinterlaced(interlaced))
    assert [frame.time for frame in given] == [frame.time for frame in interlaced]
    for number, frame in enumerate(given):
        grey = frame.to_ndarray(format="gray")[8:-8]
        assert (grey[:, 16 * number + 2 : 16 * number + 6] > 150).all()  # the bar of the first field
        assert (grey[:, 16 * number + 10 : 16 * number + 14] < 60).all()  # not that of the second


def test_an_error_comes_after_the_frames_before_it(interlaced: list[av.VideoFrame]) -> None:
    def damaged() -> Iterator[av.VideoFrame]:
        yield from interlaced[:4]
        raise av.InvalidDataError(0, "damaged")

    given = deinterlaced(damaged())
    assert [next(given).time for _ in range(4)] == [frame.time for frame in interlaced[:4]]
    with pytest.raises(av.InvalidDataError):
        next(given)
