"""What the samples of a dataset show, in words: ``captions/part-NNNNN.parquet``, whose columns join those of the ledger.

``faceloom captions`` writes them beside finished shards. Where samples are copied into new shards, their ``meta.json`` gets
them, too.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.shards._format.catalogue import VOLUME_BLOCKS, Catalogue, CatalogueTable, may_have_catalogue
from faceloom.shards._format.inventory import open_if_exists
from faceloom.shards.dataset import DatasetRecord, part_name
from faceloom.shards.schema import decode_field, encode_field
from faceloom.storage._versions import read_file_versions
from faceloom.storage._whole_files import map_parts, write_table

CAPTIONS_FOLDER = "captions"
PROGRESS_FOLDER = "captions-in-progress"
CAPTIONS_REPAIR = "captions"
CAPTIONS_ADVICE = (
    "get a build's own captions back with `verify --forget captions` and the same `build`; for others, add your --table or "
    "--model when you "
)
SCHEMA = pa.schema(
    [
        pa.field("clip_id", pa.string(), nullable=False),
        pa.field("caption", pa.string(), nullable=False),
        pa.field("caption_from", pa.string(), nullable=False),
    ]
)
COLUMNS = ("caption", "caption_from")
NO_CAPTIONS = pa.schema((name, pa.string()) for name in SCHEMA.names).empty_table()
_UNKNOWN = "unknown"


class Caption(NamedTuple):
    """What a sample shows, and who says so: ``label``, ``file``, ``table``, ``measured``, a model, or ``build:…``."""

    text: str
    source: str


def write_captions(root: Path, part: int, captions: Mapping[str, Caption]) -> None:
    """Write the captions of ``part`` by clip id, whole or not at all. The caller lists it in the inventory."""
    rows = [{"clip_id": clip, "caption": one.text, "caption_from": one.source} for clip, one in captions.items()]
    write_table(root / captions_file(part), pa.Table.from_pylist(rows, SCHEMA))


def read_captions(root: Path, part: int) -> dict[str, Caption]:
    """The stored captions of ``part`` by clip id. Raises :class:`UserError` if its file cannot be read."""
    return find_captions(root, part) or {}


def find_captions(root: Path, part: int) -> dict[str, Caption] | None:
    """Like :func:`read_captions`, but None if the part has no file."""
    table = _read_table(root, part)
    return None if table is None else by_clip(table)


def by_clip(table: pa.Table | None) -> dict[str, Caption]:
    """The captions of a table of :data:`SCHEMA`; none for None."""
    columns = () if table is None else (table[name].to_pylist() for name in SCHEMA.names)
    return {clip: Caption(text, source) for clip, text, source in zip(*columns, strict=True)}


class StoredCaptions:
    """Reads the captions of many parts of the dataset ``root``, from its catalogue. Make a new one to see changes."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def read(self, parts: Sequence[int]) -> Iterator[pa.Table | None]:
        """The table of each part; None if it has no file. Raises :class:`UserError` if one cannot be read."""
        if len(parts) > 1 and may_have_catalogue(self._root):
            tables = self._catalogue.read_blocks(CAPTIONS, parts, otherwise=self._read_files)
        else:
            tables = self._read_files(parts)
        return (table if "caption" in table.column_names else None for table in tables)

    @cached_property
    def _catalogue(self) -> Catalogue:
        return Catalogue(self._root)

    def _read_files(self, parts: Sequence[int]) -> Iterator[pa.Table]:
        for start in range(0, len(parts), VOLUME_BLOCKS):
            yield from map_parts(self._root, partial(_extract, self._root), parts[start : start + VOLUME_BLOCKS])


def _read_table(root: Path, part: int) -> pa.Table | None:
    try:
        if (source := open_if_exists(root, captions_file(part))) is None:
            return None
        with pq.ParquetFile(source, page_checksum_verification=True) as file:
            return file.read(use_threads=False).select(SCHEMA.names).cast(NO_CAPTIONS.schema)
    except (pa.ArrowException, OSError, KeyError, ValueError) as error:
        raise UserError(
            f"{root / captions_file(part)} cannot be read ({error}); delete it and run `faceloom captions` again"
        ) from None


def _extract(root: Path, part: int, version: str | None = None) -> pa.Table:
    """A part without a file has only the first column."""
    if version == _UNKNOWN:
        raise UserError(f"{root / CAPTIONS_FOLDER} cannot be listed")
    table = None if version == "" else _read_table(root, part)
    return NO_CAPTIONS.select([0]) if table is None else table


def _list_versions(root: Path, record: DatasetRecord) -> list[str]:
    """Captions change while the ledger stays, also by the hand of older versions."""
    if not str(root).startswith(("http://", "https://")):  # a web server need not list its files
        with suppress(OSError):
            versions = read_file_versions(root / CAPTIONS_FOLDER)
            return [versions.get(f"{part_name(part)}.parquet", "") for part in range(len(record.ledger))]
    return [_UNKNOWN] * len(record.ledger)


CAPTIONS = CatalogueTable("captions", 1, _extract, _list_versions)


def with_caption(meta: bytes, caption: Caption) -> bytes:
    """The member ``meta.json`` with the keys ``caption`` and ``caption_from``."""
    return with_labels(meta, dict(zip(COLUMNS, caption, strict=True)))


def with_labels(meta: bytes, labels: Mapping[str, object]) -> bytes:
    """The member ``meta.json`` with these further keys."""
    return encode_field("meta.json", decode_field("meta.json", meta) | labels)


def captions_file(part: int) -> str:
    """The file of ``part``, relative to the dataset."""
    return f"{CAPTIONS_FOLDER}/{part_name(part)}.parquet"
