"""The object that :func:`faceloom.open` returns for a list of datasets, which is called a *mix*.

The inherited ``torch``, ``loader`` and ``webdataset`` get their samples from ``open_sample_dataset`` and ``select_samples``,
which the mix overrides to combine the results of its members.
"""

import copy
import functools
import logging
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, NoReturn

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.id_index import is_among
from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.lineage.stamps import read_input_stamps
from faceloom.reading.dataset import Dataset, NothingFound
from faceloom.reading.export import ExportDataset
from faceloom.reading.mix.keys import DATASET_INDEX_KEY, DATASET_STATES_KEY, ID_COLUMNS, MixKeys, parse_key
from faceloom.reading.mix.selection import MixedSelection
from faceloom.reading.notebook import NotebookSample, render_html_table
from faceloom.reading.packages import explain_missing_package
from faceloom.reading.selection import SelectedSamples
from faceloom.shards.contents.table import SampleTable, Scope
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.build_folder import DATASET_FOLDER
from faceloom.shards.format.dataset_path import is_build
from faceloom.shards.plan import DatasetShape, compute_quotas
from faceloom.shards.query.vocabulary import Vocabulary
from faceloom.storage.storage_errors import scrubbed
from faceloom.usable.samples import ComparisonCache, ExportedClips, find_usable_samples, refuse_unfit_dataset

if TYPE_CHECKING:
    from faceloom.reading.sample_dataset import SampleDataset
    from faceloom.shards.cache import ShardCache

logger = logging.getLogger(__name__)


class _StoredIds(NamedTuple):
    """The ids of the samples in one version of a mix's datasets. All tables are keyed by the index of their dataset.

    Attributes:
        rows: The ``clip_id`` and ``part`` of the stored samples, in the order of the tars.
        rows_by_scope: A cache for :meth:`DatasetMix._list_rows`. It maps a scope to a pair: the result of
            :func:`read_input_stamps` when the rows were chosen, and those of ``rows`` that are in the scope.
    """

    records: dict[int, DatasetRecord]
    rows: dict[int, pa.Table]
    keys: MixKeys
    rows_by_scope: dict[Scope, tuple[object, dict[int, pa.Table]]]


