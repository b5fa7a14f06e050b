"""Define and read ``shards.json``, which lists the tars of a ``webdataset`` export and the shapes of their samples.

Reading this file does not import the curation code.
"""

from pathlib import Path
from typing import Annotated

from pydantic import Field, StringConstraints

from faceloom.errors import UserError
from faceloom.shards.dataset import Sha256
from faceloom.shards.format.record import Record, SealedRecord
from faceloom.storage.whole_files import read_bytes

SHARDS_NAME = "shards.json"
VALIDATION_FOLDER = "validation"
"""The subfolder of an export that has the tars of the held-out clips, with a ``shards.json`` and tables of their own."""
CLIP_LAYER = "clips"
"""The value of ``layer`` in the indexes of an export's tars."""
ClipShape = tuple[int, int, int]
"""The number of frames, the height and the width of a clip."""
LicenceCounts = tuple[tuple[str, str, int], ...]
"""Rows of a source dataset's name, a licence, and the number of samples that have both."""


class ClipShard(Record):
    """One tar of an export, which is never empty.

    Attributes:
        file: The path of the tar, relative to the export.
        samples: The number of samples in the tar.
        bytes: The size of the tar.
    """

    file: Annotated[str, StringConstraints(pattern=r"^[\w-]+/[\w-]+\.tar$")]
    samples: int
    bytes: int
    sha256: Sha256
    index_sha256: Sha256
    shapes: tuple[tuple[ClipShape, int], ...]
    """Each clip shape with its number of samples. The samples are grouped in the tar in this order."""

    @property
    def index_file(self) -> str:
        """The path of the tar's index, relative to the export. :func:`faceloom.shards.index.read_index` reads it."""
        return self.file.removesuffix(".tar") + ".parquet"


class ClipShardList(SealedRecord):
    """The content of ``shards.json``.

    Attributes:
        fields: The members that every sample has, in their order in the tar.
        shards: The tars, which hold exactly the samples that training gets.
    """

    fps: int
    fields: tuple[str, ...]
    shards: tuple[ClipShard, ...] = ()
    complete: bool = True
    """False until the export is first finished, and while tars are rewritten."""
    volumes: dict[str, str] = {}  # noqa: RUF012 - pydantic copies it
    """For each volume (a group of consecutive blocks of the dataset), a hash of what it was packed from. An update uses
    it to find what has changed.
    """
    # An empty value is not written, so that a file without this field keeps its bytes and its checksum.
    origins: dict[str, LicenceCounts] = Field({}, exclude_if=lambda origins: not origins)
    """The licence counts of each volume, for the dataset card. It is empty if the exported samples do not state
    their licence.
    """


def find_clip_shards(export: Path) -> ClipShardList | None:
    """Read the ``shards.json`` of an export, complete or not. Return None if the folder has none.

    Raises:
        UserError: If the file is damaged.
    """
    try:
        data = read_bytes(export / SHARDS_NAME)
    except FileNotFoundError, NotADirectoryError:
        return None
    return ClipShardList.from_bytes(data, export / SHARDS_NAME, "delete it, and run the export command again")


def read_clip_shards(export: Path) -> ClipShardList:
    """Read the ``shards.json`` of a finished export. Raise :class:`UserError` if it is missing, damaged or incomplete."""
    if (shard_list := find_clip_shards(export)) is None:
        raise UserError(f"{export} has no {SHARDS_NAME}; create or finish an export with --for webdataset")
    if not shard_list.complete:
        raise UserError(
            f"the shards of {export} are unfinished; wait for the export command to finish, or run it again"
        )
    return shard_list
