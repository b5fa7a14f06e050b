"""What other thresholds do to the samples and the kept time. A clip's own outcome is only that of its first sample."""

from collections.abc import Iterator
from dataclasses import asdict, dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation._time.reading import stretch_batches
from faceloom.curation._time.spans import shares
from faceloom.curation._time.table import source_numbers
from faceloom.curation._time.words import amount
from faceloom.curation.audit.what_if import WhatIf, _looser_rules
from faceloom.curation.config import recorded_config
from faceloom.curation.rules.expressions import evaluate
from faceloom.curation.rules.redecide import KEPT, StatisticColumns
from faceloom.curation.rules.table import rules_under
from faceloom.shards.dataset import DatasetRecord


@dataclass(frozen=True)
class TimeAfter:
    """Samples and kept footage before and now, and the footage that was rejected by a rule that is now looser."""

    samples_before: int
    samples_now: int
    seconds_before: float
    seconds_now: float
    seconds_of_looser_rules: float

    def as_json(self) -> dict[str, float]:
        """All fields."""
        return {name: round(value, 6) for name, value in asdict(self).items()}

    def lines(self) -> Iterator[str]:
        """The same as text."""
        before, now = (amount(seconds, self.seconds_before) for seconds in (self.seconds_before, self.seconds_now))
        yield f"samples: {self.samples_before} ({before}) before, {self.samples_now} ({now}) after"
        if lost_s := self.seconds_of_looser_rules:
            yield f"rules that are now looser rejected {amount(lost_s, lost_s)}; a new run may keep some of it"


def time_after(dataset: Path, ledger: pa.Table, result: WhatIf) -> TimeAfter | None:
    """The effect of ``result``, which was computed from the ``ledger`` of ``dataset``; None unless every second was tried."""
    was = recorded_config(DatasetRecord.load(dataset).config)
    if not (was.window.tile or was.character.each):
        return None
    config, statistics = result.config or was, StatisticColumns(ledger, was)
    looser = {rule.name for rule in _looser_rules(statistics, was, config)}
    looser |= {
        rule.name for rule in rules_under(config) if np.isnan(evaluate(rule.threshold, statistics, config)).all()
    }
    before, now = result.before.outcome == KEPT, result.now.outcome == KEPT
    dropped = ledger["clip_id"].filter(before & ~now).combine_chunks()
    before_s = now_s = lost_s = 0.0
    for batch in stretch_batches(dataset):
        kept = batch.filter(pc.equal(batch["outcome"], "kept"))
        left = kept.filter(pc.invert(pc.is_in(kept["sample"], dropped)))
        lost = batch.filter(pc.is_in(batch["rule"], pa.array(looser, pa.string())))
        before_s += kept["seconds"].to_numpy().sum()
        lost_s += lost["seconds"].to_numpy().sum()
        spans = left["t0_s"].to_numpy(), left["t1_s"].to_numpy()
        now_s += shares(source_numbers(left), *spans, np.ones(len(left), bool)).sum()
    return TimeAfter(int(before.sum()), int(now.sum()), float(before_s), float(now_s), float(lost_s))