class DatasetMix(Dataset):
    """Several datasets behind the interface of one.

    ``scope`` and ``where`` apply to each dataset, and ``__dataset__`` in a sample is the index of its dataset. The
    scope ``"training"`` has shared footage only once, even if it was encoded again. Footage that was dropped in one
    dataset is excluded from all. So is footage that ``where`` singles out for exclusion, as ``source_key <> 'a.mp4'``
    does. A mix is refused if one dataset has missed a takedown in another. If an
    earlier dataset uses a sample's id for another video, the sample's ``__key__`` is ``ID@INDEX``.

    Attributes:
        datasets: The members of the mix.
        weights: One weight per dataset, or None. They apply only where samples are drawn: in :meth:`loader`, and in the
            sampler of :meth:`torch`.
    """

    def __init__(self, datasets: Sequence[Dataset], weights: Sequence[float] | None) -> None:
        self.datasets = tuple(datasets)
        self._cached_ids: tuple[dict[int, str], _StoredIds] | None = None
        self._comparison = ComparisonCache()
        self.weights = None if weights is None else _check_weights(weights, len(datasets))

        # Convert the weights to quotas: each dataset's whole number of draws out of every 4096. Only the weight and a
        # name for errors are needed, so the shard sizes are empty.
        weighted_datasets = zip(datasets, self.weights or (), strict=False)
        self._quotas = (
            compute_quotas([DatasetShape(str(dataset.path), (), weight) for dataset, weight in weighted_datasets])
            if self.weights
            else None
        )

        # Reject a dataset that is listed twice. The checksum of its list of tars reveals it even under another path.
        datasets_by_checksum: dict[str, Dataset] = {}
        for dataset in datasets:
            if (first := datasets_by_checksum.setdefault(dataset.read_checksum(), dataset)) is not dataset:
                raise UserError(
                    f"{first.path} and {dataset.path} are the same dataset; list it once, and give it a larger weight"
                )

    @property
    def path(self) -> NoReturn:  # type: ignore[override]
        """Unavailable for a mix, which has several paths. Reading it raises :class:`UserError`."""
        raise UserError("a mix has no path; each of its `datasets` has one")

    def count(self, scope: Scope = "training") -> int:
        """Return the total number of samples in ``scope``, regardless of the weights."""
        datasets = self.datasets if scope == "stored" else self._open_members(scope)
        return sum(dataset.count(scope) for dataset in datasets)

    def batches(
        self, columns: Sequence[str] | None = None, *, where: str | None = None, scope: Scope = "training"
    ) -> pa.RecordBatchReader:
        """Stream the rows of one dataset after another.

        If all columns are read, those that a dataset lacks are null in its rows.
        """
        requested_columns = [columns] if isinstance(columns, str) else columns

        # The members do not have the column `__dataset__`. If only that is requested, read the ids to get the rows.
        member_columns = (
            None
            if requested_columns is None
            else [name for name in requested_columns if name != DATASET_INDEX_KEY] or ["clip_id"]
        )
        readers = []
        datasets = self._open_members(scope, where)
        for dataset in datasets:
            with _name_dataset_in_errors(dataset):
                readers.append(dataset.batches(member_columns, where=where, scope=scope))
        try:
            schema = pa.unify_schemas([reader.schema for reader in readers], promote_options="permissive")
        except pa.ArrowException as error:
            raise UserError(f"the tables of {self} have incompatible columns ({error}); select other columns") from None

        # When all columns are read, a member omits those of an added measure or table that is unfinished or outdated.
        # If another member has these columns, raise an error for the member that omits them, instead of filling its
        # rows with nulls.
        for dataset in datasets if member_columns is None else ():
            if isinstance(dataset, ExportDataset):
                continue
            with _name_dataset_in_errors(dataset):
                dataset.find_usable(scope).table.require_complete_measures(schema.names)
        schema = schema.append(pa.field(DATASET_INDEX_KEY, pa.int64()))
        schema = schema if requested_columns is None else pa.schema(map(schema.field, dict.fromkeys(requested_columns)))
        batches = (_conform_to_schema(batch, index, schema) for index, reader in enumerate(readers) for batch in reader)
        return pa.RecordBatchReader.from_batches(schema, batches)

    def sample(self, which: int | str = 0, *, scope: Scope = "training") -> NotebookSample:
        """Read one sample, by its row number in :meth:`samples` or by its id.

        Exactly one of the datasets must have the id, unless it is written as ``ID@INDEX`` with the index of its dataset.
        """
        # Only the ids of the samples and their blocks are cached. The sample itself, with its labels, is read from the
        # current files.
        stored = self._read_stored_ids()
        if isinstance(which, str):
            index, sample = self._read_by_key(which, stored)
        else:
            index, sample = self._read_by_row(which, scope, stored)
        key = stored.keys.get_key(index, sample["__key__"])
        return NotebookSample(sample | {"__key__": key, DATASET_INDEX_KEY: index})

    def _read_by_key(self, key: str, stored: _StoredIds) -> tuple[int, NotebookSample]:
        """Read the sample with an id or an ``ID@INDEX``, and return its dataset's index and the sample."""
        matches = {}
        clip_id, dataset_indices = parse_key(key, len(self.datasets))
        for index in dataset_indices:
            dataset = self.datasets[index]
            with suppress(NothingFound):
                if isinstance(dataset, ExportDataset):
                    matches[index] = dataset.sample(clip_id)
                elif blocks := stored.rows[index].filter(pc.field("clip_id") == clip_id)["part"].to_pylist():
                    matches[index] = dataset.read_sample_by_id(clip_id, blocks)
        if len(matches) != 1:
            dataset_names = " and ".join(f"datasets[{index}]" for index in matches)
            remedy = (
                f"specify one of {dataset_names}, for example with '{key}@{min(matches)}'"
                if matches
                else "samples(['clip_id']) lists all ids"
            )
            raise UserError(f"{self} has {len(matches) or 'no'} samples with the id {key!r}; {remedy}")
        return matches.popitem()

    def _read_by_row(self, which: int, scope: Scope, stored: _StoredIds) -> tuple[int, NotebookSample]:
        """Read the sample in a row of :meth:`samples`, and return its dataset's index and the sample."""
        has_exports = any(isinstance(dataset, ExportDataset) for dataset in self.datasets)
        members = self._open_members(scope) if has_exports else self.datasets
        rows_by_dataset = self._list_rows(scope, stored)
        counts = [
            len(rows_by_dataset[index]) if index in rows_by_dataset else dataset.count(scope)
            for index, dataset in enumerate(members)
        ]
        if not -sum(counts) <= which < sum(counts):
            raise IndexError(f"sample {which} of {sum(counts)}")
        index = 0
        row = which % sum(counts)
        while row >= counts[index]:
            row -= counts[index]
            index += 1
        if index not in rows_by_dataset:
            return index, members[index].sample(row, scope=scope)
        (place,) = rows_by_dataset[index].slice(row, 1).to_pylist()
        return index, self.datasets[index].read_sample_by_id(place["clip_id"], [place["part"]])

    def _list_rows(self, scope: Scope, stored: _StoredIds) -> dict[int, pa.Table]:
        """Return the ``clip_id`` and ``part`` of the samples in ``scope``, for each member that is not an export.

        The scope is worked out again only if a file on which it depends has changed since the previous call.
        """
        datasets = {
            index: dataset for index, dataset in enumerate(self.datasets) if not isinstance(dataset, ExportDataset)
        }
        if scope == "stored":
            return {index: stored.rows[index] for index in datasets}

        # The stamps are read first, so that a change during the work is noticed by the next call. They do not
        # cover exports.
        has_exports = len(datasets) < len(self.datasets)
        stamps = None if has_exports else read_input_stamps([dataset.path for dataset in datasets.values()])
        cached = stored.rows_by_scope.get(scope)
        if cached and stamps is not None and cached[0] == stamps:
            for index, dataset in datasets.items():  # The stamps do not cover the originals of a repack.
                refuse_unfit_dataset(dataset.path, "new", stored.records[index])
            return cached[1]
        members = self._open_members(scope)
        rows_by_dataset = {}
        for index in datasets:
            left_out_ids = members[index].find_usable(scope).left_out["clip_id"]
            rows = stored.rows[index]
            rows_by_dataset[index] = rows.filter(pc.invert(is_among(rows["clip_id"], left_out_ids)))
        stored.rows_by_scope[scope] = (stamps, rows_by_dataset)
        return rows_by_dataset

    def search(self, *_: Any, **__: Any) -> NoReturn:
        """Raise :class:`UserError`, because the vectors for searching belong to the individual datasets."""
        raise UserError("a mix cannot be searched; call search() on each of its `datasets`")

    def sql(self, query: str) -> NoReturn:  # noqa: ARG002
        """Raise :class:`UserError`, because the SQL views belong to the individual datasets."""
        raise UserError("a mix has no SQL views; use samples(where=…), or call sql() on each of its `datasets`")

    def select_samples(self, fields: Sequence[str] | None, where: str | None, scope: Scope) -> SelectedSamples:
        """Select the samples of all datasets for :meth:`webdataset`. Raises :class:`UserError` if the mix has weights."""
        if self.weights:
            raise UserError(
                "webdataset() yields each sample once, and does not support weights; use loader(), or torch() with "
                "its sampler"
            )
        selections = self._map_datasets(lambda dataset: dataset.select_samples(fields, where, scope), scope, where)
        return MixedSelection(
            {index: selection for index, selection in enumerate(selections) if selection is not None},
            self._read_stored_ids().keys,
        )

    def open_sample_dataset(
        self,
        fields: Sequence[str],
        where: str | None,
        scope: Scope,
        audio_rate: int,
        cache: "ShardCache | None",
        state: Mapping[str, Any] | None,
    ) -> "SampleDataset":
        """Open the decoded samples of all datasets for :meth:`torch` and :meth:`loader`.

        Raises:
            UserError: If ``state``, the state of a loader to resume, does not have an entry for each dataset.
        """
        with explain_missing_package("torch()"):
            from faceloom.reading.mix.sample_dataset import MixedSampleDataset

        def open_sample_dataset(dataset: Dataset, dataset_state: Mapping[str, Any] | None = None) -> "SampleDataset":
            return dataset.open_sample_dataset(fields, where, scope, audio_rate, cache, dataset_state)

        if not state:
            return MixedSampleDataset(
                self._map_datasets(open_sample_dataset, scope, where), self._quotas, self._read_stored_ids().keys
            )

        # A mix stores one state per dataset, with None for one that had no samples, which is impossible with weights.
        # The state of a run on a single dataset counts as a list of one.
        states = state.get(DATASET_STATES_KEY, [state])
        if len(states) != len(self.datasets) or (self.weights and not all(states)):
            raise UserError(
                f"the state belongs to a run on {pluralize(sum(map(bool, states)), 'dataset')}, not on {self}; open the "
                "datasets of that run, or start a new one"
            )
        opened_datasets = [
            open_sample_dataset(member, dataset_state) if dataset_state else None
            for member, dataset_state in zip(self.datasets, states, strict=True)
        ]
        return MixedSampleDataset(opened_datasets, self._quotas, self._read_stored_ids().keys)

    def _map_datasets[T](self, function: Callable[[Dataset], T], scope: Scope, where: str | None) -> list[T | None]:
        """Call a function on each dataset and return the results, with None and a warning for a dataset without samples.

        Raises:
            UserError: If no dataset has samples. With weights, a single empty dataset is an error too, because it
                cannot supply its proportion.
        """
        results: list[T | None] = []
        empty_reasons = []
        for dataset in self._open_members(scope, where):
            try:
                with _name_dataset_in_errors(dataset):
                    results.append(function(dataset))
            except NothingFound as error:
                if self.weights:
                    raise UserError(f"{error}; remove it and its weight from the mix") from None
                results.append(None)
                empty_reasons.append(str(error))
        if len(empty_reasons) == len(results):
            raise UserError("; ".join(empty_reasons))
        for reason in empty_reasons:
            logger.warning("%s; the mix continues without it", reason)
        return results

    def _open_members(self, scope: Scope, where: str | None = None) -> list[Dataset]:
        """Return shallow copies of the members for one call, each with the samples that the mix may use."""
        members = [copy.copy(dataset) for dataset in self.datasets]

        # A condition may name a person or a joined column that only one member has.
        vocabulary = None if where is None else Vocabulary.join(member.read_vocabulary(where) for member in members)
        for member in members:
            if isinstance(member, ExportDataset):
                member.vocabulary_in_mix = vocabulary

        roots = [member.path for member in members if not isinstance(member, ExportDataset)]
        compared: list[tuple[Dataset, Path | ExportedClips]] = []
        for member in members:
            if not isinstance(member, ExportDataset):
                compared.append((member, member.path))
            elif clips := member.find_clips(roots):
                compared.append((member, clips))
            else:
                _warn_of_uncompared(member.path)
        with explain_missing_package("where="):
            datasets = [dataset for _, dataset in compared]
            results = find_usable_samples(datasets, scope, where=where, vocabulary=vocabulary, cache=self._comparison)
        for (member, _), usable in zip(compared, results, strict=True):
            if not isinstance(member, ExportDataset):
                member.usable_in_mix = usable
            elif len(usable.excluded_by_others):
                member.excluded_in_mix = usable.excluded_by_others
        return members

    def _read_stored_ids(self) -> _StoredIds:
        """Read the ids of all stored samples, and find those that the datasets use for different videos.

        An export has no checksums, so it takes part only if it lies in its build, whose dataset has them.

        The ids are read again only if a dataset has changed since the previous call.
        """
        roots = {}
        records = {}
        for index, dataset in enumerate(self.datasets):
            is_export = isinstance(dataset, ExportDataset)
            if not is_export or is_build(dataset.path.parent):
                roots[index] = dataset.path.parent / DATASET_FOLDER if is_export else dataset.path
                with _ignore_errors_of_export(dataset):
                    records[index] = DatasetRecord.load(roots[index])

        # The checksum of a complete dataset covers its ledger. That of an unfinished one stays the same while it grows.
        checksums = {index: record.checksum for index, record in records.items() if record.complete}
        if self._cached_ids and self._cached_ids[0] == checksums and len(checksums) == len(records):
            return self._cached_ids[1]
        samples = {}
        for index, record in records.items():
            with _ignore_errors_of_export(self.datasets[index]):
                samples[index] = SampleTable(roots[index], record).read([*ID_COLUMNS, "part"], "stored")
        rows = {index: table.select(["clip_id", "part"]) for index, table in samples.items()}
        stored = _StoredIds(records, rows, MixKeys(samples), {})
        self._cached_ids = (checksums, stored) if samples.keys() == checksums.keys() else None
        return stored

    def __repr__(self) -> str:
        weights = f", weights={list(self.weights)}" if self.weights else ""
        return f"faceloom.open({[str(dataset.path) for dataset in self.datasets]}{weights})"

    def _repr_html_(self) -> str:
        """Render the size and weight of each dataset for notebooks."""
        weights = [f", weight {weight:g}" for weight in self.weights] if self.weights else [""] * len(self.datasets)
        pairs = zip(self._open_members("training"), weights, strict=True)
        return render_html_table(
            {str(dataset.path): pluralize(len(dataset), "sample", grouped=True) + weight for dataset, weight in pairs}
        )


