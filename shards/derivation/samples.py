"""Find the stored samples of a dataset in its indexes, and read their fields in a worker."""

from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import av
import numpy as np

from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.runtime.failures import Failure, message_of
from faceloom.shards.dataset import DatasetRecord, LayerFile, index_path, tar_path
from faceloom.shards.index import DamageError, Entry, read_field, read_index, read_layer_file
from faceloom.shards.schema import BASE_LAYER, FRAMES, HEIGHT, WIDTH, decode_field
from faceloom.shards.video import decode_video
from faceloom.storage.storage_errors import reason


@dataclass(frozen=True)
class BaseSample:
    """One sample of the base layer, as a worker receives it.

    Attributes:
        entries: The index entries of the fields that the worker reads, in the tar of ``block``.
    """

    block: int
    clip_id: str
    entries: tuple[Entry, ...]


def get_base_files(base: DatasetRecord) -> dict[int, LayerFile]:
    """Return the tars of the base layer, by block."""
    return {file.part: file for file in base.shards if file.layer == BASE_LAYER}


def iter_base_samples(
    dataset: Path, base: DatasetRecord, blocks: Iterable[int], fields: Collection[str]
) -> Iterator[tuple[int, list[BaseSample]]]:
    """Yield the number of each of ``blocks`` with its samples, which hold the index entries of ``fields``.

    Raises:
        UserError: If an index is unreadable, or is not the one that ``dataset.json`` lists.
    """
    files = get_base_files(base)
    for block in blocks:
        yield block, _read_base_samples(dataset, files[block], fields)


def _read_base_samples(dataset: Path, file: LayerFile, fields: Collection[str]) -> list[BaseSample]:
    """Read the index of one tar of the base, and return its samples with the index entries of ``fields``."""
    path = index_path(dataset, file.part)
    try:
        if read_layer_file(dataset, file.part) != file:
            raise DamageError(f"{path} is damaged: it is not the index that dataset.json lists")
        index = read_index(path)
    except (DamageError, OSError) as error:
        raise UserError(f"{error}; to see what else is damaged, run: faceloom verify {quote_path(dataset)}") from None
    entries_by_id: dict[str, list[Entry]] = {}
    for entry in index.entries:
        if entry.field in fields:
            entries_by_id.setdefault(entry.key, []).append(entry)
    return [BaseSample(file.part, key, tuple(sample_entries)) for key, sample_entries in entries_by_id.items()]


def read_source(root: Path, sample: BaseSample) -> dict[str, Any]:
    """Read and decode the fields that a sample's ``entries`` list, and return them by name.

    Raises:
        DamageError: If the tar cannot be read, or does not hold what the index lists.
    """
    tar = tar_path(root, sample.block)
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
    would outlast the problem, so the run must stop before it commits the block.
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


def describe_failure(root: Path, stage: str, error: Exception) -> Failure:
    """Return the failure of a sample whose processing raised ``error`` in ``stage``.

    Call this in the ``except`` block, because it records the traceback. If the machine is to blame, the error is raised
    again, so that another worker tries the sample.
    """
    # The message is stored, so leave out the path of the dataset, which changes when the dataset is copied.
    message = message_of(error).replace(f"{root}/", "")

    # `of_item` says that the worker is not to blame. That holds for unreadable bytes, which end the run, and for a video
    # that cannot be decoded.
    return Failure.of(error, stage, message, of_item=isinstance(error, DamageError | av.FFmpegError))
