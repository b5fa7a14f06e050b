"""Choose the source videos that get a timeline, because a large dataset does not fit into one page."""

from collections.abc import Sequence
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags, Floats, Ints
from faceloom.curation.accounting.sources import SOURCE_NUMBER_COLUMN
from faceloom.curation.accounting.table import COLUMNS, conform_ledger_columns, source_names
from faceloom.curation.pipeline import curated_source
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.shards.contents.ledger_table import BLOCK_COLUMN, ROW_COLUMN, concat_ledger_rows
from faceloom.shards.format.source_identity import qualify_keys

MAX_TIMELINE_SOURCES = 20_000
"""The maximum number of sources with a timeline. Beyond it, the page gets those that lose the most time."""
MAX_TIMELINE_STRETCHES = 300_000
"""The maximum number of stretches in all timelines. Beyond it, the page gets the sources that lose the most time."""
_HELD_TABLES = 16
"""When more tables than this are buffered, they are merged, and the rows of displaced sources are discarded."""
_TOP_SOURCES_PER_RULE = 8
"""For each cause, this many sources with the most time get a timeline. They fill one page of ``assets/timelines.js``."""
_PRIORITY_BONUS_S = 1e9
"""A bonus that ranks a source ahead of others. It exceeds the lost time of any source."""


