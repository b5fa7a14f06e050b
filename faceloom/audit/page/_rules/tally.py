"""Counts the seconds of a build over the value of each rule, and finds the stretches nearest to its limit.

A lost stretch has the value that rejected it. A kept one has the statistics of its sample.
"""

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.nulls import null_where
from faceloom.audit.page.histograms import Histogram, _HistogramBuilder
from faceloom.curation._pipeline import judged
from faceloom.curation._time.account import count_full_seconds
from faceloom.curation._time.spans import Flags, Floats, Ints
from faceloom.curation._time.table import conform_ledger_columns, source_numbers
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules._telling import RuleDisplay
from faceloom.curation.rules.expressions import Setting, evaluate, setting, settings_in, statistic, statistics_in
from faceloom.curation.rules.redecide import statistic_columns
from faceloom.curation.rules.table import Rule, rules_under
from faceloom.shards._contents.clips import PART_COLUMN, ROW_COLUMN
from faceloom.shards._format.ledger_columns import to_display_rules
from faceloom.shards._format.photos import drop_photo_stretches

LIPS = Rule(
    "motion.lips",
    "window",
    statistic("lip_gap_range_cm"),
    setting("motion.min_lip_gap_range_cm"),
    told=RuleDisplay(says="the lips move by {}", unit="cm"),
)
"""A part of the rule ``motion``, in whose value a moving head hides a still mouth."""
_PICTURES = 2
_SOURCE = ["dataset", "source_key"]
_BRIEF_S, _FAR = 0.3, 1e6
"""A frame of so brief a stretch may show its neighbour. It counts as so much farther from the limit."""
_WIDEST = 6
"""A chart ends at this multiple of a minimum, or all that was lost would share one bar."""


class NearLimitStretch(NamedTuple):
    """A ``stretch`` with its value, and the ``row`` of its sample or clip. ``rank`` is its distance and that row's number."""

    rank: tuple[float, int]
    stretch: dict[str, Any]
    row: dict[str, Any]


@dataclass
class OutcomeTally:
    """What a rule kept, or lost. ``sums[2, bins + 1]`` has seconds, once and in full; the last bin has no value."""

    sums: Floats
    nearest: list[NearLimitStretch] = field(default_factory=list)


class RuleTimeTally:
    """The ``kept`` and ``lost`` time of one rule. Without ``bins``, it has no values."""

    def __init__(self, limit: float = np.nan, bins: Histogram | None = None, *, at_most: bool = False) -> None:
        self.limit = limit
        self.bins = bins
        self.at_most = at_most
        self.kept, self.lost = (OutcomeTally(np.zeros((2, len(bins.kept) + 1 if bins else 1))) for _ in range(2))
        self.low = np.inf
        self.high = -np.inf
        self.longest_s = 0.0
        """Of the lost stretches."""

    def count(self, side: OutcomeTally, batch: "_Batch", at: Ints, values: Floats) -> None:
        """Add the stretches ``at[N]`` of the ``batch``, which have these ``values[N]``."""
        size = side.sums.shape[1]
        known = ~np.isnan(values)
        places = np.full(len(at), size - 1)
        if self.bins and known.any():
            steps = (values[known] - self.bins.low) / self.bins.step
            # A value that equals the limit passes, so it belongs to the bar on that side.
            places[known] = np.clip(np.ceil(steps - 1e-9) - 1 if self.at_most else steps + 1e-9, 0, size - 2)
            self.low, self.high = min(self.low, np.nanmin(values)), max(self.high, np.nanmax(values))
            away = np.abs(values - self.limit) + _FAR * (batch.lengths_s[at] < _BRIEF_S)
            batch.find_nearest(side.nearest, at, values, away)
        elif not self.bins and side is self.lost:
            batch.find_nearest(side.nearest, at, values, -batch.lengths_s[at])
        if side is self.lost:
            self.longest_s = np.fmax.reduce(batch.lengths_s[at], initial=self.longest_s)
        side.sums += [np.bincount(places, each[at], size) for each in batch.seconds]


class _Batch:
    """The ``stretches`` of some ``rows`` of the ledger. ``row_of`` has the position of each one's sample or clip."""

    def __init__(self, rows: pa.Table, stretches: pa.Table, withheld: Flags, dropped: pa.Array) -> None:
        self._stretches = stretches
        wanted = {*judged.COLUMNS, "clip_id", "dataset", "source_key", PART_COLUMN}
        self._rows = rows.select([name for name in rows.column_names if name in wanted])
        ids = pc.coalesce(stretches["sample"], stretches["clip_id"])
        self.row_of = pc.index_in(ids, rows["clip_id"]).fill_null(-1).to_numpy()
        self.is_kept = pc.equal(stretches["outcome"], "kept").to_numpy()
        self.seconds = [each.to_numpy() for each in (stretches["seconds"], count_full_seconds(stretches))]
        self.lengths_s = pc.subtract(stretches["t1_s"], stretches["t0_s"]).to_numpy()
        self._numbers = rows[ROW_COLUMN].to_numpy()[self.row_of]
        self._hidden = (self.row_of < 0) | (withheld[self.row_of] & ~self.is_kept)
        self._hidden |= pc.is_in(stretches["sample"], dropped).to_numpy()

    def find_nearest(self, nearest: list[NearLimitStretch], at: Ints, values: Floats, away: Floats) -> None:
        """Update ``nearest`` with the stretches ``at[N]``: the nearest, and the next of another source if there is one.

        Rows decide a tie, so that the batches do not.
        """
        numbers = self._numbers[at]
        worst, last = nearest[-1].rank if len({*map(_get_source, nearest)}) == _PICTURES else (np.inf, 0)
        better = np.flatnonzero(~self._hidden[at] & ((away < worst) | ((away == worst) & (numbers < last))))
        if not len(better):
            return
        better = better[np.lexsort((numbers[better], away[better]))]
        others = better[source_numbers(self._rows.select(_SOURCE).take(self.row_of[at[better]])) > 0]
        for n in dict.fromkeys([*better[:_PICTURES], *others[:1]]):
            (stretch,) = self._stretches.slice(at[n], 1).to_pylist()
            (row,) = self._rows.slice(self.row_of[at[n]], 1).to_pylist()
            stretch["value"] = float(values[n]) if np.isfinite(values[n]) else None
            nearest.append(NearLimitStretch((away[n], numbers[n]), stretch, row))
        nearest.sort(key=lambda each: each.rank)
        nearest[1:] = sorted(nearest[1:], key=lambda each: _get_source(each) == _get_source(nearest[0]))[:1]


