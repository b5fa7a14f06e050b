"""Find the samples of one or several datasets that may be used, and the reason for each that may not.

A new rule belongs in :func:`find_usable_samples`, and a new reader gets its samples from it.

The modules that compare datasets or evaluate conditions are imported on first use, so that opening one dataset does not
pay for them, and works without DuckDB and SciPy.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import combinations
from pathlib import Path
from typing import TYPE_CHECKING, Literal

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.id_index import is_among
from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.lineage.outdated import find_changes, refuse_outdated
from faceloom.lineage.stamps import read_input_stamps
from faceloom.shards.contents.table import SampleTable, Scope
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.left_out import DROPPED_REASON, make_left_out_rows
from faceloom.shards.decisions.stills import StillRow, resolve_still_decisions
from faceloom.shards.format.unfinished import refuse_unfinished_build

if TYPE_CHECKING:
    from faceloom.shards.query.vocabulary import Vocabulary
    from faceloom.usable.held_out import HeldOutSamples

Work = Literal["new", "resumed", "update"]
"""What the samples are needed for, which decides whether a dataset is refused as a whole.

- ``new``: a new reader, run or derivative. The build must be finished, a repack must be up to date, and
  datasets that are mixed must have completed each other's takedowns.
- ``resumed``: a run that has its own list of samples. Only a repack that has missed a takedown is refused.
- ``update``: a step of a command that is still changing the dataset, an update of an export, or a report. Nothing is
  refused, so a repack lacks the samples that its original has since dropped or replaced.
