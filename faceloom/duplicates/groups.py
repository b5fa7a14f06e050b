"""Read a dataset's groups of copies and of people, and list the tracks that are grouped.

:func:`faceloom.managing.relations.relate` finds the groups, and stores them in ``relations.parquet``.
"""

from collections.abc import Callable, Mapping

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.places import iter_ledger_fragments
from faceloom.shards.decisions.replaced import read_replaced
from faceloom.shards.format.source_identity import strip_audio_checksums
from faceloom.shards.side_tables.relations import read_relations_table
from faceloom.shards.side_tables.stored_checksums import read_stored_checksums
from faceloom.storage.location import AnyPath, location

MIN_SIMILARITY = 0.4
"""The minimum cosine similarity of two tracks' face embeddings at which they may show the same person."""

_LEDGER_COLUMN_TYPES: Mapping[str, pa.DataType] = {
    "clip_id": pa.string(),
    "of_clip": pa.string(),
    "track": pa.string(),
    "outcome": pa.string(),
    "dataset": pa.string(),
    "source_key": pa.string(),
    "file_checksum": pa.string(),
    "person_id": pa.string(),
    "may_show": pa.string(),
    "face_height_px": pa.float64(),
    "sharpness": pa.float64(),
    "source_fps": pa.float64(),
}
"""The ledger columns that :func:`read_kept_tracks` reads, with their types."""


def read_relations(root: AnyPath, record: DatasetRecord) -> pa.Table:
    """Return the relations of the dataset ``root``, with one row for each track.

    Raises:
        UserError: If nobody has searched for copies since the dataset was made or last changed.
    """
    root = location(root)
    table = find_relations(root)
    remedy = f"run: faceloom copies {quote_path(root)}"
    if table is None:
        raise UserError(f"{root} has not been searched for duplicates and matching people yet; {remedy}")

    # ``base`` is the checksum that the dataset had during the search. It changes when videos are added, removed or
    # relabelled.
    if (table.schema.metadata or {}).get(b"base", b"").decode() != record.checksum:
        raise UserError(f"{root} has changed since it was searched for duplicates; {remedy}")
    return table


def find_relations(root: AnyPath) -> pa.Table | None:
    """Return the stored relations of the dataset ``root``, or None if nobody has searched for copies.

    The table may be out of date: tracks that were added after the search have no rows.
    """
    return read_relations_table(location(root))


def get_entry_ids(rows: pa.Table) -> pa.Array:
    """Return, for each ledger row, the id of the manifest entry that it comes from."""
    if "of_clip" not in rows.column_names:
        return rows["clip_id"].combine_chunks()
    return pc.coalesce(rows["of_clip"], rows["clip_id"]).combine_chunks()


def read_kept_tracks(root: AnyPath, *, select: Callable[[pa.Table], pa.Table] | None = None) -> pa.Table:
    """Return one row for each track of a dataset, sorted by the track's id, which is in the column ``clip_id``.

    If the ledger lacks the column ``track``, all samples of a manifest entry count as one track.

    Args:
        select: Filters each fragment (file) of the ledger. By default, rows that newer ones have replaced are dropped.

    Returns:
        A table with ``clip_id``, ``source``, ``person``, ``may_show``, the number of ``samples``, and the maxima
        ``face_px``, ``sharpness`` and ``fps``. ``person`` is the ledger's ``person_id``, or else its ``may_show``.
        Sources and people are prefixed with the corpus that they come from, because they are unique only within it.
        The columns ``dataset``, ``source_key`` and ``file_checksum`` identify the source across datasets.

    Raises:
        UserError: If a fragment of the ledger cannot be read.
    """
    import duckdb  # slow to import

    root = location(root)
    tables = []
    select = select or read_replaced(root).drop_replaced
    blocks_without_checksums = []
    for block, fragment in iter_ledger_fragments(root, list(_LEDGER_COLUMN_TYPES)):
        table = select(fragment)
        if "file_checksum" not in table.column_names:
            blocks_without_checksums.append(block)
        for name in _LEDGER_COLUMN_TYPES.keys() - set(table.column_names):
            table = table.append_column(name, pa.nulls(len(table), _LEDGER_COLUMN_TYPES[name]))
        tables.append(table.select(list(_LEDGER_COLUMN_TYPES)).cast(pa.schema(_LEDGER_COLUMN_TYPES.items())))
    ledger = pa.concat_tables(tables) if tables else pa.schema(_LEDGER_COLUMN_TYPES.items()).empty_table()

    # A ledger may lack the checksums, which the analysis has too.
    checksums = ledger["file_checksum"]
    if blocks_without_checksums:
        stored_rows = read_stored_checksums(root, blocks_without_checksums)
        stored_checksums = stored_rows["source"].take(pc.index_in(get_entry_ids(ledger), stored_rows["clip_id"]))
        checksums = pc.coalesce(checksums, stored_checksums)
    ledger = with_columns(ledger, file_checksum=strip_audio_checksums(checksums))

    with duckdb.connect() as connection:
        connection.register("ledger", ledger)
        return connection.sql(
            "SELECT coalesce(track, of_clip, clip_id) AS clip_id, any_value(dataset || '/' || source_key) AS source, "
            "any_value(dataset || '/' || coalesce(nullif(person_id, ''), may_show)) AS person, count(*) AS samples, "
            "max(face_height_px) AS face_px, max(sharpness) AS sharpness, "
            "any_value(dataset || '/' || may_show) AS may_show, max(source_fps) AS fps, "
            "any_value(dataset) AS dataset, any_value(source_key) AS source_key, "
            "any_value(file_checksum) AS file_checksum "
            "FROM ledger WHERE outcome = 'kept' GROUP BY 1 ORDER BY 1"
        ).to_arrow_table()


def codes_of(column: pa.ChunkedArray) -> npt.NDArray[np.int64]:
    """Return an integer code for each value. Equal values get the same code, and each null gets a negative code of its
    own.
    """
    codes = pc.dictionary_encode(column).combine_chunks().indices
    return np.asarray(pc.coalesce(codes.cast(pa.int64()), pa.array(-1 - np.arange(len(codes)))).to_numpy())
