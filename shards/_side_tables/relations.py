"""``relations.parquet``: what :func:`faceloom.managing.relations.relate` has found. Reading it needs no SciPy."""

from collections.abc import Iterator
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.shards._format.inventory import open_dataset_file
from faceloom.shards._format.tracks import get_track_ids
from faceloom.shards._side_tables.worse_copies import COPIES_REPAIR_COMMAND

RELATIONS_NAME = "relations.parquet"
SCHEMA = pa.schema(
    [
        pa.field("clip_id", pa.string(), nullable=False),
        pa.field("copy_of", pa.string()),
        pa.field("person_group", pa.string(), nullable=False),
    ]
)
COLUMNS = ("copy_of", "person_group")


def read_relations_table(root: Path) -> pa.Table | None:
    """None if nobody has looked for copies. Raises :class:`UserError` if the table is lost or damaged."""
    try:
        source = open_dataset_file(root, RELATIONS_NAME, COPIES_REPAIR_COMMAND)
        return None if source is None else pq.read_table(source, page_checksum_verification=True)
    except (pa.ArrowException, OSError) as error:
        raise _damaged(root, error) from None


def iter_relation_batches(root: Path, columns: list[str]) -> Iterator[pa.Table]:
    """These ``columns`` of :func:`read_relations_table`, some rows at a time."""
    try:
        if (source := open_dataset_file(root, RELATIONS_NAME, COPIES_REPAIR_COMMAND)) is None:
            return
        with pq.ParquetFile(source, pre_buffer=False) as file:
            for batch in file.iter_batches(columns=columns, use_threads=False):
                yield pa.Table.from_batches([batch])
    except (pa.ArrowException, OSError) as error:
        raise _damaged(root, error) from None


def _damaged(root: Path, error: Exception) -> UserError:
    return UserError(f"{root / RELATIONS_NAME} cannot be read ({error}); run: faceloom {COPIES_REPAIR_COMMAND} {root}")


def related(rows: pa.Table, relations: pa.Table) -> pa.Table:
    """Rows of a ledger with the columns ``copy_of`` and ``person_group``. A window has those of its track or clip."""
    at = pc.index_in(get_track_ids(rows), relations["clip_id"].combine_chunks())
    for name in COLUMNS:
        rows = rows.append_column(name, relations[name].combine_chunks().take(at))
    return rows
