"""Compute how other thresholds change the number of samples and the duration of the kept footage.

Counting videos does not show this, because a video's own ledger row describes only its first sample. Durations come
from the videos' stretches.

A kept stretch has the id of its ``sample``, which is the ``clip_id`` of that sample's ledger row. The column
``seconds`` divides the time among overlapping stretches, so that it adds up to the duration of the footage. The ledger
alone can show only losses: a row that newly passes the rules has no sample until it is curated again.
"""

from collections.abc import Iterator
from dataclasses import asdict, dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit.what_if import WhatIf, find_looser_rules
from faceloom.curation.accounting.sources import SourceSurvey
from faceloom.curation.accounting.spans import apportion_seconds
from faceloom.curation.accounting.stretch_reader import iter_rows_and_stretches
from faceloom.curation.accounting.table import COLUMNS, source_numbers
from faceloom.curation.accounting.words import describe_sample_change
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.expressions import evaluate
from faceloom.curation.rules.redecide import KEPT, StatisticColumns
from faceloom.curation.rules.table import list_rules
from faceloom.host.messages.numbers import format_footage
from faceloom.shards.contents.ledger_table import ROW_COLUMN, LedgerTable


@dataclass(frozen=True)
class KeptTimeChange:
    """The number of samples and the seconds of kept footage, under the recorded settings and under the new ones.

    Attributes:
        seconds_of_looser_rules: The footage that was rejected by rules that are now looser or off. A new run may keep
            some of it.
    """

    samples_before: int
    samples_now: int
    seconds_before: float
    seconds_now: float
    seconds_of_looser_rules: float

    def as_json(self) -> dict[str, float]:
        """Return all fields by name, rounded to six decimals."""
        return {name: round(value, 6) for name, value in asdict(self).items()}

    def format_lines(self) -> Iterator[str]:
        """Yield the lines that describe the change to the user."""
        samples = (self.samples_before, self.samples_now)
        seconds = (self.seconds_before, self.seconds_now)
        yield describe_sample_change(samples, seconds, self.seconds_before)
        if rejected_s := self.seconds_of_looser_rules:
            yield (
                f"the filters that are now looser had rejected {format_footage(rejected_s)}; "
                "a new run may keep some of it"
            )


class KeptTimeAccumulator:
    """Collects what is needed for a :class:`KeptTimeChange` while a ledger is evaluated under new settings.

    Call :meth:`add` for every batch of the ledger, and then :meth:`compute_change`.

    Args:
        old_config: The configuration with which the dataset was curated.
        config: The new configuration.
    """

    def __init__(self, old_config: CurationConfig, config: CurationConfig) -> None:
        self._old_config = old_config
        self._config = config
        self._sources = SourceSurvey()

        # The threshold of a rule that is off evaluates to NaN. Without statistics, so does one that depends on a
        # statistic.
        self._looser_rules = {
            rule.name for rule in list_rules(config) if np.isnan(evaluate(rule.threshold, {}, config))
        }
        """The names of the rules that are off under the new configuration, or more lenient towards any row so far."""

    def add(self, batch: pa.Table) -> None:
        """Record the source videos of the next batch of ledger rows, and the rules that are now more lenient towards it."""
        self._sources.add(batch)
        self._looser_rules |= {
            rule.name
            for rule in find_looser_rules(StatisticColumns(batch, self._old_config), self._old_config, self._config)
        }

    def compute_change(self, clip_table: LedgerTable, result: WhatIf) -> KeptTimeChange:
        """Read the stretches of all videos, and return the change in samples and kept footage.

        Args:
            result: The old and new decisions for all rows of ``clip_table``.
        """
        was_kept = result.before.outcome == KEPT
        is_kept = result.now.outcome == KEPT
        is_dropped = was_kept & ~is_kept
        looser_rules = pa.array(self._looser_rules, pa.string())

        before_s = now_s = looser_rules_s = 0.0
        for rows, stretches in iter_rows_and_stretches(
            clip_table.root, self._sources.finish(), clip_table.iter_batches(COLUMNS)
        ):
            # `ROW_COLUMN` is the position of each row in the whole ledger, and so in the arrays of `result`.
            dropped_ids = rows["clip_id"].filter(is_dropped[rows[ROW_COLUMN].to_numpy()]).combine_chunks()
            kept_stretches = stretches.filter(pc.equal(stretches["outcome"], "kept"))
            remaining_stretches = kept_stretches.filter(pc.invert(pc.is_in(kept_stretches["sample"], dropped_ids)))
            before_s += kept_stretches["seconds"].to_numpy().sum()
            looser_rules_s += stretches["seconds"].filter(pc.is_in(stretches["rule"], looser_rules)).to_numpy().sum()
            # Samples of different people may overlap, and each second of a source counts only once. The last argument
            # gives all of them the same priority.
            now_s += apportion_seconds(
                source_numbers(remaining_stretches),
                remaining_stretches["t0_s"].to_numpy(),
                remaining_stretches["t1_s"].to_numpy(),
                np.ones(len(remaining_stretches), bool),
            ).sum()
        return KeptTimeChange(
            int(was_kept.sum()), int(is_kept.sum()), float(before_s), float(now_s), float(looser_rules_s)
        )
