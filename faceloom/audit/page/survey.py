"""Summarise a dataset's ledger for the audit page, reading it in batches and in two passes.

The first pass finds the range of each histogram, and which rows and sources the page gets. The second pass counts the
values and collects those rows. In between, only a few numbers per row are held in memory.

There are three independent subjects: the decisions on the rows, the composition of the samples, and how the footage's
time was spent. In one process they share the two passes. For a large dataset on a cluster, each is a separate task.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit.page.added_columns import AddedColumns, collect_added_values
from faceloom.audit.page.contents import FailureTally, LicenceTally
from faceloom.audit.page.displayable_samples import DisplayableSamples
from faceloom.audit.page.examples import Example
from faceloom.audit.page.fields import SampleFieldReader
from faceloom.audit.page.people import PeopleGalleryBuilder
from faceloom.audit.page.rows import PageRowSampler
from faceloom.audit.page.rules.tally import RuleTallyBuilder, RuleTimeTally
from faceloom.audit.page.timelines.build import flag_removed_samples
from faceloom.audit.page.timelines.sampler import TimelineSourceSampler
from faceloom.audit.sync_shifts import ShiftTally
from faceloom.curation.accounting.account import TimeBreakdown, compute_time_breakdown
from faceloom.curation.accounting.sources import SOURCE_KEY_COLUMNS, SOURCE_NUMBER_COLUMN, SourceSurvey
from faceloom.curation.accounting.stretch_reader import iter_rows_and_stretches
from faceloom.curation.accounting.table import conform_ledger_columns, source_names
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.redecide import KEPT
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.runtime.tasks import is_connected, map_tasks
from faceloom.shards.contents.ledger_table import ROW_COLUMN, LedgerTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.photos import drop_photo_stretches
from faceloom.shards.format.source_identity import NAME_COLUMNS, SourceNames
from faceloom.shards.query.running_composition import RunningComposition
from faceloom.shards.query.scratch_sql import ScratchDatabase, open_scratch_database
from faceloom.shards.query.traits import COLUMNS as TRAIT_COLUMNS
from faceloom.shards.side_tables import receipts

_MIN_BLOCKS_FOR_TASKS = 128
"""A dataset with fewer blocks is read in this process even on a cluster."""
_MAX_LISTED_VALUES = 8
"""The number of values that are listed for each trait in the composition of the samples."""
_FIRST_PASS_COLUMNS = (*receipts.COLUMNS, "outcome", "rule", "value", "threshold", "stage", "error", "message")
"""The columns that identify a row for the receipts, and those that record its decision or its failure."""

DATASETS_SHOWN = 40
"""The maximum number of input datasets that the page lists. Beyond that, the last entry combines the remaining ones."""


class DatasetTally:
    """Counts the seconds and the videos of each input dataset, by outcome.

    An input dataset is a value of the ledger's column ``dataset``. The page ranks them by the seconds that they have
    lost.
    """

    def __init__(self) -> None:
        self._seconds: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._clips: defaultdict[str, Counter[str]] = defaultdict(Counter)

    def add(self, rows: pa.Table, stretches: pa.Table) -> None:
        """Count a batch of ledger rows and their stretches. The rows of a video's further samples do not count as videos."""
        # A video's own row also stands for its first sample. Each further sample has a row whose `of_clip` names the
        # video. Photos count as entries, but add no seconds.
        keys = ["dataset", "outcome"]
        video_rows = rows.select(keys).filter(pc.is_null(conform_ledger_columns(rows)["of_clip"]))
        for totals, table, aggregation in (
            (self._clips, video_rows, ("outcome", "count")),
            (self._seconds, drop_photo_stretches(stretches), ("seconds", "sum")),
        ):
            for group in table.group_by(keys, use_threads=False).aggregate([aggregation]).to_pylist():
                totals[group["dataset"]][group["outcome"]] += group["_".join(aggregation)]

    def as_json(self) -> list[dict[str, Any]]:
        """Return one entry per dataset, starting with the one that has lost the most time.

        An entry has the dataset's ``name``, its total ``seconds``, its ``lost`` seconds, and its number of ``clips`` by
        outcome. If there are too many datasets, the last entry sums the remaining ones, and has their number as
        ``others`` instead of a name.
        """
        names = sorted({*self._clips, *self._seconds}, key=lambda name: (-self._describe([name])["lost"], name))
        listed_names = names if len(names) <= DATASETS_SHOWN else names[: DATASETS_SHOWN - 1]
        others = (
            [self._describe(other_names) | {"others": len(other_names)}]
            if (other_names := names[len(listed_names) :])
            else []
        )
        return [*(self._describe([name]) | {"name": name} for name in listed_names), *others]

    def _describe(self, names: list[str]) -> dict[str, Any]:
        """Return the combined seconds, lost seconds and video counts of the named datasets."""
        seconds, video_counts = (
            sum((totals[name] for name in names), Counter[str]()) for totals in (self._seconds, self._clips)
        )
        lost_s = seconds.total() - seconds["kept"]
        return {
            "seconds": round(seconds.total(), 3),
            "lost": round(lost_s, 3),
            "clips": dict(sorted(video_counts.items())),
        }


