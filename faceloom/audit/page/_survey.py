"""Reads a ledger for the page, in batches and twice.

The first reading finds the range of each histogram, and which rows and sources the page gets. The second one counts the
values and takes those rows. In between, memory holds a few numbers per row.

Three subjects need nothing from each other. They share these readings, or each is a task on the cluster.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit.page._added import AddedColumns, values_of
from faceloom.audit.page._datasets import DatasetTally
from faceloom.audit.page._fields import SampleFields
from faceloom.audit.page._people import PeopleSurvey
from faceloom.audit.page._rows import Rows
from faceloom.audit.page._rules.tally import RuleSurvey, Tally
from faceloom.audit.page._shown import Shown
from faceloom.audit.page._timelines import SourceSample, lost_samples
from faceloom.audit.page.contents import _Charts, _Failures, _Licences
from faceloom.audit.page.examples import Example
from faceloom.curation._time.account import Account, account_of
from faceloom.curation._time.reading import rows_and_stretches
from faceloom.curation._time.sources import KEYS, SOURCE, SourceSurvey
from faceloom.curation._time.table import source_names
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.redecide import (
    FAILED,
    KEPT,
    statistic_columns,
)
from faceloom.curation.rules.statistics import statistics_under
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.runtime._tasks import is_connected, map_tasks
from faceloom.shards._contents.clips import ROW, ClipTable
from faceloom.shards._format.ledger_columns import CUT
from faceloom.shards._selecting.running_composition import RunningComposition
from faceloom.shards._selecting.scratch_sql import Scratch, scratch_database
from faceloom.shards._selecting.traits import COLUMNS as TRAIT_COLUMNS
from faceloom.shards._side_tables import receipts
from faceloom.shards.dataset import DatasetRecord

_LEAST_BLOCKS_FOR_TASKS = 128
_VALUES_SHOWN = 8
_FIRST_READ = (*receipts.COLUMNS, "outcome", "rule", "value", "threshold", "stage", "error", "message")


@dataclass(frozen=True)
class Asked:
    """The arguments of :func:`write_page`, with what is known of its ``dataset``."""

    dataset: Path
    record: DatasetRecord
    config: CurationConfig
    most_rows: int
    review: int
    named: Sequence[str]
    shown: Shown


@dataclass(frozen=True)
class Decided:
    """Of the ledger's ``rows``, so many have ``failed``, and so many are ``exported``. ``contents`` is ready for the page.

    ``examples`` have their rows, with the column ``PART``. ``gallery`` has the rows of the opening's pictures.
    """

    rows: int
    failed: int
    exported: int
    contents: dict[str, Any]
    examples: list[tuple[Example, dict[str, Any]]]
    gallery: list[dict[str, Any]]


@dataclass(frozen=True)
class Spent:
    """Where the time went. ``incomplete`` are the rows of all sources that have lost samples."""

    account: Account
    sources: SourceSample
    incomplete: npt.NDArray[np.int64]
    tallies: dict[str, Tally]
    """By rule, if every second was tried."""
    datasets: list[dict[str, Any]]
    """Ready for the page."""


@dataclass(frozen=True)
class Survey:
    """What a page needs of a ledger. ``makeup`` is ready for the page."""

    decided: Decided
    makeup: dict[str, Any]
    spent: Spent

    def list_withheld(self, kept_out: receipts.KeptOut) -> set[int]:
        """The rows of the examples that must not be shown from their sources."""
        examples = self.decided.examples
        return {each.row for each, row in examples if each.row in self.spent.incomplete or kept_out.may_show(row)}


def survey(asked: Asked, stored: SampleFields, say: Callable[[str], None], *, on_cluster: bool) -> Survey:
    """Read the ledger. The other arguments and the errors are as in :func:`write_page`."""
    receipts.refuse_lanes_put_back(asked.dataset)
    if on_cluster and is_connected() and asked.record.manifest.blocks >= _LEAST_BLOCKS_FOR_TASKS:
        return _survey_on_cluster(asked)
    clip_table = ClipTable(asked.dataset)
    total = 0
    with scratch_database() as scratch:
        decisions = _Decisions(asked, scratch)
        makeup = _Makeup(asked, scratch)
        time = _Time(asked)
        for batch in clip_table.iter_batches(dict.fromkeys([*decisions.first_columns, *time.first_columns])):
            decisions.survey(batch)
            time.survey(batch)
            total += len(batch)
            say(f"{total:,} rows")
        decisions.choose()

        def counted() -> Iterator[pa.Table]:
            for batch in clip_table.iter_batches():
                values = values_of(asked.dataset, [*decisions.measures, *makeup.measures], batch)
                decisions.count(batch, values)
                makeup.count(batch, values)
                say(f"{batch[ROW][0].as_py() + len(batch):,} of {total:,} rows")
                yield batch

        spent = time.count(counted())
        return Survey(decisions.finish(), makeup.finish(stored), spent)


def _survey_on_cluster(asked: Asked) -> Survey:
    root = asked.dataset.absolute()
    given = replace(asked, dataset=root), ClipTable(root)
    subjects: list[Callable[[Asked, ClipTable], Any]] = [_read_decisions, _read_makeup, _read_time]
    decided, makeup, spent = map_tasks(lambda read: read(*given), subjects, "subject")
    # Commands name the dataset as the user does.
    decided.contents["added"]["dataset"] = quote_path(asked.dataset)
    notes = makeup["composition"]["notes"]
    notes[:] = [note.replace(str(root), str(asked.dataset)) for note in notes]
    return Survey(decided, makeup, spent)


def _read_decisions(asked: Asked, clip_table: ClipTable) -> Decided:
    with scratch_database() as scratch:
        decisions = _Decisions(asked, scratch)
        for batch in clip_table.iter_batches(decisions.first_columns):
            decisions.survey(batch)
        decisions.choose()
        for batch in clip_table.iter_batches():
            decisions.count(batch, values_of(asked.dataset, decisions.measures, batch))
        return decisions.finish()


def _read_makeup(asked: Asked, clip_table: ClipTable) -> dict[str, Any]:
    with scratch_database() as scratch:
        makeup = _Makeup(asked, scratch)
        for batch in clip_table.iter_batches(TRAIT_COLUMNS):
            makeup.count(batch, values_of(asked.dataset, makeup.measures, batch))
        return makeup.finish(SampleFields(asked.dataset))


def _read_time(asked: Asked, clip_table: ClipTable) -> Spent:
    time = _Time(asked)
    for batch in clip_table.iter_batches(time.first_columns):
        time.survey(batch)
    return time.count(clip_table.iter_batches(time.columns))


class _Decisions:
    """Rules, statistics and examples. All batches go to :meth:`survey`, and after :meth:`choose` to :meth:`count`."""

    def __init__(self, asked: Asked, scratch: Scratch) -> None:
        self._asked = asked
        self._kept_out = receipts.kept_out(asked.dataset)
        self._charts = None if asked.config._fills_shots else _Charts(asked.config)
        self._failures = _Failures()
        self._licences = _Licences()
        self._rows = Rows(asked.config)
        self._added = AddedColumns(asked.dataset, asked.record, scratch)
        self._outcome: npt.NDArray[np.int8] = np.zeros(0, np.int8)
        self.first_columns, self.measures = (
            [*_FIRST_READ, CUT, *statistics_under(asked.config)],
            self._added.measures,
        )

    def survey(self, batch: pa.Table) -> None:
        asked = self._asked
        if self._kept_out.rows(batch).any():  # the refusal would read the receipts again for every batch
            receipts.refuse_put_back(asked.dataset, batch)
        columns = statistic_columns(batch, asked.config)
        self._rows.survey(batch, columns)
        if self._charts:
            self._charts.survey(columns, len(batch))
        self._added.survey(batch, values_of(asked.dataset, self.measures, batch))
        self._failures.add(batch)
        self._licences.add(batch)
        asked.shown.add(batch)

    def choose(self) -> None:
        asked = self._asked
        rows = self._rows
        if not rows.total:
            raise UserError(
                f"the ledger of {asked.dataset} has no rows yet; run the same `build` or `curate` command until it "
                "finishes a block"
            )
        self._outcome = rows.choose(asked.most_rows, asked.review, asked.shown.get_row_mask())
        self._added.choose(self._outcome == KEPT, [example.row for example in rows.examples], asked.most_rows)

    def count(self, batch: pa.Table, values: Mapping[str, pa.Table]) -> None:
        start = batch[ROW][0].as_py()
        self._rows.collect_chosen_rows(batch)
        kept = self._outcome[start : start + len(batch)] == KEPT
        if self._charts:
            self._charts.count(statistic_columns(batch, self._asked.config), kept)
        self._added.count(batch, values)

    def finish(self) -> Decided:
        rows = self._rows
        rows.gallery.look_up_people(self._asked.dataset)
        contents = {
            **(self._charts.as_json() if self._charts else {"charts": [], "controls": []}),
            **rows.as_json(),
            "failures": self._failures.as_json(),
            "licences": self._licences.as_json(),
            "added": self._added.as_json(),
        }
        examples = [(example, rows.shown[example.row]) for example in rows.examples]
        failed = int(np.sum(self._outcome == FAILED))
        return Decided(
            rows.total, failed, self._asked.shown.num_exported, contents, examples, rows.gallery.choose_rows()
        )


class _Makeup:
    """The composition and the people, which need only one reading."""

    def __init__(self, asked: Asked, scratch: Scratch) -> None:
        self._composition = RunningComposition(asked.dataset, asked.record, scratch)
        self._people, self.measures = PeopleSurvey(asked.dataset, scratch), self._composition.measures

    def count(self, batch: pa.Table, values: Mapping[str, pa.Table]) -> None:
        self._people.add(batch, self._composition.add(batch, values))

    def finish(self, stored: SampleFields) -> dict[str, Any]:
        return {"composition": self._composition.finish(_VALUES_SHOWN), "people": self._people.finish(stored)}


class _Time:
    """The account, the charts of a build's rules, and the sources that get a timeline."""

    def __init__(self, asked: Asked) -> None:
        self._asked = asked
        self._seen = SourceSurvey()
        self._rules = RuleSurvey(asked.config, asked.shown.dropped) if asked.config._fills_shots else None
        of_rules = ["outcome", "rule", "value", "threshold", "stretches", *self._rules.columns] if self._rules else []
        self.first_columns = [*KEYS, *of_rules]
        self.columns = list(dict.fromkeys([*SourceSample.COLUMNS, *of_rules]))

    def survey(self, batch: pa.Table) -> None:
        self._seen.add(batch)
        if self._rules:
            self._rules.survey(batch)

    def count(self, batches: Iterable[pa.Table]) -> Spent:
        sources = self._seen.finish()
        rules = self._rules
        sample = SourceSample(len(sources), self._asked.named)
        incomplete = [np.zeros(0, np.int64)]
        datasets = DatasetTally()
        narrow = (_select(batch, self.columns) for batch in batches)
        if rules:
            rules.choose()

        def stretches() -> Iterator[pa.Table]:
            for whole, table in rows_and_stretches(self._asked.dataset, sources, narrow):
                sample.add(_select(whole, [*sample.COLUMNS, SOURCE]), table)
                datasets.add(whole, table)
                withheld = np.zeros(len(whole), bool)
                if (lost := lost_samples(table, whole)).any():
                    gone = source_names(table.filter(lost)).dictionary
                    withheld = np.asarray(pc.is_in(source_names(whole), gone))
                    incomplete.append(whole[ROW].to_numpy()[withheld])
                if rules:
                    rules.count(whole, table, withheld)
                yield table

        account = account_of(stretches())
        return Spent(account, sample, np.concatenate(incomplete), rules.tallies if rules else {}, datasets.as_json())


def _select(table: pa.Table, columns: Iterable[str]) -> pa.Table:
    present = set(table.column_names)
    return table.select([name for name in columns if name in present])
