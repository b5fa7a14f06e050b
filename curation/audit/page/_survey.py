"""Reads a ledger for the page, in batches and twice.

The first reading finds the range of each histogram, and which rows and sources the page gets. The second one counts the
values and takes those rows. In between, memory holds a few numbers per row.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from faceloom.curation._batches import ROW, Fragments, joined, rows_in
from faceloom.curation._time.account import Account, account_of
from faceloom.curation._time.reading import rows_and_stretches
from faceloom.curation._time.sources import SourceSurvey
from faceloom.curation._time.table import source_names
from faceloom.curation.audit.page._added import AddedColumns, values_of
from faceloom.curation.audit.page._fields import SampleFields
from faceloom.curation.audit.page._gallery import Gallery
from faceloom.curation.audit.page._people import PeopleSurvey
from faceloom.curation.audit.page._shown import Shown
from faceloom.curation.audit.page._timelines import SourceSample, lost_samples
from faceloom.curation.audit.page.contents import (
    _Charts,
    _Failures,
    _Licences,
    otherwise_decided,
    packed_rows,
    strata_json,
)
from faceloom.curation.audit.page.examples import Example, choose
from faceloom.curation.audit.page.strata import Stratum, stratify
from faceloom.curation.audit.what_if import ledger_columns, needed_statistics, rows_of_manifest
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.redecide import (
    FAILED,
    KEPT,
    Decisions,
    recorded,
    statistic_columns,
    statistics_of_rules,
)
from faceloom.curation.rules.statistics import statistics_under
from faceloom.errors import UserError
from faceloom.shards._format import receipts
from faceloom.shards._selecting.running_composition import RunningComposition
from faceloom.shards._selecting.scratch_sql import scratch_database
from faceloom.shards.dataset import DatasetRecord

_DATASETS_SHOWN = 40
_VALUES_SHOWN = 8
_FIRST_READ = (*receipts.COLUMNS, "outcome", "rule", "value", "threshold", "stage", "error", "message")


@dataclass(frozen=True)
class Survey:
    """What a page needs of a ledger of ``rows`` rows, of which ``failed`` have failed.

    ``contents`` is ready for the page. ``examples`` have their rows, with the column ``PART``; the rows ``withheld``
    among them must not be shown from their sources. ``gallery`` has the rows of the opening's pictures.
    """

    rows: int
    failed: int
    contents: dict[str, Any]
    examples: list[tuple[Example, dict[str, Any]]]
    withheld: set[int]
    gallery: list[dict[str, Any]]
    account: Account
    sources: SourceSample


def survey(
    dataset: Path,
    record: DatasetRecord,
    config: CurationConfig,
    *,
    most_rows: int,
    review: int,
    named: Sequence[str],
    shown: Shown,
    stored: SampleFields,
    say: Callable[[str], None],
) -> Survey:
    """Read the ledger of ``dataset``. ``shown`` gets its rows. Other arguments and errors are those of :func:`write_page`."""
    fragments, kept_out = Fragments(dataset), receipts.kept_out(dataset)
    receipts.refuse_lanes_put_back(dataset)
    charts, failures, licences = _Charts(config), _Failures(), _Licences()
    rows, seen = _Rows(config), SourceSurvey()
    with scratch_database() as scratch:
        added, made_of = AddedColumns(dataset, record, scratch), RunningComposition(dataset, record, scratch)
        people = PeopleSurvey(dataset, scratch)
        for batch in fragments.batches([*_FIRST_READ, *statistics_under(config)]):
            if kept_out.rows(batch).any():  # the refusal would read the receipts again for every batch
                receipts.refuse_put_back(dataset, batch)
            columns = statistic_columns(batch, config)
            rows.survey(batch, columns)
            charts.survey(columns, len(batch))
            added.survey(batch, values_of(dataset, added.measures, batch))
            failures.add(batch)
            licences.add(batch)
            seen.add(batch)
            shown.add(batch)
            say(f"{rows.total:,} rows")
        if not rows.total:
            raise UserError(
                f"the ledger of {dataset} has no rows yet; run the same `build` or `curate` command until it finishes a block"
            )
        sources = seen.finish()
        sample = SourceSample(len(sources), named)
        outcome = rows.choose(most_rows, review, shown.rows())
        added.choose(outcome == KEPT, [example.row for example in rows.examples], most_rows)

        def counted() -> Iterator[pa.Table]:
            for batch in fragments.batches():
                start, values = batch[ROW][0].as_py(), values_of(dataset, [*added.measures, *made_of.measures], batch)
                rows.take(batch)
                charts.count(statistic_columns(batch, config), outcome[start : start + len(batch)] == KEPT)
                added.count(batch, values)
                people.add(batch, made_of.add(batch, values))
                say(f"{start + len(batch):,} of {rows.total:,} rows")
                yield batch.select([name for name in sample.COLUMNS if name in batch.column_names])

        def stretches() -> Iterator[pa.Table]:
            for whole, table in rows_and_stretches(dataset, sources, counted()):
                sample.add(whole)
                rows.withhold(whole, table)
                yield table

        account = account_of(stretches())
        rows.gallery.look_up_people(dataset)
        contents = {
            **charts.as_json(),
            **rows.as_json(),
            "failures": failures.as_json(),
            "licences": licences.as_json(),
            "added": added.as_json(),
            "composition": made_of.finish(_VALUES_SHOWN),
            "people": people.finish(stored),
        }
    examples = [(example, rows.shown[example.row]) for example in rows.examples]
    rows.withheld |= {example.row for example, row in examples if kept_out.may_show(row)}
    failed = int(np.sum(outcome == FAILED))
    return Survey(rows.total, failed, contents, examples, rows.withheld, rows.gallery.chosen(), account, sample)


class _Rows:
    """Chooses and takes the rows that the page decides again, and its ``examples``; ``shown`` has those by their row."""

    def __init__(self, config: CurationConfig) -> None:
        self._config = config
        self.total = self._otherwise = 0
        self.examples: list[Example] = []
        self.shown: dict[int, dict[str, Any]] = {}
        self.withheld: set[int] = set()
        self.gallery = Gallery(np.zeros(0, bool))
        self._datasets: dict[str, int] = {}
        self._names: list[str] = []
        self._columns: dict[str, list[npt.NDArray[Any]]] = {}
        self._needed = set(statistics_of_rules(config))
        self._strata: list[Stratum] = []
        self._chosen = self._example_rows = np.zeros(0, np.int64)
        self._taken: list[pa.Table] = []

    def survey(self, batch: pa.Table, statistics: dict[str, npt.NDArray[np.float64]]) -> None:
        decisions, names = recorded(batch, self._config), batch["dataset"].combine_chunks().dictionary_encode()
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
        self._otherwise += otherwise_decided(statistics, decisions.outcome, decisions.rule, self._config)
        self.total += len(batch)

    def choose(self, most_rows: int, review: int, may_show: npt.NDArray[np.bool_]) -> npt.NDArray[np.int8]:
        """Choose, after all batches were surveyed. Only samples in ``may_show[N]`` are pictured. Returns all outcomes."""
        dataset, further, outcome, rule, excess = (np.concatenate(self._columns.pop(n)) for n in [*self._columns])
        decisions = Decisions(outcome, rule, excess, np.broadcast_to(0.0, self.total))
        self._names, positions = _largest(dict(zip(self._datasets, np.bincount(dataset).tolist(), strict=True)))
        self._strata = stratify(positions[dataset], decisions, further, most_rows)
        hidden = (outcome == KEPT) & ~may_show  # like failed rows, they are no examples
        self.examples = choose(replace(decisions, outcome=np.where(hidden, np.int8(FAILED), outcome)), review)
        self._example_rows = np.array(sorted(example.row for example in self.examples), np.int64)
        self.gallery = Gallery(may_show)
        shown = self._example_rows, self.gallery.candidates
        self._chosen = np.unique(np.concatenate([*shown, *(stratum.rows for stratum in self._strata)]))
        return outcome

    def take(self, batch: pa.Table) -> None:
        packed = {"source_key", "t0_s", "t1_s", *ledger_columns(self._config)} - {"leap_marks"}
        taken = batch.select([name for name in batch.column_names if name in packed]).take(rows_in(batch, self._chosen))
        self._taken.append(taken)
        self.gallery.take(batch)
        if len(examples := rows_in(batch, self._example_rows)):
            self.shown |= {row[ROW]: row for row in batch.take(examples).to_pylist()}

    def withhold(self, whole: pa.Table, stretches: pa.Table) -> None:
        """Note the examples among the rows of ``whole`` sources whose source has lost samples."""
        examples = whole.filter(np.isin(whole[ROW].to_numpy(), self._example_rows))
        if len(examples) and (lost := lost_samples(stretches, whole)).any():
            gone = set(source_names(stretches.filter(lost)).dictionary.to_pylist())
            named = zip(examples[ROW].to_pylist(), source_names(examples).to_pylist(), strict=True)
            self.withheld |= {row for row, source in named if source in gone}

    def as_json(self) -> dict[str, Any]:
        taken = joined(self._taken)
        columns = statistic_columns(taken, self._config)
        strata = [replace(stratum, rows=np.searchsorted(self._chosen, stratum.rows)) for stratum in self._strata]
        pictured = [*(example.row for example in self.examples), *(row[ROW] for row in self.gallery.chosen())]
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
