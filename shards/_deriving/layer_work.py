"""What a worker that makes a layer is given, how it reads that from the base, and what it reports."""

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import av
import numpy as np

from faceloom.runtime.failures import Failure, message_of
from faceloom.shards.dataset import tar_path
from faceloom.shards.index import DamageError, Entry, read_field
from faceloom.shards.schema import FRAMES, HEIGHT, WIDTH, decode_field
from faceloom.shards.video import decode_video


@dataclass(frozen=True)
class BaseSample:
    """A sample of the base layer, and where the fields that the new layer is made from lie in the tar of ``part``."""

    part: int
    clip_id: str
    entries: tuple[Entry, ...]


@dataclass(frozen=True)
class Encoded:
    """Outcome of a sample: it is in the new layer, unless there is a failure."""

    clip_id: str
    failure: Failure | None = None
    worn: bool = False
    """Whether the worker uses so much memory that it should be replaced."""


def read_source(root: Path, sample: BaseSample) -> dict[str, Any]:
    """The decoded ``entries`` of a sample.

    Raises :class:`DamageError` if the tar does not hold what the index lists.
    """
    tar = tar_path(root, sample.part)
    return {entry.field: decode_field(entry.field, read_field(tar, entry)) for entry in sample.entries}


def whole_video(data: bytes) -> np.ndarray:
    """The frames of ``video.mp4``, uint8 [49, 480, 720, 3] RGB. Raises ``ValueError`` if it decodes to another shape."""
    frames = decode_video(data)
    if frames.shape != (FRAMES, HEIGHT, WIDTH, 3):
        raise ValueError(f"video.mp4 decodes to {list(frames.shape)}, not {[FRAMES, HEIGHT, WIDTH, 3]}")
    return frames


def failed(root: Path, sample: BaseSample, stage: str, error: Exception) -> Encoded:
    """The outcome for ``error``, which is raised again if the machine is to blame. Call this in the ``except`` block."""
    # Without the path of the dataset, which changes when the dataset is copied.
    message = message_of(error).replace(f"{root}/", "")
    failure = Failure.of(error, stage, message, of_item=isinstance(error, DamageError | av.FFmpegError))
    return Encoded(sample.clip_id, failure)
