"""Chooses the rows of a ledger that the page decides again or pictures."""

from dataclasses import replace
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from faceloom.audit.page._gallery import SampleGallery
from faceloom.audit.page.contents import otherwise_decided, packed_rows, strata_json
from faceloom.audit.page.examples import Example, choose
from faceloom.audit.page.strata import Stratum, stratify
from faceloom.audit.what_if import ledger_columns, needed_statistics, rows_of_manifest
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.redecide import (
    FAILED,
    KEPT,
    Decisions,
    _mask_reviewer_cuts,
    recorded,
    statistic_columns,
    statistics_of_rules,
)
from faceloom.shards._contents.batches import locate_rows_in_batch
from faceloom.shards._contents.clips import ROW_COLUMN, concat_ledger_rows
from faceloom.shards._format.ledger_columns import CUT_COLUMN

_DATASETS_SHOWN = 40


class PageRowSampler:
    """Chooses and takes the rows that the page decides again, and its ``examples``; ``shown`` has those by their row."""

    def __init__(self, config: CurationConfig) -> None:
        self._config = config
        self.total = self._otherwise = 0
        self.examples: list[Example] = []
        self.shown: dict[int, dict[str, Any]] = {}
        self.gallery = SampleGallery(np.zeros(0, bool))
        self._datasets: dict[str, int] = {}
        self._names: list[str] = []
        self._columns: dict[str, list[npt.NDArray[Any]]] = {}
        self._needed = set(statistics_of_rules(config))
        self._strata: list[Stratum] = []
        self._chosen = self._example_rows = np.zeros(0, np.int64)
        self._taken: list[pa.Table] = []

    def survey(self, batch: pa.Table, statistics: dict[str, npt.NDArray[np.float64]]) -> None:
        decisions = recorded(batch, self._config)
        names = batch["dataset"].combine_chunks().dictionary_encode()
        numbers = [self._datasets.setdefault(name, len(self._datasets)) for name in names.dictionary.to_pylist()]
        columns: dict[str, npt.NDArray[Any]] = {
            "dataset": np.array(numbers, np.min_scalar_type(len(self._datasets)))[names.indices.to_numpy()],
            "further": ~rows_of_manifest(batch),
            "outcome": decisions.outcome,
            "rule": decisions.rule,
            "excess": decisions.value - decisions.threshold,
        }
        for name, column in columns.items():
            self._columns.setdefault(name, []).append(column)
        if (kept := decisions.outcome == KEPT).any():
            self._needed.intersection_update(needed_statistics(statistics, kept, self._config))
        if not self._config._fills_shots:
            self._otherwise += otherwise_decided(
                _mask_reviewer_cuts(statistics, batch), decisions.outcome, decisions.rule, self._config
            )
        self.total += len(batch)

    def choose(self, most_rows: int, review: int, may_show: npt.NDArray[np.bool_]) -> npt.NDArray[np.int8]:
        """Choose, after all batches were surveyed. Only samples in ``may_show[N]`` are pictured. Returns all outcomes."""
        dataset, further, outcome, rule, excess = (np.concatenate(self._columns.pop(n)) for n in [*self._columns])
        decisions = Decisions(outcome, rule, excess, np.broadcast_to(0.0, self.total))
        self._names, positions = _largest(dict(zip(self._datasets, np.bincount(dataset).tolist(), strict=True)))
        # Where every second was tried, rows say nothing about what was lost. The page then only counts them.
        has_sliders = not self._config._fills_shots
        self._strata = stratify(positions[dataset], decisions, further, most_rows if has_sliders else 0)
        hidden = (outcome == KEPT) & ~may_show  # like failed rows, they are no examples
        if has_sliders or review:
            self.examples = choose(replace(decisions, outcome=np.where(hidden, np.int8(FAILED), outcome)), review)
        self._example_rows = np.array(sorted(example.row for example in self.examples), np.int64)
        self.gallery = SampleGallery(may_show)
        shown = self._example_rows, self.gallery.candidates
        self._chosen = np.unique(np.concatenate([*shown, *(stratum.rows for stratum in self._strata)]))
        return outcome

    def collect_chosen_rows(self, batch: pa.Table) -> None:
        packed = {"source_key", "t0_s", "t1_s", *ledger_columns(self._config)} - {"leap_marks", CUT_COLUMN}
        taken = batch.select([name for name in batch.column_names if name in packed]).take(
            locate_rows_in_batch(batch, self._chosen)
        )
        self._taken.append(taken)
        self.gallery.collect_candidates(batch)
        if len(examples := locate_rows_in_batch(batch, self._example_rows)):
            self.shown |= {row[ROW_COLUMN]: row for row in batch.take(examples).to_pylist()}

    def as_json(self) -> dict[str, Any]:
        taken = concat_ledger_rows(self._taken)
        columns = statistic_columns(taken, self._config)
        strata = [replace(stratum, rows=np.searchsorted(self._chosen, stratum.rows)) for stratum in self._strata]
        pictured = [
            *(example.row for example in self.examples),
            *(row[ROW_COLUMN] for row in self.gallery.choose_rows()),
        ]
        shown = np.searchsorted(self._chosen, pictured).tolist()
        needed = sorted(self._needed & columns.keys())
        return {
            "datasets": self._names,
            "strata": strata_json(strata),
            "packed": packed_rows(taken, columns, strata, shown, self._config) | {"needed": needed},
            "otherwise": self._otherwise,
        }


def _largest(rows: dict[str, int]) -> tuple[list[str], npt.NDArray[np.int8]]:
    """The datasets with most ``rows``, with the rest combined under one name, and the position of each in that list."""
    names = sorted(rows, key=lambda name: (-rows[name], name))
    if len(names) > _DATASETS_SHOWN:
        names = [*names[: _DATASETS_SHOWN - 1], f"{len(names) - _DATASETS_SHOWN + 1} smaller datasets"]
    positions = {name: at for at, name in enumerate(names)}
    return names, np.array([positions.get(name, len(names) - 1) for name in rows], np.int8)