@functools.cache
def _warn_of_uncompared(export: Path) -> None:
    """Warn, once per process, that an export cannot be compared with the other members of a mix."""
    logger.warning(
        "%s: the dataset of this export was not found, so the mix cannot tell whether it has footage that another "
        "member has, or has dropped or taken down; to compare them, put the export into or beside its build's folder",
        scrubbed(str(export)),
    )


def _check_weights(weights: Any, num_datasets: int) -> tuple[float, ...]:
    """Return the weights as floats. Raises :class:`UserError` unless there is one positive, finite number per dataset."""
    numbers: tuple[float, ...] = ()
    if not isinstance(weights, str | bytes | Mapping | set):
        with suppress(TypeError, ValueError):
            numbers = tuple(map(float, weights))
    if len(numbers) != num_datasets or not all(0 < number < math.inf for number in numbers):
        raise UserError(
            f"weights={weights!r}: pass a list of {pluralize(num_datasets, 'number')} above 0, one for each dataset"
        )
    return numbers


def _ignore_errors_of_export(dataset: Dataset) -> AbstractContextManager[None]:
    """Return a context that ignores a :class:`UserError` if the member is an export, which works without its dataset."""
    return suppress(UserError) if isinstance(dataset, ExportDataset) else nullcontext()


@contextmanager
def _name_dataset_in_errors(dataset: Dataset) -> Iterator[None]:
    """Prefix a :class:`UserError` from the ``with`` block with the dataset's path, unless it already mentions the path.

    This shows, for example, which dataset lacks a column that ``where`` uses.
    """
    try:
        yield
    except UserError as error:
        if str(dataset.path) not in str(error):
            error.args = (f"{dataset.path}: {error}",)
        raise


def _conform_to_schema(batch: pa.RecordBatch, dataset_index: int, schema: pa.Schema) -> pa.RecordBatch:
    """Cast a dataset's record batch to the mix's schema, supplying the dataset's index, and nulls for missing columns."""
    columns = dict(zip(batch.schema.names, batch.columns, strict=True)) | {
        DATASET_INDEX_KEY: pa.repeat(dataset_index, len(batch))
    }
    arrays = [
        columns[field.name].cast(field.type) if field.name in columns else pa.nulls(len(batch), field.type)
        for field in schema
    ]
    return pa.RecordBatch.from_arrays(arrays, schema=schema)
