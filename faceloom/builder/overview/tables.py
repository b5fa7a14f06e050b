"""Compute and cache the two tables that ``faceloom review`` needs at its start: the ranking and the export's outcomes.

The *ranking* orders the samples by how close they came to being rejected. The *outcomes* say whether the export
contains each sample, and are stored under the name ``review_fates``.

For a large dataset, both are stored in its catalogue, and a build updates them in advance. Storing needs the dataset's
write lease.
"""

import os
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property, partial, reduce
from logging import getLogger
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.nulls import null_where
from faceloom.builder.outputs import BuildOutputs
from faceloom.builder.overview.ranking import rank_samples
from faceloom.errors import UserError
from faceloom.exports.outcomes import SCHEMA, fragment_path, read_outcome_fragments
from faceloom.exports.record import ExportRecord, read_record
from faceloom.exports.updates.differences import NOT_CHOSEN
from faceloom.exports.updates.recut import find_exported_twins
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.catalogue.memos import Memo
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.left_out import LEFT_OUT_REASONS
from faceloom.shards.decisions.places import SAMPLE_SPANS_SCHEMA
from faceloom.shards.decisions.sample_places import iter_sample_spans
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.storage.threads import map_ahead
from faceloom.storage.urls import is_remote
from faceloom.storage.versions import read_file_versions

logger = getLogger(__name__)

MIN_CACHED_SAMPLES = 50_000
"""The smallest dataset whose tables are cached. Smaller ones are read quickly enough."""
MAX_REVIEWED_SAMPLES = 10_000_000
"""The largest dataset that can be reviewed."""
_TASK_BYTES_PER_SAMPLE = 800
"""The memory that the task for one table reserves, per sample of the dataset."""

_COLUMNS = ["clip_id", "outcome", "message"]
_TWIN_TYPE = pa.struct([("clip_id", pa.string()), ("part", pa.int32())])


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
        return self._load_or_compute("review_ranking", dependencies, lambda: rank_samples(self.table, samples()))

    def read_export_outcomes(self, export: Path, record: ExportRecord) -> pa.Table:
        """Return whether the export contains each sample, and why not, as computed by :func:`list_export_outcomes`."""
        # `selection` limits how many clips are exported, and `where` is a SQL condition on them. The export stores its
        # outcomes in one file per block, all in the folder of block 0's file.
        has_selection = record.selection is not None or record.where is not None
        dependencies = [has_selection, _list_file_versions(fragment_path(export, 0).parent)]
        return self._load_or_compute(
            "review_fates", dependencies, partial(list_export_outcomes, self.table, export, has_selection)
        )

    @cached_property
    def _base(self) -> str:
        """The checksum of the dataset's record without its list of shards.

        The rest still has the sha256 of every file of the ledger, so this changes when videos are added or removed.
        """
        return self.table.record.model_copy(update={"shards": ()}).checksum

    def _load_or_compute(self, name: str, dependencies: object, compute: Callable[[], pa.Table]) -> pa.Table:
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
        overview.read_export_outcomes(export, read_record(export))


def _count_samples(record: DatasetRecord) -> int:
    """Return the number of stored samples according to the dataset's record."""
    return sum(shard.samples for shard in record.shards if shard.layer == "base")


def _list_file_versions(folder: Path) -> dict[str, str]:
    """Return, for each file in a folder, a string that changes when the file does.

    Local files use their size and modification time, because hashing them would take as long as reading them.
    """
    if is_remote(folder):
        return read_file_versions(folder)
    with suppress(FileNotFoundError), os.scandir(folder) as entries:
        return {entry.name: f"{entry.stat().st_size} {entry.stat().st_mtime_ns}" for entry in entries}
    return {}


def list_export_outcomes(table: SampleTable, export: Path, chooses: bool) -> pa.Table:
    """Return a table with one row per stored sample that says what the export did with it.

    When a reviewer cuts a new sample from a manifest entry, the entry's other samples get new ids. The export may still
    have such a sample under its old id, which is called its *twin*.

    Args:
        chooses: Whether the export takes only a selection of the samples.

    Returns:
        A table with three columns. ``listed`` says whether the sample is in the trainer's list. ``unfit`` is the
        export's own reason for omitting it, or null; reasons that apply to every reader, such as a reviewer's drop, do
        not count. ``twin`` has the ``clip_id`` and ``part`` of the earlier sample under whose name it was exported, or
        null.

    Raises:
        UserError: If the dataset or the export is damaged.
    """
    samples = pa.concat_tables(iter_sample_spans(table.root, table.sources.parts, ["clip_id", "part"]))
    outcomes_by_block = dict(read_outcome_fragments(export, None, _COLUMNS))
    outcome_rows = pa.concat_tables(
        [SCHEMA.empty_table().select(_COLUMNS), *outcomes_by_block.values()], promote_options="permissive"
    )

    clip_ids = samples["clip_id"].combine_chunks()

    # Look up each sample's outcome under the id of its twin if it has one, and otherwise under its own.
    twins = find_exported_twins(table.root, export)
    twin = pa.array(list(twins.values()), _TWIN_TYPE).take(pc.index_in(clip_ids, pa.array(list(twins), pa.string())))
    outcome_indices = pc.index_in(pc.coalesce(pc.struct_field(twin, "clip_id"), clip_ids), outcome_rows["clip_id"])
    outcome, message = (outcome_rows[name].combine_chunks().take(outcome_indices) for name in ("outcome", "message"))

    is_exported = pc.equal(outcome, "exported").fill_null(False)

    # The export did not refuse a sample that it contains, nor one whose message gives a reason for which training
    # leaves it out too: dropped, replaced, of a person who was not chosen, or a near-duplicate.
    message_text = message.fill_null("")
    is_fit = reduce(pc.or_, (pc.starts_with(message_text, reason) for reason in LEFT_OUT_REASONS), is_exported)
    # A sample without an outcome was passed over by the selection if its block has been exported. Otherwise it has
    # merely not been cut yet.
    is_unchosen = chooses & np.asarray(outcome_indices.is_null()) & np.isin(samples["part"], list(outcomes_by_block))
    unfit_reason = pc.if_else(is_unchosen, NOT_CHOSEN, null_where(is_fit, message))
    return pa.table({"listed": is_exported, "unfit": unfit_reason, "twin": twin})
