"""Decide which samples the review shows, and order them by how close they came to being rejected."""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.builder.overview.near_misses import LimitProximity, get_rule_statistics
from faceloom.curation.stored_settings import recorded_config
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions.places import RowIndices

_POSITION_COLUMNS = ("dataset", "source_key", "t0_s")
PROXIMITY_COLUMNS = ("share", "rule", "value", "threshold")
"""The arrays of :class:`LimitProximity` that a ranking stores, in the order of its fields."""


def rank_samples(table: SampleTable, samples: pa.Table) -> pa.Table:
    """Return a table with one row for each sample that has been neither replaced nor taken down.

    Args:
        table: The dataset's table of samples, created with ``reviewed=False``, so that the samples which reviewers have
            dropped are still shown.
        samples: All stored samples, from :meth:`ReviewOverview.read_samples`.

    Returns:
        The column ``row`` has the sample's index in ``samples``, and :data:`PROXIMITY_COLUMNS` say how close it is to a
        threshold. The column ``order`` is a permutation of this table's row indices, closest to a threshold first.
    """
    config = recorded_config(table.record.config)
    clip_id_chunks = []
    num_shown = 0

    # Collect the statistics that the filters read, in arrays with room for all samples. As the table ignores reviewers,
    # the scope "not_dropped" omits only the replaced and taken-down samples.
    statistics = {
        name: np.empty(len(samples)) for name in sorted(get_rule_statistics(config).intersection(table.schema.names))
    }
    for batch in table.iter_batches(["clip_id", *statistics], "not_dropped"):
        for name, values in statistics.items():
            values[num_shown : num_shown + len(batch)] = np.asarray(batch[name], np.float64)
        clip_id_chunks += batch["clip_id"].chunks
        num_shown += len(batch)

    # `pop` leaves no reference to the arrays here, so that they are freed after the call.
    proximity = LimitProximity.from_statistics(
        {name: statistics.pop(name)[:num_shown] for name in list(statistics)}, num_shown, config
    )

    # The batches have the order of `samples`, so the proximities line up with the shown rows. The proximity is negated
    # below, to sort the highest first.
    is_shown = np.ones(len(samples), bool)
    positions = samples.select(_POSITION_COLUMNS)
    if num_shown < len(samples):
        is_shown = np.asarray(pc.is_in(samples["clip_id"], pa.chunked_array(clip_id_chunks, pa.string())))
        positions = positions.filter(is_shown)
    index_columns = {"row": np.flatnonzero(is_shown), "order": sort_rows(positions, pa.array(-proximity.share))}
    proximity_columns = {name: getattr(proximity, name) for name in PROXIMITY_COLUMNS}
    return pa.table({name: indices.astype(np.int32) for name, indices in index_columns.items()} | proximity_columns)


def sort_rows(rows: pa.Table, key: pa.Array | None, *, reverse: bool = False) -> RowIndices:
    """Return the indices that sort rows by ``key``, and then by dataset, source and start time. Nulls come last.

    Args:
        key: One value per row, or None to sort by the position in the footage alone.
    """
    keys = rows.select(_POSITION_COLUMNS) if key is None else rows.select(_POSITION_COLUMNS).add_column(0, "key", key)
    direction = "descending" if reverse else "ascending"
    return np.asarray(pc.sort_indices(keys, [(name, direction) for name in keys.column_names]), np.intp)
