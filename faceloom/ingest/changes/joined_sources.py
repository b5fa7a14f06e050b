"""Merge what the builds of ``--reuse`` know about their sources, as if they were one build.

Each of these earlier builds has a table of curated sources, with the ``checksum`` of their files, and a last listing.
There, ``taken_down`` is null unless footage of the source was taken down, and then holds the known checksums of its
files. A takedown keeps footage out by its source's name.
"""

from collections.abc import Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.ingest.changes.tables import is_in_array, keep_rows
from faceloom.shards.format.source_identity import strip_audio_checksums


def join_sources(curated_tables: Sequence[pa.Table], listings: Sequence[pa.Table]) -> tuple[pa.Table, pa.Table]:
    """Merge the source tables of several builds, with one row per source.

    A name that stands for different videos is dropped from the curated sources, because a takedown from one build would
    otherwise hit the other build's video.

    Args:
        curated_tables: For each build, the result of :func:`read_curated_sources`.
        listings: For each build, its ``sources.parquet``.

    Returns:
        The merged curated sources, and the merged listing. The first build's row wins, except that the listing prefers
        a row that records a takedown.
    """
    if len(curated_tables) == 1:
        return curated_tables[0], listings[0]
    curated = pa.concat_tables(curated_tables, promote_options="permissive")
    last_seen = pa.concat_tables(listings)
    taken_down = last_seen.filter(last_seen["taken_down"].is_valid())

    # Find the names that have more than one video checksum.
    checksum_tables = [
        curated.select(["source", "checksum"]),
        pa.table({"source": taken_down["source"], "checksum": taken_down["taken_down"]}),
    ]
    checksums = pa.concat_tables(checksum_tables, promote_options="permissive")
    by_source = with_columns(checksums, checksum=strip_audio_checksums(checksums["checksum"])).group_by("source")
    ambiguous = by_source.aggregate([("checksum", "count_distinct")]).filter(pc.field("checksum_count_distinct") > 1)
    curated = curated.filter(~is_in_array(curated["source"], ambiguous["source"]))
    return _keep_first(curated), _keep_first(pa.concat_tables([taken_down, last_seen]))


def _keep_first(rows: pa.Table) -> pa.Table:
    """Return the first row of each source, in the original order."""
    return keep_rows(rows, np.sort(np.unique(np.asarray(rows["source"]), return_index=True)[1]))
