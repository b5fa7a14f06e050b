"""Which clips of a dataset have another voice than that of their person."""

from collections import Counter
from pathlib import Path

import pyarrow.compute as pc

from faceloom.curation._audio.roles import (
    LISTENING_COLUMN,
    MAX_LISTENING_S,
    MAX_OVERLAP_S,
    OVERLAP_COLUMN,
    SPEAKER_MEASURE,
    describe_other_voice,
)
from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.managing._measured import read_measure_rows
from faceloom.shards._contents.clips import PART_COLUMN, ClipTable
from faceloom.shards._side_tables.measures import find_measure, join_measure_values, read_measure_values
from faceloom.shards.dataset import DatasetRecord


def find_other_voices(dataset: Path, part: int) -> dict[str, str]:
    """The clips of ``part`` in which the measure ``speaker`` has found another voice, each with the reason.

    Raises :class:`UserError` if the measuring is unfinished.
    """
    rows = read_measure_rows(dataset, part, SPEAKER_MEASURE, [LISTENING_COLUMN, OVERLAP_COLUMN])
    return {row["clip_id"]: reason for row in rows if (reason := describe_other_voice(row))}


def describe_other_voices(dataset: Path) -> str | None:
    """Their number and the reasons, in words; None if there are none. Raises like :func:`find_other_voices`."""
    reasons: Counter[str] = Counter()
    columns = [LISTENING_COLUMN, OVERLAP_COLUMN]
    later = find_measure(dataset, SPEAKER_MEASURE)
    shortfall = None if later is None else later.explain_unusable(DatasetRecord.load(dataset))
    suspect = (pc.field(LISTENING_COLUMN) > MAX_LISTENING_S) | (pc.field(OVERLAP_COLUMN) > MAX_OVERLAP_S)
    for batch in ClipTable(dataset).iter_batches(["outcome", *columns, *(["clip_id"] if later else [])]):
        if LISTENING_COLUMN not in batch.column_names:
            if later is None or not set(columns) <= {column.name for column in later.columns}:
                continue
            if shortfall:
                raise UserError(shortfall)
            batch = join_measure_values(
                batch, read_measure_values(dataset, later, pc.unique(batch[PART_COLUMN]).to_pylist())
            )
        rows = batch.filter(suspect & (pc.field("outcome") == "kept")).select(columns)
        reasons.update(filter(None, map(describe_other_voice, rows.to_pylist())))
    each = ", ".join(f"{samples:,} × {reason}" for reason, samples in reasons.most_common())
    return f"{pluralize(reasons.total(), 'sample', grouped=True)} with another voice ({each})" if reasons else None
