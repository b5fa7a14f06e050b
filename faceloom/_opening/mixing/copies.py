"""Find the samples of a *mix* (several datasets read as one) whose footage also occurs in another of its datasets.

A *copy* is a near-duplicate. This module compares no footage, but uses the *relations* that ``faceloom copies`` has
stored, in which ``copy_of`` names the better version. A *track* is one face tracked through one shot, and the *ledger*
is the table of per-clip results.

The relations refer to tracks: both their ``clip_id`` and ``copy_of`` hold the id of a track, which
:func:`get_track_ids` derives from a sample's columns ``track``, ``of_clip`` and ``clip_id``. A ``copy_of`` may name a
track of another dataset. ``file_checksum`` identifies the content of the video file that a sample was cut from.
"""

from collections.abc import Mapping

import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.id_index import is_among
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions import left_out
from faceloom.shards._format.tracks import get_track_ids

_LEFT_OUT_REASON = f"{left_out.COPY_REASON_PREFIX}a clip in another dataset of the mix"
_NEEDED_COLUMNS = ("clip_id", "part", "track", "of_clip", "copy_of", "file_checksum")


def find_cross_dataset_copies(tables: Mapping[int, SampleTable]) -> dict[int, pa.Table]:
    """Find the samples to leave out of training because another dataset of the mix has the same footage.

    Only datasets that have relations are compared, and no ledger is read unless there are at least two of them. A copy
    counts only if the mix trains on its better version, since the footage would otherwise be lost. If several datasets
    have the same clip of an identical file, the first one keeps it.

    Args:
        tables: The table of samples of each dataset, by its index in the mix.

    Returns:
        The samples to leave out, as rows of :data:`left_out.SCHEMA`, by the index of their dataset.
    """
    relations = {index: rows for index, table in tables.items() if (rows := table.sources.relations) is not None}
    if len(relations) < 2:
        return {}

    # Read the samples that training gets from each dataset, and find their tracks that are not copies of anything.
    samples = {index: tables[index].read(_NEEDED_COLUMNS) for index in relations}
    best_tracks = {
        index: pc.unique(get_track_ids(rows.filter(rows["copy_of"].is_null()))) for index, rows in samples.items()
    }
    copies = {}
    earlier_keys = pa.array([], pa.string())
    for index, rows in samples.items():
        best_elsewhere = pa.concat_arrays(
            [tracks for other_index, tracks in best_tracks.items() if other_index != index]
        )
        # Ids are derived from file names, so another dataset may use the same id for a different video.
        best_elsewhere = best_elsewhere.filter(pc.invert(is_among(best_elsewhere, relations[index]["clip_id"])))
        # The search for copies does not compare videos with the same name, so compare their checksums here.
        content_keys = pc.binary_join_element_wise(rows["clip_id"], rows["file_checksum"].cast(pa.string()), " ")

        # A sample is left out if its better version is in another dataset, or if an earlier dataset has the same clip
        # of the same file.
        is_copy = pc.or_(is_among(rows["copy_of"], best_elsewhere), is_among(content_keys, earlier_keys))
        copies[index] = left_out._make_left_out_rows(rows.filter(is_copy), _LEFT_OUT_REASON)
        earlier_keys = pa.concat_arrays([earlier_keys, content_keys.drop_null().combine_chunks()])
    return copies
