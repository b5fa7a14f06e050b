"""Choose and collect the ledger rows that are embedded in the audit page.

The *ledger* is the table of per-clip results. The page needs rows for three purposes: a stratified sample (see
:mod:`faceloom.audit.page.strata`) to which its sliders re-apply the rules, the example clips, and the gallery of kept
samples. A *further* row belongs to a sample beyond the first of its clip.
"""

from dataclasses import replace
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from faceloom.audit.page.contents import otherwise_decided, packed_rows, strata_json
from faceloom.audit.page.examples import Example, choose
from faceloom.audit.page.gallery import SampleGallery
from faceloom.audit.page.strata import Stratum, stratify
from faceloom.audit.what_if import ledger_columns, needed_statistics, rows_of_manifest
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.redecide import (
    FAILED,
    KEPT,
    Decisions,
    mask_reviewer_cuts,
    recorded,
    statistic_columns,
    statistics_of_rules,
)
from faceloom.shards.contents.batches import locate_rows_in_batch
from faceloom.shards.contents.clips import ROW_COLUMN, concat_ledger_rows
from faceloom.shards.format.ledger_columns import CUT_COLUMN
from faceloom.shards.format.source_identity import NAME_COLUMNS, SourceNames

DATASETS_SHOWN = 40
"""The maximum number of input datasets that the page lists. Beyond that, the last entry combines the remaining ones."""