class TimelineSourceSampler:
    """Chooses the source videos that get a timeline, and holds their ledger rows.

    It takes as many as fit into the page: first those that the user has named, then the top sources of each cause, and
    then those that lose the most time overall. Named sources are taken even if they do not fit.

    Args:
        sources: The number of source videos in the ledger.
        named: Ids of ledger rows or source keys that the user has asked for.
    """

    COLUMNS = (
        *dict.fromkeys([*COLUMNS, *curated_source.COLUMNS]),
        *("track", "box", "single_shot", "message", ROW_COLUMN, BLOCK_COLUMN),
    )
    """The ledger columns that are needed for the timelines."""

    def __init__(self, sources: int, named: Sequence[str]) -> None:
        self.named = named
        self._unmatched = list(named)
        self._lost_s = np.zeros(sources)
        self._is_named = np.zeros(sources, bool)
        self._is_selected = np.zeros(sources, bool)
        self._top_sources_by_rule: dict[str | None, tuple[Ints, Floats]] = {}
        """For each rule, the numbers of the sources with the most time under it and their seconds, largest first."""
        self._selected_sources = np.zeros(0, np.int64)
        self._stretch_counts = np.zeros(0)
        self._buffered_rows: list[pa.Table] = []

    def add(self, rows: pa.Table, stretches: pa.Table) -> None:
        """Rank the sources of a batch among those chosen so far, and keep the rows of the ones that still fit.

        Args:
            rows: All ledger rows of some sources, with the :attr:`COLUMNS` and ``SOURCE_NUMBER_COLUMN``.
            stretches: The stretches of these rows.
        """
        source_of_row = rows[SOURCE_NUMBER_COLUMN].to_numpy()
        names = source_names(rows)
        self._is_named[source_of_row[flag_named_rows(rows, self.named)]] = True
        self._unmatched = [name for name in self._unmatched if not flag_named_rows(rows, [name]).any()]

        # Number the sources within this batch, and sum their lost time.
        batch_source_indices = names.indices.to_numpy()
        sources = np.zeros(len(names.dictionary), np.int64)
        sources[batch_source_indices] = source_of_row
        stretch_sources = source_names(stretches)
        self._count_losses(
            sources,
            pc.index_in(stretch_sources.dictionary, names.dictionary).take(stretch_sources.indices).to_numpy(),
            stretches,
        )

        # Estimate the number of stretches of each source.
        recorded_stretches, face_track_numbers = (conform_ledger_columns(rows)[name] for name in ("stretches", "lane"))
        num_recorded = np.bincount(
            batch_source_indices, pc.fill_null(pc.list_value_length(recorded_stretches), 1).to_numpy()
        )
        # Each row without a list of stretches was counted as one. But the stretch of a row with a ``lane`` is already
        # in its video's list, so such rows are subtracted. A repack (a partial copy of the dataset) may lack these
        # lists, so the estimate is never less than the number of rows without one.
        num_rows_with_face_track, num_rows_without_stretches = (
            np.bincount(batch_source_indices, mask.to_numpy())
            for mask in (pc.is_valid(face_track_numbers), pc.is_null(recorded_stretches))
        )

        # Rank these sources together with the ones chosen so far.
        sources = np.append(self._selected_sources, sources)
        stretch_counts = np.append(
            self._stretch_counts, np.maximum(num_recorded - num_rows_with_face_track, num_rows_without_stretches)
        )

        # The ranking below gives named sources twice the bonus of a cause's top sources, so that they come first.
        is_top_source = np.isin(
            sources,
            np.concatenate([sources[:0], *(top_sources for top_sources, _ in self._top_sources_by_rule.values())]),
        )
        # The sources chosen so far are nearly in order already, which makes a stable sort fast.
        order = np.argsort(
            -self._lost_s[sources] - _PRIORITY_BONUS_S * (is_top_source + 2 * self._is_named[sources]), kind="stable"
        )
        num_fitting = min(MAX_TIMELINE_SOURCES, int(np.sum(np.cumsum(stretch_counts[order]) <= MAX_TIMELINE_STRETCHES)))
        order = order[: max(1, num_fitting, int(self._is_named[sources].sum()))]

        self._selected_sources = sources[order]
        self._stretch_counts = stretch_counts[order]
        self._is_selected[sources] = False
        self._is_selected[self._selected_sources] = True
        self._buffered_rows.append(self._filter_selected_rows(rows))
        if len(self._buffered_rows) > _HELD_TABLES:
            self._buffered_rows = [concat_ledger_rows(map(self._filter_selected_rows, self._buffered_rows))]

    def _count_losses(self, sources: Ints, source_indices: Ints, stretches: pa.Table) -> None:
        """Record the lost time of each source in a batch, and update the top sources of each rule.

        Args:
            sources: The ledger-wide numbers of the batch's sources.
            source_indices: For each stretch, the index of its source in ``sources``.
        """
        seconds = stretches["seconds"].to_numpy()
        is_kept = pc.equal(stretches["outcome"], "kept").to_numpy()
        self._lost_s[sources] = np.bincount(source_indices, seconds * ~is_kept, len(sources)).round(3)

        # Sum the seconds in a table of rules by sources, through its flat cell indices. Stretches without a rule, such
        # as kept ones, count under None.
        rules = stretches["rule"].combine_chunks().dictionary_encode(null_encoding="encode")
        cells = rules.indices.to_numpy() * len(sources) + source_indices
        num_cells = len(rules.dictionary) * len(sources)
        # A video of unknown length has no seconds. The tiny addition lets its source be chosen all the same.
        seconds_by_rule = (
            np.bincount(cells, seconds + 1e-9, num_cells).astype(np.float64, copy=False).reshape(-1, len(sources))
        )
        for rule, source_seconds in zip(rules.dictionary.to_pylist(), seconds_by_rule, strict=True):
            top_sources, top_seconds = self._top_sources_by_rule.get(rule, (sources[:0], source_seconds[:0]))
            if (
                is_contender := source_seconds > (top_seconds[-1] if len(top_seconds) == _TOP_SOURCES_PER_RULE else 0)
            ).any():
                top_sources = np.append(top_sources, sources[is_contender])
                top_seconds = np.append(top_seconds, source_seconds[is_contender])
                order = np.argsort(-top_seconds, kind="stable")[:_TOP_SOURCES_PER_RULE]
                self._top_sources_by_rule[rule] = top_sources[order], top_seconds[order]

    def finish(self, dataset: Path) -> tuple[pa.Table, int]:
        """Return the ledger rows of the chosen sources, and the number of sources that the user has named.

        The named sources come first. Both groups are ordered by descending lost time.

        Raises:
            UserError: If a name matches no video or source in the ledger of ``dataset``.
        """
        if self._unmatched:
            raise UserError(
                f"--frames-of {self._unmatched[0]}: {dataset} has no processed video with this id or name; to list its "
                f"videos, run: faceloom status {quote_path(dataset)} --clips"
            )
        rows = concat_ledger_rows(map(self._filter_selected_rows, self._buffered_rows))
        self._buffered_rows.clear()
        source_of_row = rows[SOURCE_NUMBER_COLUMN].to_numpy()
        order = np.lexsort((rows[ROW_COLUMN].to_numpy(), -self._lost_s[source_of_row], ~self._is_named[source_of_row]))
        return rows.take(order), int(self._is_named.sum())

    def _filter_selected_rows(self, rows: pa.Table) -> pa.Table:
        """Return the rows whose source is currently among the chosen ones."""
        return rows.filter(self._is_selected[rows[SOURCE_NUMBER_COLUMN].to_numpy()])


def flag_named_rows(rows: pa.Table, named: Sequence[str]) -> Flags:
    """Return a mask of the ledger rows whose ``clip_id``, ``of_clip``, source key or ``dataset/key`` is among the names."""
    is_named = np.zeros(len(rows), bool)
    if named:
        columns = conform_ledger_columns(rows).select(["clip_id", "of_clip", "source_key"]).columns
        for column in (*columns, qualify_keys(rows)):
            is_named |= np.asarray(pc.is_in(column, pa.array(named, pa.string())))
    return is_named
