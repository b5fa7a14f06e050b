"""Write and read the captions of a dataset's samples, which are stored in ``captions/part-NNNNN.parquet``.

There is one file per block, whose columns are joined to the ledger by ``clip_id``. ``faceloom captions`` writes these
files beside finished shards. When samples are copied into new shards, the captions also go into their ``meta.json``.

The catalogue caches them, and knows that its copy is current by a *version* string for each block.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.shards.catalogue.tables import VOLUME_BLOCKS, Catalogue, CatalogueTable, may_have_catalogue
from faceloom.shards.dataset import DatasetRecord, block_name
from faceloom.shards.format.inventory import open_if_exists
from faceloom.shards.schema import decode_field, encode_field
from faceloom.storage.versions import read_file_versions
from faceloom.storage.whole_files import map_blocks, write_table

CAPTIONS_FOLDER = "captions"
PROGRESS_FOLDER = "captions-in-progress"
"""The folder in which an unfinished ``faceloom captions --replace`` records the captions that it has already replaced."""
CAPTIONS_REPAIR = "captions"
"""The subcommand that makes lost captions again."""
CAPTIONS_ADVICE = (
    "regenerate a build's own captions with `verify --forget captions` and the same `build` command; for other "
    "captions, pass your --table or --model again when you "
)
"""The text that precedes that subcommand in the error message about lost captions."""
FROM_FILE = "file"
"""The source of a caption that was read from a text file beside its video."""
USER_SOURCES = ("label", FROM_FILE, "table")
"""The sources of the captions that a user has supplied, which were not made from a sample's frames."""
SCHEMA = pa.schema(
    [
        pa.field("clip_id", pa.string(), nullable=False),
        pa.field("caption", pa.string(), nullable=False),
        pa.field("caption_from", pa.string(), nullable=False),
    ]
)
COLUMNS = ("caption", "caption_from")
"""The columns that are joined to the ledger."""
NO_CAPTIONS = pa.schema((name, pa.string()) for name in SCHEMA.names).empty_table()
"""An empty table of captions. Unlike in :data:`SCHEMA`, its columns are nullable."""
_UNKNOWN_VERSION = "unknown"
"""The version that every block gets if the folder of captions cannot be listed."""


class Caption(NamedTuple):
    """The caption of one sample.

    Attributes:
        source: Where the text came from, such as ``label``, ``file``, ``table``, ``measured``, a model, or ``build:…``.
    """

    text: str
    source: str


def write_captions(root: Path, block: int, captions: Mapping[str, Caption]) -> None:
    """Write the captions of ``block``, given by sample id, atomically. The caller must add the file to the dataset's
    inventory.
    """
    rows = [
        {"clip_id": clip_id, "caption": caption.text, "caption_from": caption.source}
        for clip_id, caption in captions.items()
    ]
    write_table(root / captions_file(block), pa.Table.from_pylist(rows, SCHEMA))


def read_captions(root: Path, block: int) -> dict[str, Caption]:
    """Return the stored captions of ``block`` by sample id, or an empty dictionary if the block has no file.

    Raises:
        UserError: If the file cannot be read.
    """
    return find_captions(root, block) or {}


def find_captions(root: Path, block: int) -> dict[str, Caption] | None:
    """Return the stored captions of ``block`` by sample id, or None if it has no file. Raise :class:`UserError` if that
    is unreadable.
    """
    table = _read_table(root, block)
    return None if table is None else by_clip(table)


def by_clip(table: pa.Table | None) -> dict[str, Caption]:
    """Convert a table of :data:`SCHEMA` into a dictionary of captions by sample id. None gives an empty dictionary."""
    columns = () if table is None else (table[name].to_pylist() for name in SCHEMA.names)
    return {clip_id: Caption(text, source) for clip_id, text, source in zip(*columns, strict=True)}