class RuleTallyBuilder:
    """Makes the ``tallies`` by rule. All batches go to :meth:`survey`, and after :meth:`choose` to :meth:`count`.

    They need the ``columns``. No sample that was ``dropped`` is pictured.
    """

    def __init__(self, config: CurationConfig, dropped: Collection[str]) -> None:
        self._config = config
        self._dropped = pa.array(list(dropped), pa.string())
        self._rules = {rule.name: rule for rule in (*rules_under(config), LIPS) if _has_value(rule)}
        self._limits = {name: float(evaluate(rule.threshold, {}, config)) for name, rule in self._rules.items()}
        self._ranges = {name: _HistogramBuilder((), countable=False) for name in self._rules}
        self.columns = sorted({name for rule in self._rules.values() for name in statistics_in(rule.value)})
        self.tallies: dict[str, RuleTimeTally] = {}

    def survey(self, batch: pa.Table) -> None:
        """Note the range of each rule's values."""
        rows = conform_ledger_columns(batch)
        for name, values in self._measure(batch, np.flatnonzero(pc.equal(rows["outcome"], "kept").to_numpy())):
            self._ranges[name].survey(values)
        flat = pc.list_flatten(rows["stretches"]).combine_chunks()
        told = to_display_rules(flat.field("rule"), flat.field("face"))
        stretches = pa.table({"rule": told, "value": flat.field("value"), "threshold": flat.field("threshold")})
        for lost in (stretches, rows):  # `apply` rejects rows, and leaves their stretches as they were
            values, limits = (lost[name].to_numpy() for name in ("value", "threshold"))
            for name, at in _group(lost["rule"]):
                if rule := self._rules.get(name):
                    self._ranges[name].survey(values[at])
                    if is_length_rule(rule):  # the trainer's clips may need more than a sample does
                        self._limits[name] = float(np.fmax.reduce(limits[at], initial=self._limits[name]))

    def choose(self) -> None:
        """Choose the bins."""
        for name, rule in self._rules.items():
            limit = self._limits[name]
            seen = self._ranges.pop(name)
            seen.include_in_range([limit - abs(limit) / 5, limit if rule.told.unit == "%" else limit + abs(limit) / 5])
            most = _WIDEST * limit if limit > 0 and not rule.at_most else np.inf
            bins = seen._make_empty_histogram(most) if seen._seen and np.isfinite(limit) else None
            if bins and bins.low == limit:  # what passes a maximum of 0 needs a bar on its own side
                bins = replace(bins, low=limit - bins.step, kept=[0, *bins.kept])
            self.tallies[name] = RuleTimeTally(limit, bins, at_most=rule.at_most)

    def count(self, rows: pa.Table, stretches: pa.Table, withheld: Flags) -> None:
        """Add the ``stretches`` of ``rows``. The sources of ``withheld`` rows must not be shown."""
        stretches = drop_photo_stretches(stretches)
        batch = _Batch(rows, stretches, withheld, self._dropped)
        kept = np.flatnonzero(batch.is_kept)
        for name, values in self._measure(rows, batch.row_of[kept]):
            self.tallies[name].count(self.tallies[name].kept, batch, kept, values)
        values = stretches["value"].to_numpy()
        for name, at in _group(null_where(pc.not_equal(stretches["outcome"], "rejected"), stretches["rule"])):
            tally = self.tallies.setdefault(name, RuleTimeTally())
            tally.count(tally.lost, batch, at, values[at])

    def _measure(self, rows: pa.Table, at: Ints) -> Iterator[tuple[str, Floats]]:
        read = rows.select(list({*rows.column_names}.intersection(self.columns)))
        columns = {name: values[at] for name, values in statistic_columns(read, self._config).items()}
        for name, rule in self._rules.items():
            yield name, np.broadcast_to(evaluate(rule.value, columns, self._config), len(at))


def is_length_rule(rule: Rule) -> bool:
    """Whether the limit of ``rule`` is the length of the shortest sample."""
    return "window.min_frames" in settings_in(rule.threshold)


def _get_source(near: NearLimitStretch) -> tuple[str, str]:
    return near.row["dataset"], near.row["source_key"]


def _has_value(rule: Rule) -> bool:
    # A face that is seen briefly is told as face_lost, so no_face has only zeros.
    return rule.name != "no_face" and ("{}" in rule.told.says or isinstance(rule.threshold, Setting))


def _group(names: pa.ChunkedArray) -> Iterator[tuple[str, Ints]]:
    """Each of the ``names`` but null, with its positions."""
    coded = names.combine_chunks().dictionary_encode()
    numbers = coded.indices.fill_null(-1).to_numpy()
    for number, name in enumerate(coded.dictionary.to_pylist()):
        yield name, np.flatnonzero(numbers == number)
