"""What :func:`faceloom.open` returns for a list."""

import copy
import logging
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, NoReturn, TypeVar

import pyarrow as pa

from faceloom._opening.dataset import Dataset, NothingFound
from faceloom._opening.export import ExportDataset
from faceloom._opening.mixing.copies import find_cross_dataset_copies
from faceloom._opening.mixing.keys import DATASET_INDEX_KEY, DATASET_STATES_KEY
from faceloom._opening.mixing.selection import MixedSelection
from faceloom._opening.notebook import NotebookSample, render_html_table
from faceloom._opening.packages import explain_missing_package
from faceloom._opening.selection import SelectedSamples
from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.shards._contents.table import Scope
from faceloom.shards.plan import DatasetShape, _compute_quotas

if TYPE_CHECKING:
    from faceloom._opening.clips import ClipDataset
    from faceloom.shards.cache import ShardCache

logger = logging.getLogger("faceloom.shards.reader")
_T = TypeVar("_T")


class DatasetMix(Dataset):
    """Several ``datasets`` as one. ``scope`` and ``where`` apply to each, and ``__dataset__`` numbers them in samples.

    Training also lacks the copies that ``faceloom copies`` has found between them. The ``weights`` count where samples are
    drawn: in :meth:`loader`, and in the sampler of :meth:`torch`.
    """

    def __init__(self, datasets: Sequence[Dataset], weights: Sequence[float] | None) -> None:
        self.datasets = tuple(datasets)
        self.weights = None if weights is None else _check_weights(weights, len(datasets))
        named = zip(datasets, self.weights or (), strict=False)
        self._quotas = (
            _compute_quotas([DatasetShape(str(each.path), (), weight) for each, weight in named])
            if self.weights
            else None
        )
        seen: dict[str, Dataset] = {}
        for each in datasets:
            if (first := seen.setdefault(each._read_checksum(), each)) is not each:
                raise UserError(
                    f"{first.path} and {each.path} are the same dataset; name it once, and give it a larger weight"
                )

    @property
    def path(self) -> NoReturn:  # type: ignore[override]
        """Refuses, because there are several."""
        raise UserError("a mix has no path; each of its `datasets` has one")

    def count(self, scope: Scope = "training") -> int:
        """The number of samples, whatever the weights."""
        return sum(each.count(scope) for each in self._without_copies())

    def batches(
        self, columns: Sequence[str] | None = None, *, where: str | None = None, scope: Scope = "training"
    ) -> pa.RecordBatchReader:
        """The rows of one dataset after the other. Without ``columns``, what a dataset lacks is null in its rows."""
        wanted = [columns] if isinstance(columns, str) else columns
        asked = None if wanted is None else [name for name in wanted if name != DATASET_INDEX_KEY] or ["clip_id"]
        readers = []
        for each in self._without_copies():
            with _naming(each):
                readers.append(each.batches(asked, where=where, scope=scope))
        try:
            schema = pa.unify_schemas([each.schema for each in readers], promote_options="permissive")
        except pa.ArrowException as error:
            raise UserError(f"the tables of {self} do not fit together ({error}); name other columns") from None
        schema = schema.append(pa.field(DATASET_INDEX_KEY, pa.int64()))
        schema = schema if wanted is None else pa.schema(map(schema.field, dict.fromkeys(wanted)))
        batches = (_widen(batch, place, schema) for place, each in enumerate(readers) for batch in each)
        return pa.RecordBatchReader.from_batches(schema, batches)

    def sample(self, which: int | str = 0, *, scope: Scope = "training") -> NotebookSample:
        """One sample, by its row in :meth:`samples`, or by a clip id that only one of the datasets has."""
        datasets = self._without_copies()
        found = {}
        if isinstance(which, str):
            for place, each in enumerate(datasets):
                with suppress(NothingFound):
                    found[place] = each.sample(which)
            if len(found) != 1:
                places = " and ".join(f"datasets[{place}]" for place in found)
                remedy = f"ask one of {places}" if found else "samples(['clip_id']) lists them"
                raise UserError(f"{self} has {len(found) or 'no'} samples with the id {which!r}; {remedy}")
            place, sample = found.popitem()
        else:
            counts = [each.count(scope) for each in datasets]
            if not -sum(counts) <= which < sum(counts):
                raise IndexError(f"sample {which} of {sum(counts)}")
            place, row = 0, which % sum(counts)
            while row >= counts[place]:
                place, row = place + 1, row - counts[place]
            sample = datasets[place].sample(row, scope=scope)
        return NotebookSample(sample | {DATASET_INDEX_KEY: place})

    def search(self, *_: Any, **__: Any) -> NoReturn:
        """Refuses, because the vectors are a dataset's."""
        raise UserError("a mix cannot be searched; call search() of each of its `datasets`")

    def sql(self, query: str) -> NoReturn:  # noqa: ARG002
        """Refuses, because the views are a dataset's."""
        raise UserError("a mix has no views; use samples(where=…), or sql() of each of its `datasets`")

    def _select_samples(self, fields: Sequence[str] | None, where: str | None, scope: Scope) -> SelectedSamples:
        if self.weights:
            raise UserError(
                "a stream has each sample once, and takes no weights; use loader(), or torch() with its sampler"
            )
        found = self._ask_each(lambda each: each._select_samples(fields, where, scope))
        return MixedSelection({place: each for place, each in enumerate(found) if each is not None})

    def _open_clips(
        self,
        fields: Sequence[str],
        where: str | None,
        scope: Scope,
        audio_rate: int,
        cache: "ShardCache | None",
        state: Mapping[str, Any] | None,
    ) -> "ClipDataset":
        with explain_missing_package("torch()"):
            from faceloom._opening.mixing.clips import MixedClipDataset

        def open_clips(dataset: Dataset, begun: Mapping[str, Any] | None = None) -> "ClipDataset":
            return dataset._open_clips(fields, where, scope, audio_rate, cache, begun)

        if not state:
            return MixedClipDataset(self._ask_each(open_clips), self._quotas)
        states = state.get(DATASET_STATES_KEY, [state])
        if len(states) != len(self.datasets) or (self.weights and not all(states)):
            raise UserError(
                f"the state is of a run on {pluralize(sum(map(bool, states)), 'dataset')}, not on {self}; open the "
                "datasets of that run, or start a new one"
            )
        listed = [open_clips(each, begun) if begun else None for each, begun in zip(self.datasets, states, strict=True)]
        return MixedClipDataset(listed, self._quotas)

    def _ask_each(self, ask: Callable[[Dataset], _T]) -> list[_T | None]:
        """None for a dataset without samples. With weights that is an error, because the dataset cannot get its share."""
        found: list[_T | None] = []
        empty = []
        for each in self._without_copies():
            try:
                with _naming(each):
                    found.append(ask(each))
            except NothingFound as error:
                if self.weights:
                    raise UserError(f"{error}; leave it and its weight out of the mix") from None
                found.append(None)
                empty.append(str(error))
        if len(empty) == len(found):
            raise UserError("; ".join(empty))
        for why in empty:
            logger.warning("%s; the mix goes on without it", why)
        return found

    def _without_copies(self) -> list[Dataset]:
        datasets = [copy.copy(each) for each in self.datasets]
        tables = {
            place: each._read_table() for place, each in enumerate(datasets) if not isinstance(each, ExportDataset)
        }
        for place, rows in find_cross_dataset_copies(tables).items():
            datasets[place]._copies = rows
        return datasets

    def __repr__(self) -> str:
        weights = f", weights={list(self.weights)}" if self.weights else ""
        return f"faceloom.open({[str(each.path) for each in self.datasets]}{weights})"

    def _repr_html_(self) -> str:
        weights = [f", weight {weight:g}" for weight in self.weights] if self.weights else [""] * len(self.datasets)
        pairs = zip(self._without_copies(), weights, strict=True)
        return render_html_table(
            {str(each.path): pluralize(len(each), "sample", grouped=True) + weight for each, weight in pairs}
        )


def _check_weights(weights: Any, count: int) -> tuple[float, ...]:
    numbers: tuple[float, ...] = ()
    if not isinstance(weights, str | bytes | Mapping | set):
        with suppress(TypeError, ValueError):
            numbers = tuple(map(float, weights))
    if len(numbers) != count or not all(0 < number < math.inf for number in numbers):
        raise UserError(
            f"weights={weights!r}: give a list of {pluralize(count, 'number')} above 0, one for each dataset"
        )
    return numbers


@contextmanager
def _naming(dataset: Dataset) -> Iterator[None]:
    """Say which dataset an error is about, such as one whose table lacks a column of ``where``."""
    try:
        yield
    except UserError as error:
        if str(dataset.path) not in str(error):
            error.args = (f"{dataset.path}: {error}",)
        raise


def _widen(batch: pa.RecordBatch, place: int, schema: pa.Schema) -> pa.RecordBatch:
    own = dict(zip(batch.schema.names, batch.columns, strict=True)) | {DATASET_INDEX_KEY: pa.repeat(place, len(batch))}
    cells = [own[each.name].cast(each.type) if each.name in own else pa.nulls(len(batch), each.type) for each in schema]
    return pa.RecordBatch.from_arrays(cells, schema=schema)
