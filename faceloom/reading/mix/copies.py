"""Find the samples of a *mix* (several datasets read as one) whose footage also occurs in another of its datasets.

A *copy* is a near-duplicate. This module compares no footage, but uses the *relations* that ``faceloom copies`` has
stored, in which ``copy_of`` names the better version. A *track* is one face tracked through one shot, and the *ledger*
is the table of per-clip results.

The relations refer to tracks: both their ``clip_id`` and ``copy_of`` hold the id of a track, which
:func:`get_track_ids` derives from a sample's columns ``track``, ``of_clip`` and ``clip_id``. A ``copy_of`` may name a
track of another dataset. Ids are derived from names, so two datasets may use one id for different videos. Tracks are
therefore compared together with the checksums of their video files.
"""

from collections.abc import Mapping

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.id_index import is_among
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions import left_out
from faceloom.shards.format.source_identity import pair_with_checksums
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.relations import concat_relations

_LEFT_OUT_REASON = f"{left_out.COPY_REASON_PREFIX}a sample in another dataset of the mix"
_NEEDED_COLUMNS = ("clip_id", "part", "track", "of_clip", "copy_of", "file_checksum")
_TRACK_COLUMNS = ("clip_id", "file_checksum")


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
    relations = {
        index: concat_relations([rows])
        for index, table in tables.items()
        if (rows := table.sources.relations) is not None
    }
    if len(relations) < 2:
        return {}

    # Read the samples that training gets from each dataset, and find their tracks that are not copies of anything.
    samples = {index: tables[index].read(_NEEDED_COLUMNS) for index in relations}
    best_tracks = {index: _list_best_tracks(rows) for index, rows in samples.items()}
    copies = {}
    earlier_keys = pa.array([], pa.string())
    for index, rows in samples.items():
        best_elsewhere = pa.concat_tables(tracks for other_index, tracks in best_tracks.items() if other_index != index)
        worse_tracks = _find_worse_tracks(relations[index], best_elsewhere)

        # The search for copies does not compare a source with itself, so look here for clips that both datasets have.
        content_keys = pc.binary_join_element_wise(rows["clip_id"], rows["file_checksum"].cast(pa.string()), " ")

        # A sample is left out if its better version is in another dataset, or if an earlier dataset has the same clip
        # of the same file.
        is_copy = pc.or_(is_among(get_track_ids(rows), worse_tracks), is_among(content_keys, earlier_keys))
        copies[index] = left_out.make_left_out_rows(rows.filter(is_copy), _LEFT_OUT_REASON)
        earlier_keys = pa.concat_arrays([earlier_keys, content_keys.drop_null().combine_chunks()])
    return copies


def _list_best_tracks(samples: pa.Table) -> pa.Table:
    """Return the id (``clip_id``) and ``file_checksum`` of the track of each sample that is not a copy of anything."""
    samples = samples.filter(samples["copy_of"].is_null())
    return pa.table([get_track_ids(samples), samples["file_checksum"].cast(pa.string())], _TRACK_COLUMNS)


def _find_worse_tracks(relations: pa.Table, best_elsewhere: pa.Table) -> pa.ChunkedArray:
    """Return the ids of a dataset's tracks whose better version is in another dataset, and not in this one too.

    Args:
        best_elsewhere: The other datasets' tracks, from :func:`_list_best_tracks`.
    """
    copies = relations.filter(relations["copy_of"].is_valid())
    better_tracks = pa.table([copies["copy_of"], copies["copy_of_checksum"]], _TRACK_COLUMNS)
    own_tracks = pa.table([relations["clip_id"], relations["file_checksum"]], _TRACK_COLUMNS)

    # A track without a checksum is taken for the first one with its id. The dataset's own tracks come first, so that a
    # sample stays if it is not known which dataset has the better version.
    identities = pair_with_checksums(*pa.concat_tables([own_tracks, better_tracks, best_elsewhere]).columns)
    own_ids = identities[: len(own_tracks)]
    better_ids = identities[len(own_tracks) : len(own_tracks) + len(better_tracks)]
    other_ids = identities[len(own_tracks) + len(better_tracks) :]
    return copies["clip_id"].filter(pc.and_not(is_among(better_ids, other_ids), is_among(better_ids, own_ids)))
