"""Finds the samples of a mix whose footage another of its datasets has, once ``faceloom copies`` has looked."""

from collections.abc import Mapping

import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.id_index import is_among
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions import left_out
from faceloom.shards._format.tracks import get_track_ids

_REASON = f"{left_out.COPY_REASON_PREFIX}a clip in another dataset of the mix"
_COLUMNS = ("clip_id", "part", "track", "of_clip", "copy_of", "file_checksum")


def find_cross_dataset_copies(tables: Mapping[int, SampleTable]) -> dict[int, pa.Table]:
    """By the number of each dataset: rows of :data:`left_out.SCHEMA`. It reads no ledger unless two have relations.

    A copy counts only if training gets its better clip from the mix. Otherwise, the footage would be lost.
    """
    related = {number: rows for number, table in tables.items() if (rows := table.sources.relations) is not None}
    if len(related) < 2:
        return {}
    samples = {number: tables[number].read(_COLUMNS) for number in related}
    best = {
        number: pc.unique(get_track_ids(rows.filter(rows["copy_of"].is_null()))) for number, rows in samples.items()
    }
    found = {}
    earlier = pa.array([], pa.string())
    for number, rows in samples.items():
        elsewhere = pa.concat_arrays([tracks for other, tracks in best.items() if other != number])
        # An id comes from a file's name, so another dataset may have it for another video.
        elsewhere = elsewhere.filter(pc.invert(is_among(elsewhere, related[number]["clip_id"])))
        # The search does not compare videos of one name. Their checksums tell whether they are the same.
        names = pc.binary_join_element_wise(rows["clip_id"], rows["file_checksum"].cast(pa.string()), " ")
        is_copy = pc.or_(is_among(rows["copy_of"], elsewhere), is_among(names, earlier))
        found[number] = left_out._make_left_out_rows(rows.filter(is_copy), _REASON)
        earlier = pa.concat_arrays([earlier, names.drop_null().combine_chunks()])
    return found
