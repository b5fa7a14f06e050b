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

from faceloom.audit.page._added import AddedColumns, collect_added_values
from faceloom.audit.page._datasets import DatasetTally
from faceloom.audit.page._fields import SampleFieldReader
from faceloom.audit.page._people import PeopleGalleryBuilder
from faceloom.audit.page._rows import PageRowSampler
from faceloom.audit.page._rules.tally import RuleTallyBuilder, RuleTimeTally
from faceloom.audit.page._shown import DisplayableSamples
from faceloom.audit.page._timelines import TimelineSourceSampler, flag_removed_samples
from faceloom.audit.page.contents import _ChartBuilder, _FailureTally, _LicenceTally
from faceloom.audit.page.examples import Example
from faceloom.curation._time.account import TimeBreakdown, compute_time_breakdown
from faceloom.curation._time.reading import iter_rows_and_stretches
from faceloom.curation._time.sources import SOURCE_KEY_COLUMNS, SOURCE_NUMBER_COLUMN, SourceSurvey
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
from faceloom.shards._contents.clips import ROW_COLUMN, ClipTable
from faceloom.shards._format.ledger_columns import CUT_COLUMN
from faceloom.shards._selecting.running_composition import RunningComposition
from faceloom.shards._selecting.scratch_sql import ScratchDatabase, open_scratch_database
from faceloom.shards._selecting.traits import COLUMNS as TRAIT_COLUMNS
from faceloom.shards._side_tables import receipts
from faceloom.shards.dataset import DatasetRecord

_LEAST_BLOCKS_FOR_TASKS = 128
_VALUES_SHOWN = 8
_FIRST_READ = (*receipts.COLUMNS, "outcome", "rule", "value", "threshold", "stage", "error", "message")


@dataclass(frozen=True)
class AuditPageRequest:
    """The arguments of :func:`write_page`, with what is known of its ``dataset``."""

    dataset: Path
    record: DatasetRecord
    config: CurationConfig
    most_rows: int
    review: int
    named: Sequence[str]
    shown: DisplayableSamples


@dataclass(frozen=True)
class OutcomeSummary:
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

    account: TimeBreakdown
    sources: TimelineSourceSampler
    incomplete: npt.NDArray[np.int64]
    tallies: dict[str, RuleTimeTally]
    """By rule, if every second was tried."""
    datasets: list[dict[str, Any]]
    """Ready for the page."""


@dataclass(frozen=True)
class LedgerSummary:
    """What a page needs of a ledger. ``makeup`` is ready for the page."""

    decided: OutcomeSummary
    makeup: dict[str, Any]
    spent: Spent

    def list_withheld(self, kept_out: receipts.KeptOut) -> set[int]:
        """The rows of the examples that must not be shown from their sources."""
        examples = self.decided.examples
        return {each.row for each, row in examples if each.row in self.spent.incomplete or kept_out.may_show(row)}


def summarise_ledger(
    asked: AuditPageRequest, stored: SampleFieldReader, say: Callable[[str], None], *, on_cluster: bool
) -> LedgerSummary:
    """Read the ledger. The other arguments and the errors are as in :func:`write_page`."""
    receipts.refuse_lanes_put_back(asked.dataset)
    if on_cluster and is_connected() and asked.record.manifest.blocks >= _LEAST_BLOCKS_FOR_TASKS:
        return _survey_on_cluster(asked)
    clip_table = ClipTable(asked.dataset)
    total = 0
    with open_scratch_database() as scratch:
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
                values = collect_added_values(asked.dataset, [*decisions.measures, *makeup.measures], batch)
                decisions.count(batch, values)
                makeup.count(batch, values)
                say(f"{batch[ROW_COLUMN][0].as_py() + len(batch):,} of {total:,} rows")
                yield batch

        spent = time.count(counted())
        return LedgerSummary(decisions.finish(), makeup.finish(stored), spent)


def _survey_on_cluster(asked: AuditPageRequest) -> LedgerSummary:
    root = asked.dataset.absolute()
    given = replace(asked, dataset=root), ClipTable(root)
    subjects: list[Callable[[AuditPageRequest, ClipTable], Any]] = [_read_decisions, _read_makeup, _read_time]
    decided, makeup, spent = map_tasks(lambda read: read(*given), subjects, "subject")
    # Commands name the dataset as the user does.
    decided.contents["added"]["dataset"] = quote_path(asked.dataset)
    notes = makeup["composition"]["notes"]
    notes[:] = [note.replace(str(root), str(asked.dataset)) for note in notes]
    return LedgerSummary(decided, makeup, spent)


def _read_decisions(asked: AuditPageRequest, clip_table: ClipTable) -> OutcomeSummary:
    with open_scratch_database() as scratch:
        decisions = _Decisions(asked, scratch)
        for batch in clip_table.iter_batches(decisions.first_columns):
            decisions.survey(batch)
        decisions.choose()
        for batch in clip_table.iter_batches():
            decisions.count(batch, collect_added_values(asked.dataset, decisions.measures, batch))
        return decisions.finish()