@dataclass(frozen=True)
class AuditPageRequest:
    """The dataset and the options for which an audit page is written.

    Attributes:
        config: The configuration that the dataset was made with.
        max_rows: The maximum number of samples whose added columns are embedded in the page.
        review: The minimum number of examples.
        requested_names: The ids of ledger rows or source keys whose stretches should all get a thumbnail.
        displayable: Determines which samples may be shown. It receives the batches of the first pass.
    """

    dataset: Path
    record: DatasetRecord
    config: CurationConfig
    max_rows: int
    review: int
    requested_names: Sequence[str]
    displayable: DisplayableSamples


@dataclass(frozen=True)
class OutcomeSummary:
    """What the page shows about the decisions in the ledger.

    Attributes:
        rows: The number of ledger rows.
        exported: The number of samples that are exported and not dropped.
        contents: The page's JSON data for counts, failures, licences and added columns.
        examples: Each example with its ledger row, which includes ``BLOCK_COLUMN``.
        gallery: The ledger rows of the samples in the gallery at the top of the page.
        source_names: Gives the name by which the whole page calls a source.
    """

    rows: int
    exported: int
    contents: dict[str, Any]
    examples: list[tuple[Example, dict[str, Any]]]
    gallery: list[dict[str, Any]]
    source_names: SourceNames


@dataclass(frozen=True)
class TimeSummary:
    """What the page shows about how the footage's time was spent.

    Attributes:
        account: The total time for each outcome and reason.
        sources: The sampler that holds the rows of the sources that get a timeline.
        incomplete: The ledger row numbers of all sources from which samples were removed.
    """

    account: TimeBreakdown
    sources: TimelineSourceSampler
    incomplete: npt.NDArray[np.int64]
    tallies: dict[str, RuleTimeTally]
    """The kept and lost time by rule name."""
    datasets: list[dict[str, Any]]
    """The page's JSON data for the table of input datasets."""


@dataclass(frozen=True)
class LedgerSummary:
    """Everything that the audit page needs from a ledger.

    Attributes:
        composition: The page's JSON data for the ``composition`` of the samples and for the gallery of ``people``.
    """

    outcome_summary: OutcomeSummary
    composition: dict[str, Any]
    time_summary: TimeSummary

    def list_withheld(self, kept_out: receipts.TakedownKeys) -> set[int]:
        """Return the row numbers of the examples whose source must not be shown, because it may show somebody who was
        taken down.

        That is assumed if samples of the source were removed for any reason, or if a receipt names the source.

        Args:
            kept_out: The dataset's receipts. Its ``may_show`` is True if a row's file may show a person who was taken
                down.
        """
        examples = self.outcome_summary.examples
        return {
            example.row
            for example, row in examples
            if example.row in self.time_summary.incomplete or kept_out.may_show(row)
        }


