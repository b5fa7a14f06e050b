"""Find the samples of a dataset whose audio has the voice of somebody other than the person who is shown.

This uses the values of the measure ``speaker``, which may have run during curation or later. They are the seconds for
which another voice is heard alone (``LISTENING_COLUMN``), and together with the person's own (``OVERLAP_COLUMN``).
Curation stores them in the ledger, and a later run in files of its own.
"""

from collections import Counter
from pathlib import Path

import pyarrow.compute as pc

from faceloom.curation.audio.roles import (
    LISTENING_COLUMN,
    MAX_LISTENING_S,
    MAX_OVERLAP_S,
    OVERLAP_COLUMN,
    SPEAKER_MEASURE,
    describe_other_voice,
)
from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.shards.contents.ledger_table import BLOCK_COLUMN, LedgerTable
from faceloom.shards.contents.measure_rows import read_measure_rows
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.measures import find_measure, join_measure_values, read_measure_values


def find_other_voices(dataset: Path, block: int) -> dict[str, str]:
    """Map the id of each sample with another voice in one block to the reason for that finding.

    Raises:
        UserError: If the measure's run is unfinished or out of date.
    """
    rows = read_measure_rows(dataset, block, SPEAKER_MEASURE, [LISTENING_COLUMN, OVERLAP_COLUMN])
    return {row["clip_id"]: reason for row in rows if (reason := describe_other_voice(row))}


def describe_other_voices(dataset: Path) -> str | None:
    """Return a phrase that counts the kept samples with another voice by reason, or None if there are none.

    Raises:
        UserError: If the measure's run is unfinished or out of date.
    """
    reasons: Counter[str] = Counter()
    columns = [LISTENING_COLUMN, OVERLAP_COLUMN]
    measure_record = find_measure(dataset, SPEAKER_MEASURE)
    unusable_reason = None if measure_record is None else measure_record.explain_unusable(DatasetRecord.load(dataset))

    # These are the limits that ``describe_other_voice`` applies. Filtering first avoids converting every row to Python.
    is_suspect = (pc.field(LISTENING_COLUMN) > MAX_LISTENING_S) | (pc.field(OVERLAP_COLUMN) > MAX_OVERLAP_S)
    for batch in LedgerTable(dataset).iter_batches(["outcome", *columns, *(["clip_id"] if measure_record else [])]):
        # If the ledger lacks the values, join those of a later run by ``clip_id``.
        if LISTENING_COLUMN not in batch.column_names:
            if measure_record is None or not set(columns) <= {column.name for column in measure_record.columns}:
                continue
            if unusable_reason:
                raise UserError(unusable_reason)
            batch = join_measure_values(
                batch, read_measure_values(dataset, measure_record, pc.unique(batch[BLOCK_COLUMN]).to_pylist())
            )
        rows = batch.filter(is_suspect & (pc.field("outcome") == "kept")).select(columns)
        reasons.update(filter(None, map(describe_other_voice, rows.to_pylist())))
    breakdown = ", ".join(f"{num_samples:,} × {reason}" for reason, num_samples in reasons.most_common())
    return f"{pluralize(reasons.total(), 'sample', grouped=True)} with another voice ({breakdown})" if reasons else None
