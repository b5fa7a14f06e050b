"""Which samples the review shows, and in which order."""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.building._overview.doubt import LimitProximity, get_rule_statistics
from faceloom.curation.config import recorded_config
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.places import RowIndices

_BY_TIME = ("dataset", "source_key", "t0_s")
PROXIMITY_COLUMNS = ("share", "rule", "value", "threshold")


def rank_samples(table: SampleTable, samples: pa.Table) -> pa.Table:
    """For each of the stored ``samples`` that is neither replaced nor taken down, its ``row`` there and its :class:`LimitProximity`.

    The column ``order`` has the rows of this table, the nearest to a limit first.
    """
    config = recorded_config(table.record.config)
    ids = []
    count = 0
    known = {
        name: np.empty(len(samples)) for name in sorted(get_rule_statistics(config).intersection(table.schema.names))
    }
    for batch in table.iter_batches(["clip_id", *known], "not_dropped"):
        for name, values in known.items():
            values[count : count + len(batch)] = np.asarray(batch[name], np.float64)
        ids += batch["clip_id"].chunks
        count += len(batch)
    doubts = LimitProximity.from_statistics({name: known.pop(name)[:count] for name in list(known)}, count, config)
    shown = np.ones(len(samples), bool)
    places = samples.select(_BY_TIME)
    if count < len(samples):
        shown = np.asarray(pc.is_in(samples["clip_id"], pa.chunked_array(ids, pa.string())))
        places = places.filter(shown)
    rows = {"row": np.flatnonzero(shown), "order": sort_rows(places, pa.array(-doubts.share))}
    columns = {name: getattr(doubts, name) for name in PROXIMITY_COLUMNS}
    return pa.table({name: each.astype(np.int32) for name, each in rows.items()} | columns)


def sort_rows(rows: pa.Table, key: pa.Array | None, *, reverse: bool = False) -> RowIndices:
    """The numbers of ``rows``, by ``key`` and then by their place in the footage. Those without a value come last."""
    keys = rows.select(_BY_TIME) if key is None else rows.select(_BY_TIME).add_column(0, "key", key)
    direction = "descending" if reverse else "ascending"
    return np.asarray(pc.sort_indices(keys, [(name, direction) for name in keys.column_names]), np.intp)