"""
_UNMATCHED_REASON = "does not meet the condition"


@dataclass(frozen=True)
class ExportedClips:
    """An export in a mix. It is compared through its dataset, which knows the footage of its clips.

    Attributes:
        table: A new table of that dataset's samples.
        checksum: Changes when the export does.
        read_clips: Returns the ``clip_id``, ``frames``, ``height`` and ``width`` of its clips.
    """

    table: SampleTable
    checksum: str
    read_clips: Callable[[], pa.Table]


@dataclass
class UsableSamples:
    """The answer of :func:`find_usable_samples` for one dataset.

    Attributes:
        table: The dataset's table of samples. Its scopes include all that was excluded, apart from the condition.
        exclusions: Phrases that count what only the other datasets have excluded, such as "2 samples whose footage
            another dataset supplies".
        export: The export that stands for the dataset in a mix, if any. It has already applied the dataset's own rules.
    """

    table: SampleTable
    scope: Scope
    where: str | None = None
    vocabulary: "Vocabulary | None" = None
    export: ExportedClips | None = None
    exclusions: list[str] = field(default_factory=list)
    _excluded_ids: list[pa.Array] = field(default_factory=list)

    @property
    def excluded_by_others(self) -> pa.ChunkedArray:
        """The ids of the samples that the other datasets exclude, whether or not this one leaves them out too."""
        return pa.chunked_array(self._excluded_ids, pa.string())

    @cached_property
    def matching_ids(self) -> pa.Array | None:
        """The ids that meet the condition, whether they are in the scope or not, or None if there is no condition."""
        if self.where is None:
            return None
        from faceloom.shards.query.where import select_ids

        return select_ids(self.table, self.where, self.scope, vocabulary=self.vocabulary)

    @cached_property
    def left_out(self) -> pa.Table:
        """The ``clip_id``, ``part`` and ``reason`` of each stored sample that may not be used."""
        rows = self.table.read_left_out(self.scope)
        if self.matching_ids is None:
            return rows
        in_scope = self.table.read(["clip_id", "part"], self.scope)
        unmatched = in_scope.filter(pc.invert(is_among(in_scope["clip_id"], self.matching_ids)))
        return pa.concat_tables([rows, make_left_out_rows(unmatched, _UNMATCHED_REASON)])

    def exclude(self, exclusion: "_Exclusion") -> None:
        """Leave out further samples, and count them in ``exclusions`` if training would have got any."""
        self._excluded_ids += exclusion.rows["clip_id"].chunks
        if num_new := self.table.sources.exclude(exclusion.rows, is_barred=exclusion.is_barred):
            self.exclusions.append(f"{pluralize(num_new, 'sample', grouped=True)} {exclusion.phrase}")


@dataclass(frozen=True)
class _Exclusion:
    """Samples that one rule leaves out of one dataset.

    Attributes:
        rows: The samples with their reasons.
        phrase: Describes the samples in a message, after their number.
        is_barred: Whether they are also outside the scope ``not_dropped``.
    """

    rows: pa.Table
    phrase: str
    is_barred: bool


@dataclass
class ComparisonCache:
    """Remembers what the datasets of a mix exclude from each other, until one of them changes."""

    state: object = None
    exclusions: list[tuple[int, _Exclusion]] = field(default_factory=list)


def find_usable_samples(
    datasets: Sequence[Path | SampleTable | ExportedClips],
    scope: Scope = "training",
    *,
    work: Work = "new",
    where: str | None = None,
    vocabulary: "Vocabulary | None" = None,
    held_out: "HeldOutSamples | None" = None,
    others: Sequence[Path] = (),
    is_thorough: bool = False,
    cache: ComparisonCache | None = None,
) -> list[UsableSamples]:
    """Return, for each of the datasets that are used together, the samples that may be used.

    The scope ``not_dropped``, which is for inspection, lacks what was taken down, dropped or replaced. The scope
    ``training``, which is also that of validation, further lacks the people whom ``--person`` did not choose, worse
    duplicates, and what is held out. A takedown, a drop, or a video that the condition excludes by name, counts in all
    datasets. The scope ``stored`` has every sample, and refuses nothing.

    Args:
        datasets: The folders of different datasets, new tables of their samples, or exports.
        where: An SQL condition that the samples must meet.
        vocabulary: The people and joined columns that it may name. By default, those of any of the datasets.
        held_out: The validation data of a training run.
        others: Further datasets of the same run, whose takedowns count too, apart from those of licences.
        is_thorough: Whether to make the checks that are too slow for every query: to look for the original of a repack
            in remote storage, and to compare every sample with the receipts.
        cache: Where to keep the comparison of several datasets for the next call with the same ones.

    Raises:
        UserError: If a file is lost or damaged, or if a dataset is unfit for this kind of work.
    """
    results = [
        UsableSamples(dataset.table, scope, where, export=dataset)
        if isinstance(dataset, ExportedClips)
        else UsableSamples(dataset if isinstance(dataset, SampleTable) else SampleTable(dataset), scope, where)
        for dataset in datasets
    ]
    tables = [result.table for result in results]
    if where is not None and vocabulary is None:
        from faceloom.shards.query.vocabulary import Vocabulary, read_vocabulary

        vocabulary = Vocabulary.join(read_vocabulary(table, where) for table in tables)
    for result in results:
        result.vocabulary = vocabulary
        if scope == "stored" or result.export:
            continue
        table = result.table
        refuse_unfit_dataset(table.root, work, table.record, searches_buckets=is_thorough)
        if is_thorough:
            table.sources.exclude(table.sources.find_taken_down(), is_barred=True)
        if work == "update":
            _exclude_dropped_in_originals(table)
    if len(tables) + len(others) > 1:
        _compare_datasets(results, others, where, cache, may_refuse=work == "new" and scope != "stored")
    if held_out is not None:
        for result in results:
            rows, phrase = held_out.find_shared(result.table)
            result.exclude(_Exclusion(rows, phrase, is_barred=False))
    return results


def find_usable_stills(root: Path) -> list[StillRow]:
    """Return the stills of a dataset that may be trained on.

    A still belongs to a face track, which may have no sample, so takedowns, drops and ``--person`` apply to that track.
    """
    return [row for row in resolve_still_decisions(root) if not row["left_out"]]


def refuse_unfit_dataset(
    root: Path, work: Work, record: DatasetRecord | None = None, *, searches_buckets: bool = False
) -> None:
    """Raise :class:`UserError` if no sample of a dataset may be used for this kind of work.

    :func:`find_usable_samples` does so itself. This is for callers that already have their list of samples.
    """
    # The samples of an incomplete dataset cannot be read anyway, and its table shows the progress.
    if work == "update" or (record is not None and not record.complete):
        return
    if work == "new":
        refuse_unfinished_build(root, (record or DatasetRecord.load(root)).checksum)
    refuse_outdated(root, record, only_takedowns=work == "resumed", searches_buckets=searches_buckets)


def _exclude_dropped_in_originals(table: SampleTable) -> None:
    """Bar the samples of a repack that one of its originals has dropped or replaced since it was made."""
    if table.record.repacked and (dropped_ids := find_changes(table.root, table.record).dropped_ids):
        rows = table.read(["clip_id", "part"], "stored")
        dropped_rows = rows.filter(is_among(rows["clip_id"], pa.array(dropped_ids, pa.string())))
        table.sources.exclude(make_left_out_rows(dropped_rows, DROPPED_REASON), is_barred=True)


def _compare_datasets(
    results: Sequence[UsableSamples],
    others: Sequence[Path],
    where: str | None,
    cache: ComparisonCache | None,
    *,
    may_refuse: bool,
) -> None:
    """Exclude from each dataset what another one has taken down, dropped or excluded by name, or supplies itself."""
    from faceloom.usable.comparison import compare_datasets
    from faceloom.usable.takedowns import find_taken_down_elsewhere, refuse_unshared_takedowns

    # A condition may depend on any table, and an unfinished dataset grows without a change to its record.
    tables = [result.table for result in results]
    is_cacheable = cache is not None and where is None and all(table.record.complete for table in tables)
    stamps = read_input_stamps([table.root for table in tables]) if is_cacheable else None
    state = stamps, may_refuse, [result.export and result.export.checksum for result in results]
    if cache is not None and stamps is not None and state == cache.state:
        for index, exclusion in cache.exclusions:
            results[index].exclude(exclusion)
        return

    exclusions = []

    def exclude(index: int, exclusion: _Exclusion) -> None:
        results[index].exclude(exclusion)
        exclusions.append((index, exclusion))

    def list_excluded(index: int) -> pa.Array:
        from faceloom.shards.query.where import list_excluded_ids

        try:
            return list_excluded_ids(tables[index], str(where), results[index].vocabulary)
        except UserError as error:
            if str(tables[index].root) not in str(error):
                error.args = (f"{tables[index].root}: {error}",)
            raise

    # Takedowns come first, so that no sample is left out in favour of one that is barred.
    if may_refuse:
        refuse_unshared_takedowns(tables)
    for index, rows in enumerate(find_taken_down_elsewhere(tables, others)):
        exclude(index, _Exclusion(rows, "that another dataset has taken down", is_barred=True))
    excluded_ids = [] if where is None else [list_excluded(index) for index in range(len(tables))]
    if any(map(len, excluded_ids)):
        from faceloom.usable.excluded import find_excluded_elsewhere

        for index, rows in find_excluded_elsewhere(tables, excluded_ids):
            exclude(index, _Exclusion(rows, "whose footage the condition excludes in another dataset", is_barred=True))
    pairs = combinations(range(len(tables)), 2)
    if comparisons := {(a, b): shared for a, b in pairs if (shared := compare_datasets(tables[a], tables[b]))}:
        from faceloom.usable.copies import SharedSamples

        shared_samples = SharedSamples(results, comparisons)
        for index, rows in shared_samples.iter_dropped():
            exclude(index, _Exclusion(rows, "whose footage was dropped in another dataset", is_barred=True))
        for index, rows in shared_samples.iter_needless():
            exclude(index, _Exclusion(rows, "whose footage another dataset supplies", is_barred=False))
    if cache is not None and stamps is not None:
        cache.state = state
        cache.exclusions = exclusions
