"""Score a dataset's samples against a phrase or an example sample, for :meth:`Dataset.search` and the review page.

``faceloom add DATASET search`` stores one embedding vector per sample, as the result of a *measure* (a plug-in that
scores samples). A sample's score is the dot product of its vector with a query vector. The measure's *record* is the
file that describes the stored vectors. They are unusable if it is unfinished, or if the dataset has since grown or been
curated again.
"""

from collections.abc import Iterable, Sequence
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom import add_ons
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.reading.packages import explain_missing_package
from faceloom.shards.contents.table import SampleTable, Scope
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.measures import MeasureRecord, find_vectors_record, read_vectors
from faceloom.shards.side_tables.vectors import VECTOR_FIELD, score_vectors, unpack_vector
from faceloom.storage.urls import is_remote

SCORE_COLUMN = "match"
"""The name of the column that holds the score."""
_SCORES_SCHEMA = pa.schema([("clip_id", pa.string()), ("part", pa.int32()), (SCORE_COLUMN, pa.float64())])
_MAX_CACHED_BYTES = 1 << 30
_cached_vectors: dict[str, list[pa.Table]] = {}
"""The last vectors read from a remote dataset, by their record's checksum, if they fit into :data:`_MAX_CACHED_BYTES`."""


def get_query_vector(root: Path, phrase: str | None, like: str | None) -> np.ndarray:
    """Return the vector to search for: the embedding of ``phrase``, or the stored vector of the sample ``like``.

    Raises:
        UserError: If not exactly one of the two is passed, the dataset cannot be searched, or the example has no vector.
    """
    if (phrase is None) == (like is None) or not isinstance(like if phrase is None else phrase, str):
        raise UserError("pass either a phrase, or like= with the id of one sample")
    record = _load_record(root)
    if phrase is not None:
        with explain_missing_package("searching by text", "faceloom"):
            return add_ons.embed_phrase(record, phrase)
    for rows in _iter_vector_tables(root, record):
        if (row := pc.index(rows["clip_id"], like).as_py()) >= 0:
            if (packed := rows[VECTOR_FIELD.name][row].as_py()) is None:
                raise UserError(
                    f"the sample {like} has no search embedding; its column {record.failure_column} says why"
                )
            return unpack_vector(packed)
    raise UserError(f"{root} has no sample {like!r}")


def score_samples(root: Path, direction: np.ndarray) -> pa.Table:
    """Compute the dot product of the query vector ``direction`` with the vector of each stored sample that has one.

    Returns:
        A table with the columns ``clip_id``, ``part`` (the block) and :data:`SCORE_COLUMN`.

    Raises:
        UserError: If the dataset cannot be searched.
    """
    score_tables = (
        pa.table([rows["clip_id"], rows["part"], score_vectors(rows[VECTOR_FIELD.name], direction)], _SCORES_SCHEMA)
        for rows in _iter_vector_tables(root, _load_record(root))
    )
    return pa.concat_tables([_SCORES_SCHEMA.empty_table(), *score_tables]).combine_chunks().drop_null()


def read_best_matches(
    table: SampleTable, scores: pa.Table, columns: Sequence[str], scope: Scope, limit: int | None
) -> pa.Table:
    """Return the requested columns and the score of the best samples in ``scope``, best first.

    Only the blocks that contain these samples are read.

    Args:
        scores: The result of :func:`score_samples`.
        limit: The maximum number of rows, or None for no limit.
    """
    # Drop the samples that are outside the scope.
    scores = scores.filter(pc.invert(pc.is_in(scores["clip_id"], table.read_left_out(scope)["clip_id"])))

    # Keep only the scores that reach the `limit`-th best, so that few have to be sorted.
    if limit is not None and limit < len(scores):
        scores = scores.filter(pc.field(SCORE_COLUMN) >= np.partition(scores[SCORE_COLUMN].to_numpy(), -limit)[-limit])
    best_scores = scores.take(np.argsort(-np.asarray(scores[SCORE_COLUMN]), kind="stable")[:limit])
    columns = [name for name in dict.fromkeys(columns) if name != SCORE_COLUMN]
    rows = table.read(["clip_id", *columns], scope, sorted(best_scores["part"].unique().to_pylist()))

    # Put the rows into the order of the scores. A sample that has a vector but no row in the table is omitted.
    row_indices = pc.index_in(best_scores["clip_id"], rows["clip_id"])
    return (
        rows.take(row_indices)
        .select(columns)
        .append_column(SCORE_COLUMN, best_scores[SCORE_COLUMN])
        .filter(row_indices.is_valid())
    )


def _load_record(root: Path) -> MeasureRecord:
    """Load the record of the dataset's search vectors. Raises :class:`UserError` if they are missing or unusable."""
    if (record := find_vectors_record(root)) is None:
        raise UserError(f"this dataset cannot be searched yet; run: faceloom add {quote_path(root)} search")
    if reason := record.explain_unusable(DatasetRecord.load(root)):
        raise UserError(reason)
    return record


def _iter_vector_tables(root: Path, record: MeasureRecord) -> Iterable[pa.Table]:
    """Yield the stored vectors in batches, and keep those of a remote dataset in memory if they are small enough."""
    if (tables := _cached_vectors.get(checksum := record.checksum)) is not None:
        yield from tables
        return
    _cached_vectors.clear()
    tables = []
    nbytes = 0
    for rows in read_vectors(root, record):
        nbytes += rows.nbytes
        tables = [*tables, rows] if is_remote(root) and nbytes <= _MAX_CACHED_BYTES else []
        yield rows
    if tables:
        _cached_vectors[checksum] = tables
