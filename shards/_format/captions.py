"""What the samples of a dataset show, in words: ``captions/part-NNNNN.parquet``, whose columns join those of the ledger.

``faceloom captions`` writes them beside finished shards. Where samples are copied into new shards, their ``meta.json`` gets
them, too.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.shards._format.inventory import open_if_there
from faceloom.shards._format.storage import write_table
from faceloom.shards.dataset import part_name
from faceloom.shards.schema import decode_field, encode_field

CAPTIONS_FOLDER, PROGRESS_FOLDER = "captions", "captions-in-progress"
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
    try:
        if (source := open_if_there(root, captions_file(part))) is None:
            return None
        with pq.ParquetFile(source, page_checksum_verification=True) as file:
            table = file.read(use_threads=False)
        columns = [table[name].to_pylist() for name in SCHEMA.names]
    except (pa.ArrowException, OSError, KeyError, ValueError) as error:
        raise UserError(
            f"{root / captions_file(part)} cannot be read ({error}); delete it and run `faceloom captions` again"
        ) from None
    return {clip: Caption(text, source) for clip, text, source in zip(*columns, strict=True)}


def with_caption(meta: bytes, caption: Caption) -> bytes:
    """The member ``meta.json`` with the keys ``caption`` and ``caption_from``."""
    return with_labels(meta, dict(zip(COLUMNS, caption, strict=True)))


def with_labels(meta: bytes, labels: Mapping[str, object]) -> bytes:
    """The member ``meta.json`` with these further keys."""
    return encode_field("meta.json", decode_field("meta.json", meta) | labels)


def captions_file(part: int) -> str:
    """The file of ``part``, relative to the dataset."""
    return f"{CAPTIONS_FOLDER}/{part_name(part)}.parquet"
