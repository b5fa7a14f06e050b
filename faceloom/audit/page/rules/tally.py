"""Sum a build's kept and rejected seconds over the value of each rule, and find the stretches nearest to its limit.

A rejected stretch counts for the rule that rejected it, with the value that it had there. A kept stretch counts for
every rule that has a chart, with the value computed from its sample's statistics in the ledger.
"""

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags, Floats, Ints
from faceloom.arrow.nulls import null_where
from faceloom.audit.page.histograms import Histogram, HistogramBuilder
from faceloom.curation.accounting.account import count_full_seconds
from faceloom.curation.accounting.table import conform_ledger_columns, source_numbers
from faceloom.curation.config import CurationConfig
from faceloom.curation.pipeline import curated_source
from faceloom.curation.rules.display import RuleDisplay
from faceloom.curation.rules.expressions import Setting, evaluate, setting, settings_in, statistic, statistics_in
from faceloom.curation.rules.redecide import statistic_columns
from faceloom.curation.rules.table import Rule, list_rules
from faceloom.shards.contents.ledger_table import BLOCK_COLUMN, ROW_COLUMN
from faceloom.shards.format.ledger_columns import to_display_rules
from faceloom.shards.format.photos import drop_photo_stretches

LIPS = Rule(
    "motion.lips",
    "window",
    statistic("lip_gap_range_cm"),
    setting("motion.min_lip_gap_range_cm"),
    display=RuleDisplay(message="the lips move by {}", unit="cm"),
)
"""The lips' part of the rule ``motion``, which gets its own chart because a moving head hides a still mouth in that
rule's value.
"""
_NUM_NEAREST = 2
"""The number of stretches that are shown on each side of a limit."""
_SOURCE_COLUMNS = ["dataset", "source_key"]
_BRIEF_STRETCH_S = 0.3
"""A frame taken from a shorter stretch may actually belong to its neighbour."""
_BRIEF_PENALTY = 1e6
"""This is added to a brief stretch's distance from the limit, so that it is shown only as a last resort."""
_MAX_LIMIT_MULTIPLE = 6
"""The chart of a positive minimum extends to at most about this multiple of it. Otherwise all rejected time might share
one bar.
"""


class NearLimitStretch(NamedTuple):
    """A stretch that is shown as an example near a rule's limit.

    Attributes:
        rank: The sort key, which is its distance from the limit and then its ledger row number. For a rule without
            values, its negated length takes the place of the distance.
        stretch: The stretch's columns, with the rule's value under ``value``.
        row: The ledger row of its sample, or else of its video.
    """

    rank: tuple[float, int]
    stretch: dict[str, Any]
    row: dict[str, Any]


@dataclass
class OutcomeTally:
    """The time on one side of a rule's limit: either the kept time or the rejected time.

    Attributes:
        sums: The seconds in each bin, ``[2, bins + 1]``. The first row counts each instant of a source once, and the
            second counts each person separately. The last column is for stretches without a value.
        nearest: Up to two example stretches, starting with the one nearest to the limit.
    """

    sums: Floats
    nearest: list[NearLimitStretch] = field(default_factory=list)


