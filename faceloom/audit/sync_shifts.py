"""Say whose audio was shifted to match the lips, for a build's summary and its audit page."""

from pathlib import Path
from typing import Any

import pyarrow.compute as pc

from faceloom.host.messages.plural import pluralize
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.contents.lookup import name_sources
from faceloom.shards.format.source_identity import NAME_COLUMNS

SHIFT_COLUMN = "audio_moved_ms"
"""The ledger's column with the delay that was added to a sample's audio. It is null if there is none."""
_MAX_NAMED_SOURCES = 3


def format_shift(shift_ms: float) -> str:
    """Return a shift in words, such as ``200 ms earlier``."""
    return f"{abs(shift_ms):.0f} ms {'later' if shift_ms > 0 else 'earlier'}"


def describe_shifts(dataset: Path) -> list[str]:
    """Return a sentence on the samples whose audio was shifted, and one on those whose offset is unknown, if there are any.

    Raises:
        UserError: If the ledger cannot be read.
    """
    largest_shifts: dict[tuple[str, str], dict[str, Any]] = {}
    num_shifted = num_unknown = 0
    ledger = LedgerTable(dataset)
    for batch in ledger.iter_batches(["outcome", *NAME_COLUMNS, SHIFT_COLUMN, "sync_offset_ms", "sync_gain"]):
        samples = batch.filter(pc.field("outcome") == "kept")
        if "sync_gain" in batch.column_names:
            num_unknown += len(samples.filter(pc.field("sync_gain").is_valid() & pc.field("sync_offset_ms").is_null()))
        if SHIFT_COLUMN not in batch.column_names:
            continue
        shifted = samples.filter(pc.field(SHIFT_COLUMN) != 0)
        num_shifted += len(shifted)

        # Keep each source's largest shift, but only for the sources that may be named.
        rows = sorted([*largest_shifts.values(), *shifted.to_pylist()], key=lambda row: -abs(row[SHIFT_COLUMN]))
        largest_shifts = {}
        for row in rows:
            if len(largest_shifts) < _MAX_NAMED_SOURCES:
                largest_shifts.setdefault((row["dataset"], row["source_key"]), row)

    sentences = []
    if rows := [*largest_shifts.values()]:
        names = name_sources(ledger.root, rows)
        examples = ", ".join(
            f"{name} ({format_shift(row[SHIFT_COLUMN])})" for name, row in zip(names, rows, strict=True)
        )
        sentences.append(
            f"the audio of {pluralize(num_shifted, 'sample', grouped=True)} was shifted to match the lips, furthest in "
            f"{examples}; see the column {SHIFT_COLUMN} in the ledger"
        )
    if num_unknown:
        sentences.append(
            f"the audio of {pluralize(num_unknown, 'sample', grouped=True)} with speech was left as it is, because its "
            "sync could not be measured reliably; sync_offset_ms is null there"
        )
    return sentences
