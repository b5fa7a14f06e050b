"""What other thresholds do to the samples and the kept time. A clip's own outcome is only that of its first sample."""

from collections.abc import Iterator
from dataclasses import asdict, dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit.what_if import WhatIf, _find_looser_rules
from faceloom.curation._time.reading import iter_rows_and_stretches
from faceloom.curation._time.sources import SourceSurvey
from faceloom.curation._time.spans import apportion_seconds
from faceloom.curation._time.table import COLUMNS, source_numbers
from faceloom.curation._time.words import describe_sample_change, format_footage_duration
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.expressions import evaluate
from faceloom.curation.rules.redecide import KEPT, StatisticColumns
from faceloom.curation.rules.table import rules_under
from faceloom.shards._contents.clips import ROW_COLUMN, ClipTable


@dataclass(frozen=True)
class KeptTimeChange:
    """Samples and kept footage before and now, and the footage that was rejected by a rule that is now looser."""

    samples_before: int
    samples_now: int
    seconds_before: float
    seconds_now: float
    seconds_of_looser_rules: float

    def as_json(self) -> dict[str, float]:
        """All fields."""
        return {name: round(value, 6) for name, value in asdict(self).items()}

    def format_lines(self) -> Iterator[str]:
        """The same as text."""
        samples = (self.samples_before, self.samples_now)
        seconds = (self.seconds_before, self.seconds_now)
        yield describe_sample_change(samples, seconds, self.seconds_before)
        if lost_s := self.seconds_of_looser_rules:
            yield f"rules that are now looser rejected {format_footage_duration(lost_s, lost_s)}; a new run may keep some of it"


class KeptTimeAccumulator:
    """Notes what the time needs while a ledger, which was decided under ``was``, is decided again under ``config``."""

    def __init__(self, was: CurationConfig, config: CurationConfig) -> None:
        self._was = was
        self._config = config
        self._sources = SourceSurvey()
        self._looser = {rule.name for rule in rules_under(config) if np.isnan(evaluate(rule.threshold, {}, config))}

    def add(self, batch: pa.Table) -> None:
        """Note the next batch."""
        self._sources.add(batch)
        self._looser |= {
            rule.name for rule in _find_looser_rules(StatisticColumns(batch, self._was), self._was, self._config)
        }

    def compute_change(self, clip_table: ClipTable, result: WhatIf) -> KeptTimeChange:
        """The effect of ``result``, which covers all of ``clip_table``. Reads their stretches."""
        before = result.before.outcome == KEPT
        now = result.now.outcome == KEPT
        is_dropped = before & ~now
        looser = pa.array(self._looser, pa.string())
        before_s = now_s = lost_s = 0.0
        for rows, stretches in iter_rows_and_stretches(
            clip_table.root, self._sources.finish(), clip_table.iter_batches(COLUMNS)
        ):
            dropped = rows["clip_id"].filter(is_dropped[rows[ROW_COLUMN].to_numpy()]).combine_chunks()
            kept = stretches.filter(pc.equal(stretches["outcome"], "kept"))
            left = kept.filter(pc.invert(pc.is_in(kept["sample"], dropped)))
            before_s += kept["seconds"].to_numpy().sum()
            lost_s += stretches["seconds"].filter(pc.is_in(stretches["rule"], looser)).to_numpy().sum()
            spans = left["t0_s"].to_numpy(), left["t1_s"].to_numpy()
            now_s += apportion_seconds(source_numbers(left), *spans, np.ones(len(left), bool)).sum()
        return KeptTimeChange(int(before.sum()), int(now.sum()), float(before_s), float(now_s), float(lost_s))
