"""Define the input and the outcome of a worker that derives a layer, and read that input from the dataset.

A *layer* is a group of sample fields, such as latents. It is computed from the *base* layer, which curation writes with
one tar per *part* (a block of consecutive clips).
"""

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import av
import numpy as np

from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.runtime.failures import Failure, message_of
from faceloom.shards.dataset import tar_path
from faceloom.shards.index import DamageError, Entry, read_field
from faceloom.shards.schema import FRAMES, HEIGHT, WIDTH, decode_field
from faceloom.shards.video import decode_video
from faceloom.storage.storage_errors import reason


@dataclass(frozen=True)
class BaseSample:
    """One sample of the base layer, as a worker receives it.

    Attributes:
        entries: The index entries of the fields that the new layer is made from, in the tar of ``part``.
    """

    part: int
    clip_id: str
    entries: tuple[Entry, ...]


@dataclass(frozen=True)
class Encoded:
    """The outcome of one sample. It is in the new layer unless ``failure`` is set or it was skipped."""

    clip_id: str
    failure: Failure | None = None
    worn: bool = False
    """Whether the worker uses so much memory that it should be replaced."""
    is_skipped: bool = False
    """Whether a user's layer has returned nothing for the sample."""

    @property
    def outcome(self) -> str:
        """The sample's outcome in the layer's ledger."""
        return "failed" if self.failure else "skipped" if self.is_skipped else "encoded"


def read_source(root: Path, sample: BaseSample) -> dict[str, Any]:
    """Read and decode the fields that a sample's ``entries`` list, and return them by name.

    Raises:
        DamageError: If the tar cannot be read, or does not hold what the index lists.
    """
    tar = tar_path(root, sample.part)
    return {entry.field: read_stored_field(tar, entry) for entry in sample.entries}


def read_stored_field(tar: Path, entry: Entry) -> Any:
    """Read and decode one field. Raise :class:`DamageError` if its bytes cannot be read, whatever the reason."""
    try:
        data = read_field(tar, entry)
    except OSError as error:
        raise DamageError(f"{tar} cannot be read: {reason(error)}") from error
    return decode_field(entry.field, data)


def refuse_unreadable_shard(root: Path, failure: Failure | None) -> None:
    """Raise :class:`UserError` if a sample has failed because its bytes could not be read.

    That says nothing about the sample: its tar may be in the middle of a copy, or be repaired later. A stored failure
    would outlast the problem, so the run must stop before it commits the part.
    """
    if failure is not None and failure.error == DamageError.__name__:
        raise UserError(
            f"{failure.message}; run the same command again once the file is readable, which keeps the finished "
            f"blocks; to see what is damaged and how to repair it, run: faceloom verify {quote_path(root)}"
        )


def whole_video(data: bytes) -> np.ndarray:
    """Decode ``video.mp4`` into uint8 RGB frames ``[49, 480, 720, 3]``. Raise ``ValueError`` if it has another shape."""
    frames = decode_video(data)
    if frames.shape != (FRAMES, HEIGHT, WIDTH, 3):
        raise ValueError(f"video.mp4 decodes to {list(frames.shape)}, not {[FRAMES, HEIGHT, WIDTH, 3]}")
    return frames


def failed(root: Path, sample: BaseSample, stage: str, error: Exception) -> Encoded:
    """Return the outcome of a sample whose processing raised ``error`` in ``stage``.

    Call this in the ``except`` block, because it records the traceback. If the machine is to blame, the error is raised
    again, so that another worker tries the sample.
    """
    # Leave out the path of the dataset, which changes when the dataset is copied.
    message = message_of(error).replace(f"{root}/", "")

    # `of_item` says that the worker is not to blame. That holds for unreadable bytes, which end the run, and for a video
    # that cannot be decoded.
    failure = Failure.of(error, stage, message, of_item=isinstance(error, DamageError | av.FFmpegError))
    return Encoded(sample.clip_id, failure)
