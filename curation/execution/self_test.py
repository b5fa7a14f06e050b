"""Test the installed libraries on a drawn face, so that a broken installation is not mistaken for bad footage."""

import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from functools import cache
from pathlib import Path

import cv2
import numpy as np

from faceloom.errors import UserError
from faceloom.host.installation import version
from faceloom.host.messages.defects import describe_broken_install
from faceloom.landmarks.landmarker import Landmarker
from faceloom.landmarks.topology import LEFT_PUPIL, RIGHT_PUPIL
from faceloom.shards.video import decode_video
from faceloom.video.config import SampleVideoConfig
from faceloom.video.frame_reader import FrameReader
from faceloom.video.mp4 import AUDIO_RATE
from faceloom.video.probe import probe, skim
from faceloom.video.sample_video import encode_sample, read_sound

_SIDE_PX = 192
"""The width and height of the test image."""
_NUM_FRAMES = 3
_FPS = 12
_EYES_PX = [(77, 89), (115, 89)]
"""The centres (x, y) of the drawn eyes."""
_DARK_RGB = (50, 35, 25)
_ELLIPSES = [
    ((96, 84), (52, 60), _DARK_RGB),  # hair
    ((96, 100), (44, 58), (215, 165, 135)),  # skin
    *(((x, y - 11), (12, 2), _DARK_RGB) for x, y in _EYES_PX),
    *((eye, (9, 4), (240, 240, 240)) for eye in _EYES_PX),
    *((eye, (4, 4), _DARK_RGB) for eye in _EYES_PX),
    ((96, 113), (8, 3), (160, 110, 90)),  # nose
    ((96, 131), (16, 5), (160, 70, 70)),  # lips
]
"""The shapes of the test face, each as its centre, its semi-axes and its RGB colour."""
_MAX_MEAN_ERROR = 5
"""The largest mean absolute difference, in 8-bit levels, between the written frames and the decoded ones."""
_MAX_IRIS_ERROR_PX = 5
"""The largest distance, along each axis, between a detected iris and the drawn one."""


@cache
def check_video() -> None:
    """Encode a short video with audio, and check that the readers of source videos and of samples both decode it.

    After one success, further calls in this process do nothing.

    Raises:
        UserError: If a library fails, or the decoded frames or audio are wrong.
    """
    frames = np.stack([_draw_face()] * _NUM_FRAMES)
    duration_s = _NUM_FRAMES / _FPS
    tone = np.sin(np.arange(round(duration_s * AUDIO_RATE), dtype=np.float32) / 10)[None] / 2
    with _blame_package("av", "write a video"):
        video = encode_sample(frames, _FPS, tone, SampleVideoConfig(preset="ultrafast"))
    # Skip the rest if the temporary folder is full. That says nothing about the libraries, and the run may not need the
    # folder.
    with suppress(OSError), tempfile.NamedTemporaryFile(suffix=".mp4") as file:
        Path(file.name).write_bytes(video)
        with _blame_package("av", "read a video"):
            # `skim` returns the frame times as its third value, so this also tests that it counts the frames correctly.
            source_frames = np.stack([*FrameReader(probe(file.name)).frames(range(len(skim(file.name)[2])))])
            for decoded_frames in (source_frames, decode_video(video)):
                if (
                    decoded_frames.shape != frames.shape
                    or np.abs(decoded_frames.astype(int) - frames).mean() > _MAX_MEAN_ERROR
                ):
                    raise ValueError("the frames differ from the ones that were written")
            if (
                decoded_audio := read_sound(file.name, 0.0, duration_s)
            ) is None or decoded_audio.std() < tone.std() / 2:
                raise ValueError("the audio is lost")


def check_face_model(task_file: Path) -> None:
    """Check that the landmark model in ``task_file`` finds the eyes of a drawn face, or raise :class:`UserError`."""
    image = _draw_face()
    with _blame_package("ai-edge-litert", "run the face landmark model"):
        with closing(Landmarker(task_file)) as landmarker:
            faces = landmarker.faces(image, (0, 0, _SIDE_PX, _SIDE_PX))
        if not faces or not np.allclose(
            faces[0].points[[RIGHT_PUPIL, LEFT_PUPIL], :2] * _SIDE_PX, _EYES_PX, atol=_MAX_IRIS_ERROR_PX
        ):
            raise ValueError("it does not detect the face in a test image")


def _draw_face() -> np.ndarray:
    """Draw the test face as a uint8 RGB image, ``[H, W, 3]``."""
    image = np.full((_SIDE_PX, _SIDE_PX, 3), (70, 90, 120), np.uint8)
    with _blame_package("opencv-python", "draw an image"):
        for centre, axes, colour in _ELLIPSES:
            cv2.ellipse(image, centre, axes, 0, 0, 360, colour, cv2.FILLED)
        return np.asarray(cv2.GaussianBlur(image, (0, 0), 1.5))


@contextmanager
def _blame_package(package: str, task: str) -> Iterator[None]:
    """Convert an exception in the block, except :class:`MemoryError`, to a :class:`UserError` that blames ``package``.

    Args:
        task: What was attempted, such as ``read a video``, for the message.
    """
    try:
        yield
    except MemoryError:
        raise
    except Exception as error:
        library = " ".join(filter(None, [package, version(package)]))
        raise UserError(describe_broken_install(f"{task} with {library}", error)) from error
