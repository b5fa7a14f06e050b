"""What the builds of ``--reuse`` know of their sources, as if they were one build."""

from collections.abc import Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.changed_columns import with_columns
from faceloom.building._sources.tables import is_in_array, keep_rows
from faceloom.shards._side_tables.sources import strip_audio_checksums


def join_sources(judged: Sequence[pa.Table], seen: Sequence[pa.Table]) -> tuple[pa.Table, pa.Table]:
    """One table of each kind, from the tables of each build.

    A name that stands for different videos is given to none of them: a takedown from one build would hit the other's.
    """
    if len(judged) == 1:
        return judged[0], seen[0]
    rows = pa.concat_tables(judged, promote_options="permissive")
    last = pa.concat_tables(seen)
    lost = last.filter(last["taken_down"].is_valid())
    files = [rows.select(["source", "checksum"]), pa.table({"source": lost["source"], "checksum": lost["taken_down"]})]
    both = pa.concat_tables(files, promote_options="permissive")
    counts = with_columns(both, checksum=strip_audio_checksums(both["checksum"])).group_by("source")
    shared = counts.aggregate([("checksum", "count_distinct")]).filter(pc.field("checksum_count_distinct") > 1)
    rows = rows.filter(~is_in_array(rows["source"], shared["source"]))
    return _keep_first(rows), _keep_first(pa.concat_tables([lost, last]))


def _keep_first(rows: pa.Table) -> pa.Table:
    return keep_rows(rows, np.sort(np.unique(np.asarray(rows["source"]), return_index=True)[1]))
