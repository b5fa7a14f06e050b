"""Read ``relations.parquet``, which says which tracks are near-duplicates and which may show the same person.

:func:`faceloom.managing.relations.relate` computes the table. This module is separate so that reading it needs no SciPy.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.shards.format.inventory import open_dataset_file
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.worse_copies import COPIES_REPAIR_COMMAND

RELATIONS_NAME = "relations.parquet"
SCHEMA = pa.schema(
    [
        pa.field("clip_id", pa.string(), nullable=False),
        pa.field("copy_of", pa.string()),
        pa.field("person_group", pa.string(), nullable=False),
    ]
)
"""The columns of the table. ``clip_id`` is the id of a track, or of a manifest entry that has no track id. ``copy_of``
names a better track with the same footage, if there is one. ``person_group`` is equal for tracks that may show the same
person or share a source.
"""
COLUMNS = ("copy_of", "person_group")
"""The columns that are joined to the ledger."""
CHECKSUM_COLUMNS = ("file_checksum", "copy_of_checksum")
"""Two further columns, with the checksums of the videos that ``clip_id`` and ``copy_of`` come from. They are needed
because two builds may give one id to manifest entries of different videos. A table may lack them.
"""


def read_relations_table(root: Path) -> pa.Table | None:
    """Read the table, or return None if nobody has searched for copies. Raise :class:`UserError` if it is lost or
    damaged.
    """
    try:
        source = open_dataset_file(root, RELATIONS_NAME, COPIES_REPAIR_COMMAND)
        return None if source is None else pq.read_table(source, page_checksum_verification=True)
    except (pa.ArrowException, OSError) as error:
        raise _make_damage_error(root, error) from None


def iter_relation_batches(root: Path, columns: list[str]) -> Iterator[pa.Table]:
    """Yield some columns of the table in batches, or nothing if there is none. Raise :class:`UserError` if it is lost
    or damaged.
    """
    try:
        if (source := open_dataset_file(root, RELATIONS_NAME, COPIES_REPAIR_COMMAND)) is None:
            return
        with pq.ParquetFile(source, pre_buffer=False) as file:
            for batch in file.iter_batches(columns=columns, use_threads=False):
                yield pa.Table.from_batches([batch])
    except (pa.ArrowException, OSError) as error:
        raise _make_damage_error(root, error) from None


def _make_damage_error(root: Path, error: Exception) -> UserError:
    """Create the error for an unreadable ``relations.parquet``, with the command that makes it again."""
    return UserError(f"{root / RELATIONS_NAME} cannot be read ({error}); run: faceloom {COPIES_REPAIR_COMMAND} {root}")


def concat_relations(tables: Iterable[pa.Table]) -> pa.Table:
    """Concatenate any number of relation tables. The result has :data:`CHECKSUM_COLUMNS`, which are null if unknown."""
    schema = pa.schema([*SCHEMA, *((name, pa.string()) for name in CHECKSUM_COLUMNS)])
    return pa.concat_tables([schema.empty_table(), *tables], promote_options="default")


def add_relation_columns(rows: pa.Table, relations: pa.Table) -> pa.Table:
    """Return the ledger ``rows`` with the columns ``copy_of`` and ``person_group`` added.

    A sample gets the values of its track, or those of its manifest entry if it has no track id. They are null if
    ``relations`` has no such row.
    """
    relation_indices = pc.index_in(get_track_ids(rows), relations["clip_id"].combine_chunks())
    for name in COLUMNS:
        rows = rows.append_column(name, relations[name].combine_chunks().take(relation_indices))
    return rows
