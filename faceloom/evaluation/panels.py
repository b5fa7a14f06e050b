"""Render the portrait, the driving video, the generated video and the ground truth side by side, for the evaluation page.

They become the panels of a single video, so that they always play in sync.
"""

import itertools
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

import cv2
import numpy as np

from faceloom.array_types import Frame
from faceloom.evaluation.footage import Footage, of_file, reference_image
from faceloom.evaluation.pairs import Pair
from faceloom.host.stderr import silence_stderr
from faceloom.video.config import SampleVideoConfig
from faceloom.video.sample_video import encode_sample

_PANEL_HEIGHT_PX = 240
_CRF = 26
"""x264's constant rate factor for the side-by-side video, which is embedded in the page."""


@dataclass(frozen=True)
class Panels:
    """A side-by-side video.

    Attributes:
        video: The bytes of an MP4 file. They are empty if rendering failed.
        columns: The name and the width in px of each panel, from left to right.
        note: Why rendering failed, if it did.
    """

    video: bytes = b""
    columns: tuple[tuple[str, int], ...] = ()
    note: str = ""


def start() -> None:
    """Prepare a worker process for rendering panels, by silencing its stderr and limiting OpenCV to one thread."""
    silence_stderr()
    cv2.setNumThreads(1)


def panels(work: tuple[Pair, float]) -> Panels:
    """Render the side-by-side video of one pair. If that fails, return empty panels with the error as their note.

    Args:
        work: The pair, and the maximum length of the video in seconds.
    """
    pair, seconds = work
    try:
        return _render_panels(pair, seconds)
    except Exception as error:  # The page is then written without this video.
        return Panels(note=f"{type(error).__name__}: {error}")


def _render_panels(pair: Pair, max_seconds: float) -> Panels:
    """Encode the start of a pair's videos side by side, at the frame rate of the generated video."""
    result = of_file(pair.result)
    num_frames = min(len(result), max(1, round(max_seconds * result.fps)))
    frame_sources: dict[str, Iterable[Frame]] = {}
    widths: dict[str, int] = {}
    if pair.reference is not None:
        image = reference_image(pair.reference)
        frame_sources["reference"] = itertools.repeat(image)
        widths["reference"] = _compute_panel_width(image.shape[1], image.shape[0])
    videos: dict[str, Footage | None] = {
        "driver": of_file(pair.driving, result.fps, num_frames) if pair.driving else None,
        "result": result,
        "truth": of_file(pair.truth, result.fps, num_frames) if pair.truth else None,
    }
    for name, footage in videos.items():
        if footage is not None:
            frame_sources[name] = _iter_frames_then_black(footage)
            widths[name] = _compute_panel_width(footage.width, footage.height)

    frame_groups = itertools.islice(zip(*frame_sources.values(), strict=False), num_frames)
    joined_frames = (
        np.concatenate(
            [_resize_to_panel(frame, width) for frame, width in zip(frame_group, widths.values(), strict=True)], axis=1
        )
        for frame_group in frame_groups
    )
    return Panels(
        encode_sample(joined_frames, result.fps, None, SampleVideoConfig(crf=_CRF, preset="veryfast")),
        tuple(widths.items()),
    )


def _iter_frames_then_black(footage: Footage) -> Iterator[Frame]:
    """Yield the frames of ``footage``, and then black frames without end."""
    yield from footage
    yield from itertools.repeat(np.zeros((footage.height, footage.width, 3), np.uint8))


def _compute_panel_width(width: int, height: int) -> int:
    """Return the even width in px that an image of this size has at the height of a panel."""
    return max(2, round(width * _PANEL_HEIGHT_PX / height / 2) * 2)


def _resize_to_panel(frame: Frame, width: int) -> Frame:
    """Resize a frame to ``width`` and the height of a panel."""
    interpolation = cv2.INTER_AREA if frame.shape[0] > _PANEL_HEIGHT_PX else cv2.INTER_LINEAR
    return np.asarray(cv2.resize(frame, (width, _PANEL_HEIGHT_PX), interpolation=interpolation), np.uint8)