class RuleTimeTally:
    """The kept and the rejected time of one rule, binned by the rule's value.

    Attributes:
        bins: A histogram of which only the layout is used, or None if the rule has no values to chart.
        at_most: Whether the limit is a maximum, rather than a minimum.
        low: The lowest value that has been binned, or infinity if there is none.
        high: The highest value that has been binned, or negative infinity if there is none.
    """

    def __init__(self, limit: float = np.nan, bins: Histogram | None = None, *, at_most: bool = False) -> None:
        self.limit = limit
        self.bins = bins
        self.at_most = at_most
        self.kept, self.lost = (OutcomeTally(np.zeros((2, len(bins.kept) + 1 if bins else 1))) for _ in range(2))
        self.low = np.inf
        self.high = -np.inf
        self.longest_s = 0.0
        """The length of the longest rejected stretch."""

    def count(self, side: OutcomeTally, batch: "_StretchBatch", indices: Ints, values: Floats) -> None:
        """Add some stretches of a batch to one side of the tally, and update that side's examples.

        A rule without bins gets its longest rejected stretches as examples.

        Args:
            side: Either ``self.kept`` or ``self.lost``.
            indices: The positions of the stretches in the batch, ``[N]``.
            values: The rule's value for each of them, or NaN, ``[N]``.
        """
        num_columns = side.sums.shape[1]
        has_value = ~np.isnan(values)
        bin_indices = np.full(len(indices), num_columns - 1)
        if self.bins and has_value.any():
            steps = (values[has_value] - self.bins.low) / self.bins.step
            # A value that equals the limit passes, so it belongs to the bar on that side.
            bin_indices[has_value] = np.clip(
                np.ceil(steps - 1e-9) - 1 if self.at_most else steps + 1e-9, 0, num_columns - 2
            )
            self.low = min(self.low, np.nanmin(values))
            self.high = max(self.high, np.nanmax(values))
            distances = np.abs(values - self.limit) + _BRIEF_PENALTY * (batch.lengths_s[indices] < _BRIEF_STRETCH_S)
            batch.find_nearest(side.nearest, indices, values, distances)
        elif not self.bins and side is self.lost:
            # The negated length serves as the distance, so that the longest stretches rank first.
            batch.find_nearest(side.nearest, indices, values, -batch.lengths_s[indices])
        if side is self.lost:
            self.longest_s = np.fmax.reduce(batch.lengths_s[indices], initial=self.longest_s)
        side.sums += [np.bincount(bin_indices, seconds[indices], num_columns) for seconds in batch.seconds]


class _StretchBatch:
    """The stretches of some ledger rows, with the arrays that the tallies of all rules need.

    Args:
        withheld: For each row, whether its source video must not be shown.
        dropped: The ids of the samples that a reviewer has dropped, which must not be shown either.

    Attributes:
        row_of: For each stretch, the index in ``rows`` of its sample or else its video, or -1 if that row is missing.
        seconds: Two arrays with each stretch's seconds. The first counts each instant of a source once, and the second
            counts each person separately.
    """

    def __init__(self, rows: pa.Table, stretches: pa.Table, withheld: Flags, dropped: pa.Array) -> None:
        self._stretches = stretches
        wanted_columns = {*curated_source.COLUMNS, "clip_id", "dataset", "source_key", BLOCK_COLUMN}
        self._rows = rows.select([name for name in rows.column_names if name in wanted_columns])
        ids = pc.coalesce(stretches["sample"], stretches["clip_id"])
        self.row_of = pc.index_in(ids, rows["clip_id"]).fill_null(-1).to_numpy()
        self.is_kept = pc.equal(stretches["outcome"], "kept").to_numpy()
        self.seconds = [column.to_numpy() for column in (stretches["seconds"], count_full_seconds(stretches))]
        self.lengths_s = pc.subtract(stretches["t1_s"], stretches["t0_s"]).to_numpy()
        self._row_numbers = rows[ROW_COLUMN].to_numpy()[self.row_of]

        # Hidden stretches never become examples. A kept one is shown from its sample, so a withheld source does not
        # hide it.
        self._is_hidden = (self.row_of < 0) | (withheld[self.row_of] & ~self.is_kept)
        self._is_hidden |= pc.is_in(stretches["sample"], dropped).to_numpy()

    def find_nearest(self, nearest: list[NearLimitStretch], indices: Ints, values: Floats, distances: Floats) -> None:
        """Update the list ``nearest`` in place with any better examples among some stretches of this batch.

        The list ends up with the nearest stretch and the next one, which is from another source if there is one. Ties
        are decided by the ledger row number, so that the result does not depend on the batching.

        Args:
            indices: The positions of the stretches in this batch, ``[N]``.
            values: The rule's value for each of them, ``[N]``.
            distances: Their distances from the limit, ``[N]``. Smaller is better.
        """
        row_numbers = self._row_numbers[indices]

        # Once the examples are from different sources, only a stretch that beats the last of them can matter.
        max_distance, max_row_number = (
            nearest[-1].rank if len({*map(_get_source, nearest)}) == _NUM_NEAREST else (np.inf, 0)
        )
        contenders = np.flatnonzero(
            ~self._is_hidden[indices]
            & ((distances < max_distance) | ((distances == max_distance) & (row_numbers < max_row_number)))
        )
        if not len(contenders):
            return

        # Sources are numbered in order of appearance, so a number above 0 is another source than the best contender's.
        contenders = contenders[np.lexsort((row_numbers[contenders], distances[contenders]))]
        from_other_sources = contenders[
            source_numbers(self._rows.select(_SOURCE_COLUMNS).take(self.row_of[indices[contenders]])) > 0
        ]
        for position in dict.fromkeys([*contenders[:_NUM_NEAREST], *from_other_sources[:1]]):
            (stretch,) = self._stretches.slice(indices[position], 1).to_pylist()
            (row,) = self._rows.slice(self.row_of[indices[position]], 1).to_pylist()
            stretch["value"] = float(values[position]) if np.isfinite(values[position]) else None
            nearest.append(NearLimitStretch((distances[position], row_numbers[position]), stretch, row))

        # Keep the best example, and the best of the others, preferring one from another source.
        nearest.sort(key=lambda near: near.rank)
        nearest[1:] = sorted(nearest[1:], key=lambda near: _get_source(near) == _get_source(nearest[0]))[:1]