class PageRowSampler:
    """Chooses the ledger rows that are embedded in the page, and collects their contents.

    Pass every batch of the ledger to :meth:`survey`, call :meth:`choose`, and then pass every batch to
    :meth:`collect_chosen_rows`.

    Attributes:
        total: The number of rows that have been surveyed.
        examples: The clips that are shown with a preview.
        shown: The complete ledger row of each example, by its row number.
        gallery: Chooses the samples for the gallery at the top of the page.
    """

    def __init__(self, config: CurationConfig) -> None:
        self._config = config
        self.total = self._num_decided_differently = 0
        self.examples: list[Example] = []
        self.shown: dict[int, dict[str, Any]] = {}
        self.gallery = SampleGallery(np.zeros(0, bool))
        self._index_by_dataset: dict[str, int] = {}
        self._names: list[str] = []
        self._columns: dict[str, list[npt.NDArray[Any]]] = {}
        self._needed_statistics = set(statistics_of_rules(config))
        self._strata: list[Stratum] = []
        self._chosen_rows = self._example_rows = np.zeros(0, np.int64)
        self._collected_tables: list[pa.Table] = []

    @property
    def num_datasets(self) -> int:
        """The number of input datasets among the rows that have been surveyed."""
        return len(self._index_by_dataset)

    def survey(self, batch: pa.Table, statistics: dict[str, npt.NDArray[np.float64]]) -> None:
        """Record the input dataset and the decision of each row of a batch, in the first pass.

        Args:
            statistics: The batch's statistics, with one array per name.
        """
        decisions = recorded(batch, self._config)
        dataset_names = batch["dataset"].combine_chunks().dictionary_encode()
        dataset_indices = [
            self._index_by_dataset.setdefault(name, len(self._index_by_dataset))
            for name in dataset_names.dictionary.to_pylist()
        ]
        columns: dict[str, npt.NDArray[Any]] = {
            "dataset": np.array(dataset_indices, np.min_scalar_type(len(self._index_by_dataset)))[
                dataset_names.indices.to_numpy()
            ],
            "further": ~rows_of_manifest(batch),
            "outcome": decisions.outcome,
            "rule": decisions.rule,
            "excess": decisions.value - decisions.threshold,
        }
        for name, column in columns.items():
            self._columns.setdefault(name, []).append(column)

        # A statistic counts as needed if rules read it and no kept row lacks it. A row that lacks any of these was not
        # fully measured.
        if (is_kept := decisions.outcome == KEPT).any():
            self._needed_statistics.intersection_update(needed_statistics(statistics, is_kept, self._config))

        # Apply the rules again to find where this release disagrees with the ledger. This is skipped if every shot was
        # filled with windows, as in a build, whose page has no sliders. Samples that a reviewer cut by hand are masked,
        # so that they fail no rule.
        if not self._config.fills_shots:
            self._num_decided_differently += otherwise_decided(
                mask_reviewer_cuts(statistics, batch), decisions.outcome, decisions.rule, self._config
            )
        self.total += len(batch)

    def choose(self, most_rows: int, review: int, may_show: npt.NDArray[np.bool_]) -> npt.NDArray[np.int8]:
        """Choose the stratified sample, the examples and the gallery's candidates, after the first pass.

        Args:
            most_rows: The approximate size limit of the stratified sample.
            review: The minimum number of examples. With 0, the page of a build gets none.
            may_show: For each row, whether it is a sample that may be shown, ``[N]``.

        Returns:
            The outcome code of every ledger row, ``[N]``.
        """
        dataset_indices, is_further, outcome, rule, excess = (
            np.concatenate(self._columns.pop(name)) for name in [*self._columns]
        )

        # Only the distance from the threshold matters here, so it is stored as a value with a threshold of 0.
        decisions = Decisions(outcome, rule, excess, np.broadcast_to(0.0, self.total))
        self._names, listed_indices = _list_largest_datasets(
            dict(zip(self._index_by_dataset, np.bincount(dataset_indices).tolist(), strict=True))
        )
        # If every shot was filled with windows, as in a build, the rows do not describe the rejected footage. The page
        # then has no sliders, and only counts the rows.
        has_sliders = not self._config.fills_shots
        self._strata = stratify(listed_indices[dataset_indices], decisions, is_further, most_rows if has_sliders else 0)

        # Samples that must not be shown are passed as failed rows, which never become examples.
        is_hidden = (outcome == KEPT) & ~may_show
        if has_sliders or review:
            self.examples = choose(replace(decisions, outcome=np.where(is_hidden, np.int8(FAILED), outcome)), review)
        self._example_rows = np.array(sorted(example.row for example in self.examples), np.int64)
        self.gallery = SampleGallery(may_show)
        pictured_rows = self._example_rows, self.gallery.candidates
        self._chosen_rows = np.unique(np.concatenate([*pictured_rows, *(stratum.rows for stratum in self._strata)]))
        return outcome

    def collect_chosen_rows(self, batch: pa.Table) -> None:
        """Store the chosen rows that lie in this batch, in the second pass."""
        # Take the columns with which rules are re-applied, except two that are not statistics and so are not packed:
        # the list of jumps between frames, and the id of a reviewer's cut.
        packed_columns = {*NAME_COLUMNS, "t0_s", "t1_s", *ledger_columns(self._config)} - {"leap_marks", CUT_COLUMN}
        chosen_rows = batch.select([name for name in batch.column_names if name in packed_columns]).take(
            locate_rows_in_batch(batch, self._chosen_rows)
        )
        self._collected_tables.append(chosen_rows)
        self.gallery.collect_candidates(batch)
        if len(example_indices := locate_rows_in_batch(batch, self._example_rows)):
            self.shown |= {row[ROW_COLUMN]: row for row in batch.take(example_indices).to_pylist()}

    def as_json(self, source_names: SourceNames) -> dict[str, Any]:
        """Return the list of input datasets, the strata and the packed rows as JSON data.

        The entry ``otherwise`` counts the rows for which this release's rules disagree with the recorded decision.
        """
        chosen_rows = source_names.replace_keys(concat_ledger_rows(self._collected_tables))
        columns = statistic_columns(chosen_rows, self._config)

        # Convert ledger row numbers to positions in the collected table, which has the rows `_chosen_rows` in order.
        strata = [replace(stratum, rows=np.searchsorted(self._chosen_rows, stratum.rows)) for stratum in self._strata]
        pictured_rows = [
            *(example.row for example in self.examples),
            *(row[ROW_COLUMN] for row in self.gallery.choose_rows()),
        ]
        pictured_indices = np.searchsorted(self._chosen_rows, pictured_rows).tolist()
        needed_names = sorted(self._needed_statistics & columns.keys())
        return {
            "datasets": self._names,
            "strata": strata_json(strata),
            "packed": packed_rows(chosen_rows, columns, strata, pictured_indices, self._config)
            | {"needed": needed_names},
            "otherwise": self._num_decided_differently,
        }


def _list_largest_datasets(row_counts: dict[str, int]) -> tuple[list[str], npt.NDArray[np.int8]]:
    """List the input datasets by descending number of rows, combining the smallest under one name if there are too many.

    Returns:
        The names to list, and for each key of ``row_counts`` its index in that list.
    """
    names = sorted(row_counts, key=lambda name: (-row_counts[name], name))
    if len(names) > DATASETS_SHOWN:
        names = [*names[: DATASETS_SHOWN - 1], f"{len(names) - DATASETS_SHOWN + 1} smaller datasets"]
    positions = {name: index for index, name in enumerate(names)}
    return names, np.array([positions.get(name, len(names) - 1) for name in row_counts], np.int8)
