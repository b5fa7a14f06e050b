"""Scores all samples against a phrase or an example, for :meth:`Dataset.search` and the review."""

from collections.abc import Iterable, Sequence
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._opening.packages import explain_missing_package
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.shards._contents.table import SampleTable, Scope
from faceloom.shards._side_tables.measures import MeasureRecord, find_vectors_record, read_vectors
from faceloom.shards._side_tables.vectors import VECTOR_FIELD, score_vectors, unpack_vector
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage.location import is_remote

SCORE_COLUMN = "match"
_SCHEMA = pa.schema([("clip_id", pa.string()), ("part", pa.int32()), (SCORE_COLUMN, pa.float64())])
_HELD_BYTES = 1 << 30
_held: dict[str, list[pa.Table]] = {}
"""The remote vectors that were read last, by the checksum of their record, unless they take more than ``_HELD_BYTES``."""


def get_query_vector(root: Path, phrase: str | None, like: str | None) -> np.ndarray:
    """The vector that stands for a ``phrase``, or for the sample with the id ``like``. Raises :class:`UserError`."""
    if (phrase is None) == (like is None) or not isinstance(like if phrase is None else phrase, str):
        raise UserError("give either a phrase, or like= with the id of one clip")
    record = _load_record(root)
    if phrase is not None:
        with explain_missing_package("searching by words", "faceloom"):
            from faceloom.managing.adding._search.embedding import embed_phrase

            return embed_phrase(record, phrase)
    for rows in _read(root, record):
        if (row := pc.index(rows["clip_id"], like).as_py()) >= 0:
            if (packed := rows[VECTOR_FIELD.name][row].as_py()) is None:
                raise UserError(f"the sample {like} has no vector; its column {record.failure_column} says why")
            return unpack_vector(packed)
    raise UserError(f"{root} has no sample {like!r}")


def score_samples(root: Path, direction: np.ndarray) -> pa.Table:
    """``clip_id``, ``part`` and :data:`SCORE_COLUMN` of each stored sample that has a vector. Raises :class:`UserError`."""
    scored = (
        pa.table([rows["clip_id"], rows["part"], score_vectors(rows[VECTOR_FIELD.name], direction)], _SCHEMA)
        for rows in _read(root, _load_record(root))
    )
    return pa.concat_tables([_SCHEMA.empty_table(), *scored]).combine_chunks().drop_null()


def read_best_matches(
    table: SampleTable, scores: pa.Table, columns: Sequence[str], scope: Scope, limit: int | None
) -> pa.Table:
    """The ``columns`` and the score of the best samples in ``scope``. Only their blocks are read."""
    scores = scores.filter(pc.invert(pc.is_in(scores["clip_id"], table.read_left_out(scope)["clip_id"])))
    if limit is not None and limit < len(scores):
        scores = scores.filter(pc.field(SCORE_COLUMN) >= np.partition(scores[SCORE_COLUMN].to_numpy(), -limit)[-limit])
    best = scores.take(np.argsort(-np.asarray(scores[SCORE_COLUMN]), kind="stable")[:limit])
    columns = [name for name in dict.fromkeys(columns) if name != SCORE_COLUMN]
    rows = table.read(["clip_id", *columns], scope, sorted(best["part"].unique().to_pylist()))
    at = pc.index_in(best["clip_id"], rows["clip_id"])
    return rows.take(at).select(columns).append_column(SCORE_COLUMN, best[SCORE_COLUMN]).filter(at.is_valid())


def _load_record(root: Path) -> MeasureRecord:
    if (record := find_vectors_record(root)) is None:
        raise UserError(f"this dataset cannot be searched yet; run: faceloom add {quote_path(root)} search")
    if why := record.explain_unusable(DatasetRecord.load(root)):
        raise UserError(why)
    return record


def _read(root: Path, record: MeasureRecord) -> Iterable[pa.Table]:
    if (tables := _held.get(checksum := record.checksum)) is not None:
        yield from tables
        return
    _held.clear()
    tables = []
    nbytes = 0
    for rows in read_vectors(root, record):
        nbytes += rows.nbytes
        tables = [*tables, rows] if is_remote(root) and nbytes <= _HELD_BYTES else []
        yield rows
    if tables:
        _held[checksum] = tables