class RuleTallyBuilder:
    """Builds a :class:`RuleTimeTally` for each rule from batches of the ledger.

    Pass every batch to :meth:`survey`, call :meth:`choose`, and then pass all rows with their stretches to :meth:`count`.

    Args:
        dropped: The ids of the samples that a reviewer has dropped. They are counted, but never become examples.

    Attributes:
        columns: The statistics that the batches must include.
        tallies: The result, by rule name.
    """

    def __init__(self, config: CurationConfig, dropped: Collection[str]) -> None:
        self._config = config
        self._dropped = pa.array(list(dropped), pa.string())
        self._rules = {rule.name: rule for rule in (*list_rules(config), LIPS) if _has_chartable_value(rule)}
        self._limits = {name: float(evaluate(rule.threshold, {}, config)) for name, rule in self._rules.items()}
        self._histogram_builders = {name: HistogramBuilder((), countable=False) for name in self._rules}
        self.columns = sorted({name for rule in self._rules.values() for name in statistics_in(rule.value)})
        self.tallies: dict[str, RuleTimeTally] = {}

    def survey(self, batch: pa.Table) -> None:
        """Record the range of each rule's values in a batch, in the first pass."""
        rows = conform_ledger_columns(batch)
        for name, values in self._iter_rule_values(batch, np.flatnonzero(pc.equal(rows["outcome"], "kept").to_numpy())):
            self._histogram_builders[name].survey(values)

        # The values of rejections are stored with the stretches. Their rules get the names that the second pass sees,
        # in which `no_face` is `face_lost` if the stretch has a face box.
        recorded_stretches = pc.list_flatten(rows["stretches"]).combine_chunks()
        rule_names = to_display_rules(recorded_stretches.field("rule"), recorded_stretches.field("face"))
        stretches = pa.table(
            {
                "rule": rule_names,
                "value": recorded_stretches.field("value"),
                "threshold": recorded_stretches.field("threshold"),
            }
        )

        # The rows are needed too. `faceloom apply` gives rows new rules, values and thresholds, but updates only the
        # stretches of former samples.
        for rejections in (stretches, rows):
            values, limits = (rejections[name].to_numpy() for name in ("value", "threshold"))
            for name, indices in _iter_indices_by_name(rejections["rule"]):
                if rule := self._rules.get(name):
                    self._histogram_builders[name].survey(values[indices])
                    # A clip that is exported for a trainer may have to be longer than a sample.
                    if is_length_rule(rule):
                        self._limits[name] = float(np.fmax.reduce(limits[indices], initial=self._limits[name]))

    def choose(self) -> None:
        """Choose the bins of each rule's chart and create its tally, between the two passes."""
        for name, rule in self._rules.items():
            limit = self._limits[name]
            builder = self._histogram_builders.pop(name)

            # Show a fifth of the limit on either side of it, but do not extend the range above the limit of a fraction.
            builder.include_in_range(
                [limit - abs(limit) / 5, limit if rule.display.unit == "%" else limit + abs(limit) / 5]
            )
            max_value = _MAX_LIMIT_MULTIPLE * limit if limit > 0 and not rule.at_most else np.inf

            # There is no chart if the builder has seen no finite value, or if the rule is switched off and its limit is
            # NaN.
            bins = builder.make_empty_histogram(max_value) if builder.num_values and np.isfinite(limit) else None
            if bins and bins.low == limit:  # Values that pass a maximum of 0 need a bar on their own side of the limit.
                bins = replace(bins, low=limit - bins.step, kept=[0, *bins.kept])
            self.tallies[name] = RuleTimeTally(limit, bins, at_most=rule.at_most)

    def count(self, rows: pa.Table, stretches: pa.Table, withheld: Flags) -> None:
        """Add stretches to the tallies, in the second pass. Photos are not counted.

        Args:
            rows: The ledger rows from which the stretches were made.
            withheld: For each row, whether its source video must not be shown.
        """
        stretches = drop_photo_stretches(stretches)
        batch = _StretchBatch(rows, stretches, withheld, self._dropped)
        kept_indices = np.flatnonzero(batch.is_kept)
        for name, values in self._iter_rule_values(rows, batch.row_of[kept_indices]):
            self.tallies[name].count(self.tallies[name].kept, batch, kept_indices, values)

        # A rejected stretch counts only for its own rule. A rule without a chart gets a tally without bins here.
        values = stretches["value"].to_numpy()
        for name, indices in _iter_indices_by_name(
            null_where(pc.not_equal(stretches["outcome"], "rejected"), stretches["rule"])
        ):
            tally = self.tallies.setdefault(name, RuleTimeTally())
            tally.count(tally.lost, batch, indices, values[indices])

    def _iter_rule_values(self, rows: pa.Table, indices: Ints) -> Iterator[tuple[str, Floats]]:
        """Yield each rule's name and its value for the ledger rows at ``indices``."""
        statistic_table = rows.select(list({*rows.column_names}.intersection(self.columns)))
        columns = {name: values[indices] for name, values in statistic_columns(statistic_table, self._config).items()}
        for name, rule in self._rules.items():
            yield name, np.broadcast_to(evaluate(rule.value, columns, self._config), len(indices))


def is_length_rule(rule: Rule) -> bool:
    """Return whether a rule's limit derives from ``window.min_frames``, the length of the shortest sample."""
    return "window.min_frames" in settings_in(rule.threshold)


def _get_source(near: NearLimitStretch) -> tuple[str, str]:
    """Return the dataset name and source key that identify a stretch's source video."""
    return near.row["dataset"], near.row["source_key"]


def _has_chartable_value(rule: Rule) -> bool:
    """Return whether a rule's value is worth a chart, because its message quotes the value or its threshold is a setting."""
    # `display.message` is the rule's rejection message, with "{}" in place of the value. A face that is seen only
    # briefly is reported as `face_lost`, so the values of `no_face` are all zero.
    return rule.name != "no_face" and ("{}" in rule.display.message or isinstance(rule.threshold, Setting))


def _iter_indices_by_name(names: pa.ChunkedArray) -> Iterator[tuple[str, Ints]]:
    """Yield each distinct name that is not null, with the indices at which it occurs."""
    encoded_names = names.combine_chunks().dictionary_encode()
    codes = encoded_names.indices.fill_null(-1).to_numpy()
    for code, name in enumerate(encoded_names.dictionary.to_pylist()):
        yield name, np.flatnonzero(codes == code)
