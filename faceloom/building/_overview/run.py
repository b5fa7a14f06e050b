"""The two tables of the overview, and the step of a build that stores them."""

import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from functools import cached_property, partial
from logging import getLogger
from pathlib import Path

import pyarrow as pa

import faceloom
from faceloom._takedown.beside import BuildOutputs
from faceloom.building._overview.fates import list_export_outcomes
from faceloom.building._overview.ranking import rank_samples
from faceloom.errors import UserError
from faceloom.exports.outcomes import fragment_path
from faceloom.exports.plan import ExportRecord, read_record
from faceloom.fingerprint import fingerprint
from faceloom.runtime._tasks import map_tasks
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.places import SAMPLE_SPANS_SCHEMA
from faceloom.shards._decisions.sample_places import iter_sample_spans
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._format.memos import read_memo, write_memo
from faceloom.shards._side_tables.receipts import kept_out
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._versions import read_file_versions
from faceloom.storage.location import is_remote

logger = getLogger("faceloom.overview")

LEAST_SAMPLES, MOST_SAMPLES = 50_000, 10_000_000
"""Fewer are read quickly enough. More cannot be reviewed."""
_REVISION = 2
"""Raise it when a table gets another form or other values."""
_SAMPLE_BYTES = 800


class ReviewOverview:
    """Of the complete ``dataset``. It ``stores`` what it had to compute, if the caller holds a lease.

    Everything raises :class:`UserError` if the dataset is unfinished, damaged or too large.
    """

    def __init__(self, dataset: Path, *, stores: bool) -> None:
        record = DatasetRecord.load_complete(dataset)
        if (count := _count_samples(record)) > MOST_SAMPLES:
            raise UserError(
                f"{dataset} has {count:,} samples, and review shows at most {MOST_SAMPLES:,}; "
                "take a part of it with faceloom shards repack --where"
            )
        self.table = SampleTable(dataset, record, reviewed=False)
        self.is_large = count >= LEAST_SAMPLES
        self._dataset = dataset
        self._stores = stores
        self._count = count

    def read_samples(self) -> pa.Table:
        """All stored ``SAMPLES``, each column in one piece."""

        def read(names: list[str]) -> list[pa.Array]:
            columns = pa.concat_tables(iter_sample_spans(self._dataset, self.table.sources.parts, names)).columns
            return [columns.pop(0).combine_chunks() for _ in names]  # one by one, so that each frees its memory

        # This is the longest step before the first page, so two threads share the columns.
        shares = (
            [SAMPLE_SPANS_SCHEMA.names[:4], SAMPLE_SPANS_SCHEMA.names[4:]]
            if self.is_large
            else [SAMPLE_SPANS_SCHEMA.names]
        )
        with ThreadPoolExecutor() as pool:
            reads = [pool.submit(copy_context().run, read, names) for names in shares]
        samples = pa.table([column for each in reads for column in each.result()], SAMPLE_SPANS_SCHEMA)
        self.is_large &= len(samples) == self._count  # or else fragments were put back, and no stored row number holds
        return samples

    def read_ranking(self, samples: Callable[[], pa.Table]) -> pa.Table:
        """See :func:`rank_samples`. ``samples`` gives those of :meth:`read_samples`."""
        given = [[each.checksum for each in self.table.sources.measures], sorted(kept_out(self._dataset).keys)]
        return self._remember("review_ranking", given, lambda: rank_samples(self.table, samples()))

    def read_export_outcomes(self, export: Path, record: ExportRecord) -> pa.Table:
        """See :func:`list_export_outcomes`."""
        chooses = record.selection is not None or record.where is not None
        given = [chooses, _list_versions(fragment_path(export, 0).parent)]
        return self._remember("review_fates", given, partial(list_export_outcomes, self.table, export, chooses))

    @cached_property
    def _base(self) -> str:
        return self.table.record.model_copy(update={"shards": ()}).checksum

    def _remember(self, name: str, given: object, compute: Callable[[], pa.Table]) -> pa.Table:
        if not self.is_large:
            return compute()
        stamp = fingerprint(code=[faceloom.__version__, _REVISION], base=self._base, given=given)
        table, notes = read_memo(self._dataset, name)
        if notes.get("stamp") != stamp:
            table = compute()
            if self._stores and self.is_large:
                with suppress(OSError):
                    write_memo(self._dataset, name, table, {"stamp": stamp})
        return table


def update_overview(dataset: Path) -> None:
    """Store the tables that are outdated, each in a task. A failure only costs the next review time."""
    if LEAST_SAMPLES <= (count := _count_samples(DatasetRecord.load(dataset))) <= MOST_SAMPLES:
        try:
            with lease_for_writing(dataset, "build", "build"):
                store = partial(_store, dataset.absolute())
                list(map_tasks(store, ["ranking", "fates"], None, memory_bytes=count * _SAMPLE_BYTES, retries=0))
        except (UserError, OSError) as error:
            logger.warning("the next review of %s will start slowly: %s", dataset, error)


def _store(dataset: Path, name: str) -> None:
    overview = ReviewOverview(dataset, stores=True)
    if name == "ranking":
        overview.read_ranking(overview.read_samples)
    elif (export := BuildOutputs.from_dataset(dataset).export) is not None:
        overview.read_export_outcomes(export, read_record(export))


def _count_samples(record: DatasetRecord) -> int:
    return sum(shard.samples for shard in record.shards if shard.layer == "base")


def _list_versions(folder: Path) -> dict[str, str]:
    """Hashing local files would take as long as reading them."""
    if is_remote(folder):
        return read_file_versions(folder)
    with suppress(FileNotFoundError), os.scandir(folder) as entries:
        return {each.name: f"{each.stat().st_size} {each.stat().st_mtime_ns}" for each in entries}
    return {}