def summarise_ledger(
    request: AuditPageRequest,
    field_reader: SampleFieldReader,
    report_progress: Callable[[str], None],
    *,
    on_cluster: bool,
) -> LedgerSummary:
    """Read the ledger, and return everything that the audit page needs from it.

    Args:
        report_progress: Receives progress messages.
        on_cluster: Whether the cluster's nodes can read the dataset. A large ledger is then read by tasks, if this
            process has joined a cluster.

    Raises:
        UserError: If the ledger is empty or unreadable, or if the dataset still has videos or faces that were taken
            down.
    """
    # Footage that was taken down can return, for example from a backup. A face without samples has no ledger row, so
    # the table of people is checked here, and the rows in the first pass.
    receipts.refuse_face_tracks_put_back(request.dataset)
    if on_cluster and is_connected() and request.record.manifest.blocks >= _MIN_BLOCKS_FOR_TASKS:
        return _survey_on_cluster(request)

    ledger_table = LedgerTable(request.dataset)
    num_rows = 0
    with open_scratch_database() as scratch:
        decision_survey = _DecisionSurvey(request, scratch)
        composition_survey = _MakeupSurvey(request, scratch)
        time_survey = _TimeSurvey(request)
        for batch in ledger_table.iter_batches(
            dict.fromkeys([*decision_survey.first_columns, *time_survey.first_columns])
        ):
            decision_survey.survey(batch)
            time_survey.survey(batch)
            num_rows += len(batch)
            report_progress(f"{num_rows:,} rows")
        decision_survey.choose()

        def iter_counted_batches() -> Iterator[pa.Table]:
            """Yield each batch of the second pass, after counting its decisions and its composition."""
            for batch in ledger_table.iter_batches():
                values = collect_added_values(
                    request.dataset, [*decision_survey.measures, *composition_survey.measures], batch
                )
                decision_survey.count(batch, values)
                composition_survey.count(batch, values)
                report_progress(f"{batch[ROW_COLUMN][0].as_py() + len(batch):,} of {num_rows:,} rows")
                yield batch

        # The time survey drives the second pass, and the other two count each batch as it goes by.
        time_summary = time_survey.count(iter_counted_batches())
        return LedgerSummary(decision_survey.finish(), composition_survey.finish(field_reader), time_summary)


def _survey_on_cluster(request: AuditPageRequest) -> LedgerSummary:
    """Summarise the ledger with one cluster task for each of the three subjects."""
    root = request.dataset.absolute()
    task_request = replace(request, dataset=root)
    ledger_table = LedgerTable(root)
    subject_readers: list[Callable[[AuditPageRequest, LedgerTable], Any]] = [
        _read_decisions,
        _read_composition,
        _read_time,
    ]
    outcome_summary, composition, time_summary = map_tasks(
        lambda read: read(task_request, ledger_table), subject_readers, "subject"
    )
    # The tasks needed an absolute path, but the commands on the page should name the dataset as the user did.
    outcome_summary.contents["added"]["dataset"] = quote_path(request.dataset)
    notes = composition["composition"]["notes"]
    notes[:] = [note.replace(str(root), str(request.dataset)) for note in notes]
    return LedgerSummary(outcome_summary, composition, time_summary)


def _read_decisions(request: AuditPageRequest, clip_table: LedgerTable) -> OutcomeSummary:
    """Summarise the decisions on the ledger's rows, in two passes of its own."""
    with open_scratch_database() as scratch:
        survey = _DecisionSurvey(request, scratch)
        for batch in clip_table.iter_batches(survey.first_columns):
            survey.survey(batch)
        survey.choose()
        for batch in clip_table.iter_batches():
            survey.count(batch, collect_added_values(request.dataset, survey.measures, batch))
        return survey.finish()


def _read_composition(request: AuditPageRequest, clip_table: LedgerTable) -> dict[str, Any]:
    """Return the composition of the samples and the gallery of people as JSON data, in one pass of its own."""
    with open_scratch_database() as scratch:
        survey = _MakeupSurvey(request, scratch)
        for batch in clip_table.iter_batches(TRAIT_COLUMNS):
            survey.count(batch, collect_added_values(request.dataset, survey.measures, batch))
        return survey.finish(SampleFieldReader(request.dataset))


