"""``shards.json``: the tars of an export for ``webdataset``, and the shape of each sample. Reading it needs no curation."""

from pathlib import Path
from typing import Annotated

from pydantic import Field, StringConstraints

from faceloom.errors import UserError
from faceloom.shards._format.record import Record, SealedRecord
from faceloom.shards.dataset import Sha256
from faceloom.storage._whole_files import read_bytes

SHARDS_NAME = "shards.json"
CLIP_LAYER = "clips"
"""The ``layer`` in the indexes."""
ClipShape = tuple[int, int, int]
"""Frames, height and width."""
LicenceCounts = tuple[tuple[str, str, int], ...]
"""Dataset, licence, and the number of their samples."""


class ClipShard(Record):
    """One tar, which is never empty. ``file`` is relative to the export."""

    file: Annotated[str, StringConstraints(pattern=r"^[\w-]+/[\w-]+\.tar$")]
    samples: int
    bytes: int
    sha256: Sha256
    index_sha256: Sha256
    shapes: tuple[tuple[ClipShape, int], ...]
    """Each shape with its number of samples. They follow each other in the tar in this order."""

    @property
    def index_file(self) -> str:
        """The file for :func:`faceloom.shards.index.read_index`."""
        return self.file.removesuffix(".tar") + ".parquet"


class ClipShardList(SealedRecord):
    """The ``shards`` hold exactly what training gets. Every sample has the members ``fields``, in this order."""

    fps: int
    fields: tuple[str, ...]
    shards: tuple[ClipShard, ...] = ()
    complete: bool = True
    """False until the export is first finished, and while tars are rewritten."""
    volumes: dict[str, str] = {}  # noqa: RUF012 - pydantic copies it
    """For the updater: a hash of what each volume of blocks was packed from."""
    origins: dict[str, LicenceCounts] = Field({}, exclude_if=lambda origins: not origins)
    """For the card, by volume. Empty if a released version began the export, whose samples have no licence."""


def find_clip_shards(export: Path) -> ClipShardList | None:
    """The list, complete or not; None if the folder has none. Raises :class:`UserError` if it is damaged."""
    try:
        data = read_bytes(export / SHARDS_NAME)
    except (FileNotFoundError, NotADirectoryError):
        return None
    return ClipShardList.from_bytes(data, export / SHARDS_NAME, "delete it, and run the export's command again")


def read_clip_shards(export: Path) -> ClipShardList:
    """The list for a reader. Raises :class:`UserError` if it is missing, damaged or not complete."""
    if (found := find_clip_shards(export)) is None:
        raise UserError(f"{export} has no {SHARDS_NAME}; make or finish an export with --for webdataset")
    if not found.complete:
        raise UserError(f"the shards of {export} are unfinished; wait for the export's command, or run it again")
    return found
