"""Compute and cache the two tables that ``faceloom review`` needs at its start: the ranking and the export's outcomes.

The *ranking* orders the samples by how close they came to being rejected. The *outcomes* say whether the export
contains each sample, and are computed by the export.

For a large dataset, both are stored in its catalogue, and a build updates them in advance. Storing needs the dataset's
write lease.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import cached_property, partial
from logging import getLogger
from pathlib import Path

import pyarrow as pa

from faceloom import add_ons
from faceloom.builder.outputs import BuildOutputs
from faceloom.builder.overview.ranking import rank_samples
from faceloom.errors import UserError
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.catalogue.memos import Memo
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.places import SAMPLE_SPANS_SCHEMA
from faceloom.shards.decisions.sample_places import iter_sample_spans
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.storage.threads import map_ahead

logger = getLogger(__name__)

MIN_CACHED_SAMPLES = 50_000
"""The smallest dataset whose tables are cached. Smaller ones are read quickly enough."""
MAX_REVIEWED_SAMPLES = 10_000_000
"""The largest dataset that can be reviewed."""
_TASK_BYTES_PER_SAMPLE = 800
"""The memory that the task for one table reserves, per sample of the dataset."""


class ReviewOverview:
    """The tables about all samples of a complete dataset that the review needs, read from the cache where possible.

    The constructor and the methods raise :class:`UserError` if the dataset is unfinished, damaged or too large.

    Args:
        stores: Whether to cache what had to be computed. If so, the caller must hold a lease.

    Attributes:
        table: The dataset's samples, without the reviewers' decisions applied.
        is_large: Whether the cache is used.
    """

    def __init__(self, dataset: Path, *, stores: bool) -> None:
        record = DatasetRecord.load_complete(dataset)
        if (num_samples := _count_samples(record)) > MAX_REVIEWED_SAMPLES:
            raise UserError(
                f"{dataset} has {num_samples:,} samples, but review shows at most {MAX_REVIEWED_SAMPLES:,}; create a "
                "subset with faceloom shards repack --where"
            )
        self.table = SampleTable(dataset, record, reviewed=False)
        self.is_large = num_samples >= MIN_CACHED_SAMPLES
        self._dataset = dataset
        self._stores = stores
        self._num_samples = num_samples

    def read_samples(self) -> pa.Table:
        """Return all stored samples in ``SAMPLE_SPANS_SCHEMA``, with each column in a single chunk."""

        def read(names: list[str]) -> list[pa.Array]:
            columns = pa.concat_tables(iter_sample_spans(self._dataset, self.table.sources.parts, names)).columns
            # Combine the columns one at a time, so that each frees its chunks before the next is copied.
            return [columns.pop(0).combine_chunks() for _ in names]

        # This is the longest step before the first page, so two threads share the columns.
        column_groups = (
            [SAMPLE_SPANS_SCHEMA.names[:4], SAMPLE_SPANS_SCHEMA.names[4:]]
            if self.is_large
            else [SAMPLE_SPANS_SCHEMA.names]
        )
        samples = pa.table(
            [column for group in map_ahead(read, column_groups) for column in group], SAMPLE_SPANS_SCHEMA
        )
        # If the count differs from the record's, files of the ledger have been replaced, for example by older copies.
        # The row numbers in the cached tables would then be wrong, so stop using the cache.
        self.is_large &= len(samples) == self._num_samples
        return samples

    def read_ranking(self, samples: Callable[[], pa.Table]) -> pa.Table:
        """Return the result of :func:`rank_samples`: the samples to show, their order and their proximity.

        Args:
            samples: Returns the result of :meth:`read_samples`. It is called only if the ranking must be computed.
        """
        # The ranking has two inputs that the dataset's record does not cover. The columns of added measures can replace
        # the ledger's statistics, and the takedown keys identify the footage and people that were taken down, which are
        # not shown.
        dependencies = [
            [measure.checksum for measure in self.table.sources.measures],
            sorted(read_takedown_keys(self._dataset).keys),
        ]
        return self.load_or_compute("review_ranking", dependencies, lambda: rank_samples(self.table, samples()))

    @cached_property
    def _base(self) -> str:
        """The checksum of the dataset's record without its list of shards.

        The rest still has the sha256 of every file of the ledger, so this changes when videos are added or removed.
        """
        return self.table.record.model_copy(update={"shards": ()}).checksum

    def load_or_compute(self, name: str, dependencies: object, compute: Callable[[], pa.Table]) -> pa.Table:
        """Return a table from the cache if it is still valid, or else compute it. A small dataset is always computed.

        Args:
            dependencies: Everything besides the dataset's record on which the table depends.
        """
        if not self.is_large:
            return compute()
        memo = Memo(self._dataset, name, [self._base, dependencies])
        if (table := memo.read()) is None:
            table = compute()

            # Test `is_large` again, because `compute` may have called `read_samples`, which clears it if the count is
            # wrong.
            if self._stores and self.is_large:
                with suppress(OSError):
                    memo.write(table)
        return table


def update_overview(dataset: Path) -> None:
    """Recompute and store the outdated tables of a large dataset, each in its own task.

    A :class:`UserError` or ``OSError`` while doing so is only logged, because it merely slows the start of the next
    review.
    """
    if MIN_CACHED_SAMPLES <= (num_samples := _count_samples(DatasetRecord.load(dataset))) <= MAX_REVIEWED_SAMPLES:
        try:
            # The arguments are the command's name, and the portion of the dataset that is locked.
            with lease_for_writing(dataset, "build", "build"):
                store = partial(_update_table, dataset.absolute())
                list(
                    map_tasks(
                        store, ["ranking", "fates"], None, memory_bytes=num_samples * _TASK_BYTES_PER_SAMPLE, retries=0
                    )
                )
        except (UserError, OSError) as error:
            logger.warning("the next review of %s will start slowly: %s", dataset, error)


def _update_table(dataset: Path, name: str) -> None:
    """Update the cached ranking if ``name`` is "ranking", and otherwise the outcomes of the build's export, if any."""
    overview = ReviewOverview(dataset, stores=True)
    if name == "ranking":
        overview.read_ranking(overview.read_samples)
    elif (export := BuildOutputs.from_dataset(dataset).export) is not None:
        add_ons.ExportFolder(dataset, export).cache_sample_outcomes(overview)


def _count_samples(record: DatasetRecord) -> int:
    """Return the number of stored samples according to the dataset's record."""
    return sum(shard.samples for shard in record.shards if shard.layer == "base")