def _read_time(request: AuditPageRequest, clip_table: LedgerTable) -> TimeSummary:
    """Summarise how the footage's time was spent, in two passes of its own."""
    survey = _TimeSurvey(request)
    for batch in clip_table.iter_batches(survey.first_columns):
        survey.survey(batch)
    return survey.count(clip_table.iter_batches(survey.columns))


class _DecisionSurvey:
    """Collects the counts of the outcomes, the examples, the failures, the licences and the added columns.

    Pass every batch to :meth:`survey`, call :meth:`choose`, and then pass every batch to :meth:`count`.

    Attributes:
        first_columns: The ledger columns that the first pass needs.
        measures: The measures whose values :meth:`count` needs.
    """

    def __init__(self, request: AuditPageRequest, scratch: ScratchDatabase) -> None:
        self._request = request
        self._scratch = scratch
        self._kept_out = receipts.read_takedown_keys(request.dataset)
        self._failures = FailureTally()
        self._licences = LicenceTally()
        self._shifts = ShiftTally()
        self._row_sampler = PageRowSampler(request.config, request.review)
        self._added_columns = AddedColumns(request.dataset, request.record, scratch)
        self.first_columns = [*_FIRST_PASS_COLUMNS, *(["stretches"] if request.review else [])]
        self.measures = self._added_columns.measures

    def survey(self, batch: pa.Table) -> None:
        """Process a batch in the first pass. Raise :class:`UserError` if it has a video that was taken down."""
        request = self._request

        # Check the loaded receipts first, because `refuse_put_back` would read them again for every batch.
        if self._kept_out.rows(batch).any():
            receipts.refuse_put_back(request.dataset, batch)
        self._row_sampler.survey(batch)
        self._added_columns.survey(batch, collect_added_values(request.dataset, self.measures, batch))
        self._failures.add(batch)
        self._licences.add(batch)
        self._scratch.append("source_names", batch.select(NAME_COLUMNS))
        request.displayable.add(batch)

    def choose(self) -> None:
        """Choose the rows for the page, between the two passes. Raise :class:`UserError` if the ledger is empty."""
        request = self._request
        row_sampler = self._row_sampler
        if not row_sampler.total:
            raise UserError(
                f"the ledger of {request.dataset} has no rows yet; run the same `build` or `curate` command until it "
                "finishes a block"
            )
        outcomes = row_sampler.choose(request.displayable.get_row_mask())
        example_rows = [example.row if example.has_row_values else None for example in row_sampler.examples]
        self._added_columns.choose(outcomes == KEPT, example_rows, request.max_rows)

    def count(self, batch: pa.Table, values: Mapping[str, pa.Table]) -> None:
        """Process a batch in the second pass. ``values`` is the result of :func:`collect_added_values` for it."""
        self._row_sampler.collect_chosen_rows(batch)
        self._shifts.add(batch)
        self._added_columns.count(batch, values)

    def finish(self) -> OutcomeSummary:
        """Return the summary of the decisions, after the second pass."""
        row_sampler = self._row_sampler
        row_sampler.gallery.look_up_people(self._request.dataset)
        source_names = self._find_source_names() if row_sampler.num_datasets > 1 else SourceNames()
        contents = {
            **row_sampler.as_json(),
            "failures": self._failures.as_json(source_names),
            "licences": self._licences.as_json(),
            "shifts": self._shifts.describe(map(source_names.format_row, self._shifts.largest)),
            "added": self._added_columns.as_json(),
        }
        examples = [(example, row_sampler.shown[example.row]) for example in row_sampler.examples]
        return OutcomeSummary(
            row_sampler.total,
            self._request.displayable.num_exported,
            contents,
            examples,
            row_sampler.gallery.choose_rows(),
            source_names,
        )

    def _find_source_names(self) -> SourceNames:
        """Find the keys that several input datasets have, among the sources of the first pass."""
        tables = self._scratch.select(
            "SELECT source_key FROM source_names GROUP BY 1 HAVING min(dataset) < max(dataset)"
        )
        return SourceNames(frozenset(key for table in tables for key in table["source_key"].to_pylist()))


