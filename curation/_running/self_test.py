"""Tries the installed libraries on a drawn face, so that a fault of theirs is not blamed on the footage."""

import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from functools import cache
from pathlib import Path

import cv2
import numpy as np

from faceloom.curation.footage.mp4 import AUDIO_RATE
from faceloom.curation.footage.sample_video import SampleVideoConfig, encode_sample, read_sound
from faceloom.curation.footage.video import FrameReader, probe, skim
from faceloom.errors import UserError
from faceloom.host._defects import describe_broken_install
from faceloom.host.installation import version
from faceloom.landmarks.landmarker import Landmarker
from faceloom.shards.video import decode_video

_SIDE_PX = 192
_FRAMES = 3
_FPS = 12
_EYES_PX = [(77, 89), (115, 89)]
_IRISES = [468, 473]
_DARK = (50, 35, 25)
_ELLIPSES = [
    ((96, 84), (52, 60), _DARK),  # hair
    ((96, 100), (44, 58), (215, 165, 135)),  # skin
    *(((x, y - 11), (12, 2), _DARK) for x, y in _EYES_PX),
    *((eye, (9, 4), (240, 240, 240)) for eye in _EYES_PX),
    *((eye, (4, 4), _DARK) for eye in _EYES_PX),
    ((96, 113), (8, 3), (160, 110, 90)),  # nose
    ((96, 131), (16, 5), (160, 70, 70)),  # lips
]
_MOST_LEVELS = 5
_MOST_PX = 5


@cache
def check_video() -> None:
    """Encode a short video with audio, and read it as footage and as a sample. Raises :class:`UserError`."""
    frames = np.stack([_draw_face()] * _FRAMES)
    seconds = _FRAMES / _FPS
    tone = np.sin(np.arange(round(seconds * AUDIO_RATE), dtype=np.float32) / 10)[None] / 2
    with _blaming("av", "write a video"):
        video = encode_sample(frames, _FPS, tone, SampleVideoConfig(preset="ultrafast"))
    # A full temporary folder says nothing of the libraries, and the run may not need it.
    with suppress(OSError), tempfile.NamedTemporaryFile(suffix=".mp4") as file:
        Path(file.name).write_bytes(video)
        with _blaming("av", "read a video"):
            as_footage = np.stack([*FrameReader(probe(file.name)).frames(range(len(skim(file.name)[2])))])
            for read in (as_footage, decode_video(video)):
                if read.shape != frames.shape or np.abs(read.astype(int) - frames).mean() > _MOST_LEVELS:
                    raise ValueError("the frames differ from the ones that were written")
            if (heard := read_sound(file.name, 0.0, seconds)) is None or heard.std() < tone.std() / 2:
                raise ValueError("the audio is lost")


def check_face_model(task_file: Path) -> None:
    """Find the eyes of a face with the landmarker in ``task_file``. Raises :class:`UserError`."""
    picture = _draw_face()
    with _blaming("ai-edge-litert", "run the face network"):
        with closing(Landmarker(task_file)) as landmarker:
            faces = landmarker.faces(picture, (0, 0, _SIDE_PX, _SIDE_PX))
        if not faces or not np.allclose(faces[0].points[_IRISES, :2] * _SIDE_PX, _EYES_PX, atol=_MOST_PX):
            raise ValueError("it misses the face in a test picture")


def _draw_face() -> np.ndarray:
    picture = np.full((_SIDE_PX, _SIDE_PX, 3), (70, 90, 120), np.uint8)
    with _blaming("opencv-python", "draw a picture"):
        for centre, axes, colour in _ELLIPSES:
            cv2.ellipse(picture, centre, axes, 0, 0, 360, colour, cv2.FILLED)
        return np.asarray(cv2.GaussianBlur(picture, (0, 0), 1.5))


@contextmanager
def _blaming(package: str, task: str) -> Iterator[None]:
    try:
        yield
    except MemoryError:
        raise
    except Exception as error:
        library = " ".join(filter(None, [package, version(package)]))
        raise UserError(describe_broken_install(f"{task} with {library}", error)) from error