def _read_makeup(asked: AuditPageRequest, clip_table: ClipTable) -> dict[str, Any]:
    with open_scratch_database() as scratch:
        makeup = _Makeup(asked, scratch)
        for batch in clip_table.iter_batches(TRAIT_COLUMNS):
            makeup.count(batch, collect_added_values(asked.dataset, makeup.measures, batch))
        return makeup.finish(SampleFieldReader(asked.dataset))


def _read_time(asked: AuditPageRequest, clip_table: ClipTable) -> Spent:
    time = _Time(asked)
    for batch in clip_table.iter_batches(time.first_columns):
        time.survey(batch)
    return time.count(clip_table.iter_batches(time.columns))


class _Decisions:
    """Rules, statistics and examples. All batches go to :meth:`survey`, and after :meth:`choose` to :meth:`count`."""

    def __init__(self, asked: AuditPageRequest, scratch: ScratchDatabase) -> None:
        self._asked = asked
        self._kept_out = receipts.kept_out(asked.dataset)
        self._charts = None if asked.config._fills_shots else _ChartBuilder(asked.config)
        self._failures = _FailureTally()
        self._licences = _LicenceTally()
        self._rows = PageRowSampler(asked.config)
        self._added = AddedColumns(asked.dataset, asked.record, scratch)
        self._outcome: npt.NDArray[np.int8] = np.zeros(0, np.int8)
        self.first_columns, self.measures = (
            [*_FIRST_READ, CUT_COLUMN, *statistics_under(asked.config)],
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
        self._added.survey(batch, collect_added_values(asked.dataset, self.measures, batch))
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
        start = batch[ROW_COLUMN][0].as_py()
        self._rows.collect_chosen_rows(batch)
        kept = self._outcome[start : start + len(batch)] == KEPT
        if self._charts:
            self._charts.count(statistic_columns(batch, self._asked.config), kept)
        self._added.count(batch, values)

    def finish(self) -> OutcomeSummary:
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
        return OutcomeSummary(
            rows.total, failed, self._asked.shown.num_exported, contents, examples, rows.gallery.choose_rows()
        )


class _Makeup:
    """The composition and the people, which need only one reading."""

    def __init__(self, asked: AuditPageRequest, scratch: ScratchDatabase) -> None:
        self._composition = RunningComposition(asked.dataset, asked.record, scratch)
        self._people, self.measures = PeopleGalleryBuilder(asked.dataset, scratch), self._composition.measures

    def count(self, batch: pa.Table, values: Mapping[str, pa.Table]) -> None:
        self._people.add(batch, self._composition.add(batch, values))

    def finish(self, stored: SampleFieldReader) -> dict[str, Any]:
        return {"composition": self._composition.finish(_VALUES_SHOWN), "people": self._people.finish(stored)}


class _Time:
    """The account, the charts of a build's rules, and the sources that get a timeline."""

    def __init__(self, asked: AuditPageRequest) -> None:
        self._asked = asked
        self._seen = SourceSurvey()
        self._rules = RuleTallyBuilder(asked.config, asked.shown.dropped) if asked.config._fills_shots else None
        of_rules = ["outcome", "rule", "value", "threshold", "stretches", *self._rules.columns] if self._rules else []
        self.first_columns = [*SOURCE_KEY_COLUMNS, *of_rules]
        self.columns = list(dict.fromkeys([*TimelineSourceSampler.COLUMNS, *of_rules]))

    def survey(self, batch: pa.Table) -> None:
        self._seen.add(batch)
        if self._rules:
            self._rules.survey(batch)

    def count(self, batches: Iterable[pa.Table]) -> Spent:
        sources = self._seen.finish()
        rules = self._rules
        sample = TimelineSourceSampler(len(sources), self._asked.named)
        incomplete = [np.zeros(0, np.int64)]
        datasets = DatasetTally()
        narrow = (_select(batch, self.columns) for batch in batches)
        if rules:
            rules.choose()

        def stretches() -> Iterator[pa.Table]:
            for whole, table in iter_rows_and_stretches(self._asked.dataset, sources, narrow):
                sample.add(_select(whole, [*sample.COLUMNS, SOURCE_NUMBER_COLUMN]), table)
                datasets.add(whole, table)
                withheld = np.zeros(len(whole), bool)
                if (lost := flag_removed_samples(table, whole)).any():
                    gone = source_names(table.filter(lost)).dictionary
                    withheld = np.asarray(pc.is_in(source_names(whole), gone))
                    incomplete.append(whole[ROW_COLUMN].to_numpy()[withheld])
                if rules:
                    rules.count(whole, table, withheld)
                yield table

        account = compute_time_breakdown(stretches())
        return Spent(account, sample, np.concatenate(incomplete), rules.tallies if rules else {}, datasets.as_json())


def _select(table: pa.Table, columns: Iterable[str]) -> pa.Table:
    present = set(table.column_names)
    return table.select([name for name in columns if name in present])
