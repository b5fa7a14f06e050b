"""Say whose audio was shifted to match the lips, for a build's summary and its audit page."""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.host.messages.plural import pluralize
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.contents.lookup import name_sources
from faceloom.shards.format.source_identity import NAME_COLUMNS

SHIFT_COLUMN = "audio_moved_ms"
"""The ledger's column with the delay that was added to a sample's audio. It is null if there is none."""
_COLUMNS = ("outcome", *NAME_COLUMNS, SHIFT_COLUMN, "sync_offset_ms", "sync_gain")
_MAX_NAMED_SOURCES = 3


def format_shift(shift_ms: float) -> str:
    """Return a shift in words, such as ``200 ms earlier``."""
    return f"{abs(shift_ms):.0f} ms {'later' if shift_ms > 0 else 'earlier'}"


class ShiftTally:
    """Counts the samples whose audio was shifted, and those whose offset is unknown, in batches of ledger rows."""

    def __init__(self) -> None:
        self._num_shifted = 0
        self._num_unknown = 0
        self.largest: list[dict[str, Any]] = []
        """The row with the largest shift of each source that is to be named."""

    def add(self, batch: pa.Table) -> None:
        """Count the samples of a batch. It may lack the columns on the sync."""
        rows = batch.select([name for name in _COLUMNS if name in batch.column_names])
        samples = rows.filter(pc.field("outcome") == "kept")
        if {"sync_gain", "sync_offset_ms"} <= {*samples.column_names}:
            is_unknown = pc.field("sync_gain").is_valid() & pc.field("sync_offset_ms").is_null()
            self._num_unknown += len(samples.filter(is_unknown))
        if SHIFT_COLUMN not in samples.column_names:
            return
        shifted = samples.filter(pc.field(SHIFT_COLUMN) != 0)
        self._num_shifted += len(shifted)
        largest_by_source: dict[tuple[str, str], dict[str, Any]] = {}
        for row in sorted([*self.largest, *shifted.to_pylist()], key=lambda row: -abs(row[SHIFT_COLUMN])):
            largest_by_source.setdefault((row["dataset"], row["source_key"]), row)
        self.largest = [*largest_by_source.values()][:_MAX_NAMED_SOURCES]

    def describe(self, names: Iterable[str]) -> list[str]:
        """Return a sentence for each count above 0, given the names of the sources in :attr:`largest`."""
        sentences = []
        if self._num_shifted:
            shifts = (format_shift(row[SHIFT_COLUMN]) for row in self.largest)
            examples = ", ".join(f"{name} ({shift})" for name, shift in zip(names, shifts, strict=True))
            sentences.append(
                f"the audio of {pluralize(self._num_shifted, 'sample', grouped=True)} was shifted to match the lips, "
                f"furthest in {examples}; see the column {SHIFT_COLUMN} in the ledger"
            )
        if self._num_unknown:
            sentences.append(
                f"the audio of {pluralize(self._num_unknown, 'sample', grouped=True)} with speech was left as it is, "
                "because its sync could not be measured reliably; sync_offset_ms is null there"
            )
        return sentences


def describe_shifts(dataset: Path) -> list[str]:
    """Return the sentences of :class:`ShiftTally` for a dataset, or raise ``UserError`` if its ledger cannot be read."""
    tally = ShiftTally()
    ledger = LedgerTable(dataset)
    for batch in ledger.iter_batches(_COLUMNS):
        tally.add(batch)
    return tally.describe(name_sources(ledger.root, tally.largest) if tally.largest else ())