class StoredCaptions:
    """Reads the captions of many blocks, from the catalogue where possible.

    Create a new object to see later changes.
    """

    def __init__(self, root: Path) -> None:
        self._root = root

    def read(self, blocks: Sequence[int]) -> Iterator[pa.Table | None]:
        """Return an iterator over the caption table of each block, with None for a block without a file.

        The iterator raises :class:`UserError` if a file cannot be read.
        """
        if len(blocks) > 1 and may_have_catalogue(self._root):
            tables = self._catalogue.read_blocks(CAPTIONS, blocks, fallback=self._read_files)
        else:
            tables = self._read_files(blocks)

        # Both routes mark a block without a file by a table that has only the column `clip_id`.
        return (table if "caption" in table.column_names else None for table in tables)

    @cached_property
    def _catalogue(self) -> Catalogue:
        """The dataset's catalogue, which is opened on first use."""
        return Catalogue(self._root)

    def _read_files(self, blocks: Sequence[int]) -> Iterator[pa.Table]:
        """Yield the table of each block from its own file. A block without a file gives an empty table with only
        ``clip_id``.
        """
        # Read as many blocks at a time as one file of the catalogue holds, so that not all tables are in memory at once.
        for start in range(0, len(blocks), VOLUME_BLOCKS):
            yield from map_blocks(
                self._root, partial(_make_block_table, self._root), blocks[start : start + VOLUME_BLOCKS]
            )


def _read_table(root: Path, block: int) -> pa.Table | None:
    """Read the captions file of a block. Return None if it does not exist, and raise :class:`UserError` if it is
    unreadable.
    """
    try:
        if (source := open_if_exists(root, captions_file(block))) is None:
            return None
        with pq.ParquetFile(source, page_checksum_verification=True) as file:
            return file.read(use_threads=False).select(SCHEMA.names).cast(NO_CAPTIONS.schema)
    except (pa.ArrowException, OSError, KeyError, ValueError) as error:
        raise UserError(
            f"{root / captions_file(block)} cannot be read ({error}); delete it and run `faceloom captions` again"
        ) from None


def _make_block_table(root: Path, block: int, version: str | None = None) -> pa.Table:
    """Return the captions of a block as the catalogue stores them. A block without a file has only the column ``clip_id``.

    Args:
        version: The block's entry in :func:`_list_versions`, or None to read the file regardless.

    Raises:
        UserError: If the file cannot be read, or the version says that the folder could not be listed.
    """
    if version == _UNKNOWN_VERSION:
        raise UserError(f"{root / CAPTIONS_FOLDER} cannot be listed")
    table = None if version == "" else _read_table(root, block)
    return NO_CAPTIONS.select([0]) if table is None else table


def _list_versions(root: Path, record: DatasetRecord) -> list[str]:
    """Return for each block a string that changes with the content of its captions file, and is empty if it has none.

    The ledger's checksums cannot serve as versions, because captions change while the ledger stays the same. If the
    folder cannot be listed, all blocks get :data:`_UNKNOWN_VERSION`.
    """
    if not str(root).startswith(("http://", "https://")):  # a web server need not list its files
        with suppress(OSError):
            versions = read_file_versions(root / CAPTIONS_FOLDER)
            return [versions.get(f"{block_name(block)}.parquet", "") for block in range(len(record.ledger))]
    return [_UNKNOWN_VERSION] * len(record.ledger)


CAPTIONS = CatalogueTable("captions", 1, _make_block_table, _list_versions)
"""Declares how the catalogue caches the captions. The 1 is a revision, to be increased if the cached rows change."""


def with_caption(meta: bytes, caption: Caption) -> bytes:
    """Return the bytes of a sample's ``meta.json`` with the keys ``caption`` and ``caption_from`` set."""
    return with_labels(meta, dict(zip(COLUMNS, caption, strict=True)))


def with_labels(meta: bytes, labels: Mapping[str, object]) -> bytes:
    """Return the bytes of a sample's ``meta.json`` with the keys of ``labels`` added or replaced."""
    return encode_field("meta.json", decode_field("meta.json", meta) | labels)


def captions_file(block: int) -> str:
    """Return the path of the captions file of ``block``, relative to the dataset."""
    return f"{CAPTIONS_FOLDER}/{block_name(block)}.parquet"
