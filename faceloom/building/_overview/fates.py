"""What an export has made of each sample."""

from functools import reduce
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.nulls import null_where
from faceloom.exports._updating.differences import NOT_CHOSEN
from faceloom.exports._updating.recut import find_exported_twins
from faceloom.exports.outcomes import SCHEMA, _read_fragments
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.left_out import LEFT_OUT_REASONS
from faceloom.shards._decisions.sample_places import iter_sample_spans

_COLUMNS = ["clip_id", "outcome", "message"]
_TWIN = pa.struct([("clip_id", pa.string()), ("part", pa.int32())])


def list_export_outcomes(table: SampleTable, export: Path, chooses: bool) -> pa.Table:
    """For each stored sample, whether it is ``listed`` for the trainer, and why the export itself has found it ``unfit``.

    ``twin`` is the earlier sample under whose name it was exported. An export that ``chooses`` takes only some samples.
    Raises :class:`UserError` for damage.
    """
    samples = pa.concat_tables(iter_sample_spans(table.root, table.sources.parts, ["clip_id", "part"]))
    read = dict(_read_fragments(export, None, _COLUMNS))
    rows = pa.concat_tables([SCHEMA.empty_table().select(_COLUMNS), *read.values()], promote_options="permissive")
    ids = samples["clip_id"].combine_chunks()
    twins = find_exported_twins(table.root, export)
    twin = pa.array(list(twins.values()), _TWIN).take(pc.index_in(ids, pa.array(list(twins), pa.string())))
    at = pc.index_in(pc.coalesce(pc.struct_field(twin, "clip_id"), ids), rows["clip_id"])
    outcome, message = (rows[name].combine_chunks().take(at) for name in ("outcome", "message"))
    listed = pc.equal(outcome, "exported").fill_null(False)
    said = message.fill_null("")
    is_fit = reduce(pc.or_, (pc.starts_with(said, reason) for reason in LEFT_OUT_REASONS), listed)
    # Any other sample without a row is not cut yet.
    unchosen = chooses & np.asarray(at.is_null()) & np.isin(samples["part"], list(read))
    unfit = pc.if_else(unchosen, NOT_CHOSEN, null_where(is_fit, message))
    return pa.table({"listed": listed, "unfit": unfit, "twin": twin})