class _MakeupSurvey:
    """Collects the composition of the samples and the gallery of people, which need only one pass.

    Attributes:
        measures: The measures whose values :meth:`count` needs.
    """

    def __init__(self, request: AuditPageRequest, scratch: ScratchDatabase) -> None:
        self._composition = RunningComposition(request.dataset, request.record, scratch)
        self._people = PeopleGalleryBuilder(request.dataset, scratch)
        self.measures = self._composition.measures

    def count(self, batch: pa.Table, values: Mapping[str, pa.Table]) -> None:
        """Add the samples of a batch. ``values`` is the result of :func:`collect_added_values` for it."""
        # The composition's `add` returns a description of the batch's samples, which the gallery reuses.
        self._people.add(batch, self._composition.add(batch, values))

    def finish(self, field_reader: SampleFieldReader) -> dict[str, Any]:
        """Return the page's ``composition`` and ``people`` as JSON data."""
        return {
            "composition": self._composition.finish(_MAX_LISTED_VALUES),
            "people": self._people.finish(field_reader),
        }


class _TimeSurvey:
    """Collects the time per outcome, the data for the charts of the rules, and the sources that get a timeline.

    Attributes:
        first_columns: The ledger columns that :meth:`survey` needs.
        columns: The ledger columns that :meth:`count` needs.
    """

    def __init__(self, request: AuditPageRequest) -> None:
        self._page_request = request
        self._source_survey = SourceSurvey()
        self._rule_tallies = RuleTallyBuilder(request.config, request.displayable.dropped)
        rule_columns = ["outcome", "rule", "value", "threshold", "stretches", *self._rule_tallies.columns]
        self.first_columns = [*SOURCE_KEY_COLUMNS, *rule_columns]
        self.columns = list(dict.fromkeys([*TimelineSourceSampler.COLUMNS, *rule_columns]))

    def survey(self, batch: pa.Table) -> None:
        """Record the sources and the range of each rule's values in a batch, in the first pass."""
        self._source_survey.add(batch)
        self._rule_tallies.survey(batch)

    def count(self, batches: Iterable[pa.Table]) -> TimeSummary:
        """Consume all batches of the second pass, and return how the footage's time was spent."""
        source_index = self._source_survey.finish()
        rule_tallies = self._rule_tallies
        source_sampler = TimelineSourceSampler(len(source_index), self._page_request.requested_names)
        incomplete_rows = [np.zeros(0, np.int64)]
        datasets = DatasetTally()
        narrow_batches = (_select_present_columns(batch, self.columns) for batch in batches)
        rule_tallies.choose()

        def iter_counted_stretches() -> Iterator[pa.Table]:
            """Yield tables with the stretches of whole sources, after passing each to the other collectors."""
            for source_rows, stretch_table in iter_rows_and_stretches(
                self._page_request.dataset, source_index, narrow_batches
            ):
                source_sampler.add(
                    _select_present_columns(source_rows, [*source_sampler.COLUMNS, SOURCE_NUMBER_COLUMN]), stretch_table
                )
                datasets.add(source_rows, stretch_table)

                # Withhold every row of a source that has lost samples, because a takedown may have removed them.
                is_withheld = np.zeros(len(source_rows), bool)
                if (is_removed := flag_removed_samples(stretch_table, source_rows)).any():
                    incomplete_sources = source_names(stretch_table.filter(is_removed)).dictionary
                    is_withheld = np.asarray(pc.is_in(source_names(source_rows), incomplete_sources))
                    incomplete_rows.append(source_rows[ROW_COLUMN].to_numpy()[is_withheld])
                rule_tallies.count(source_rows, stretch_table, is_withheld)
                yield stretch_table

        breakdown = compute_time_breakdown(iter_counted_stretches())
        return TimeSummary(
            breakdown,
            source_sampler,
            np.concatenate(incomplete_rows),
            rule_tallies.tallies,
            datasets.as_json(),
        )


def _select_present_columns(table: pa.Table, columns: Iterable[str]) -> pa.Table:
    """Return those of the named columns that the table has."""
    present_names = set(table.column_names)
    return table.select([name for name in columns if name in present_names])
