"""Find the samples of a mix whose footage also occurs in another of its datasets.

This module compares no footage. It uses the checksums of the videos, and the *relations* that ``faceloom copies`` has
stored, in which ``copy_of`` names the better version. A *track* is a face track that has samples. A sample's *place* is
its video, time span and face box.

The relations refer to tracks: both their ``clip_id`` and ``copy_of`` hold the id of a track, which
:func:`get_track_ids` derives from a sample's columns ``track``, ``of_clip`` and ``clip_id``. A ``copy_of`` may name a
track of another dataset. Ids are derived from names, so two datasets may use one id for different videos. Tracks are
therefore compared together with the checksums of their video files.
"""

from collections.abc import Callable, Mapping
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.arrow.id_index import is_among
from faceloom.duplicates.equal_files import mask_shared_places, read_file_checksums, read_places
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions import left_out
from faceloom.shards.format.source_identity import pair_with_checksums
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.relations import concat_relations

_COPY_REASON = f"{left_out.COPY_REASON_PREFIX}a sample in another dataset of the mix"
_DROPPED_REASON = f"{_COPY_REASON}, which {left_out.DROPPED_REASON}"
_EXCLUDED_REASON = f"{_COPY_REASON}, which the condition excludes"
_SAMPLE_COLUMNS = ("clip_id", "part", "track", "of_clip", "file_checksum")
_TRACK_COLUMNS = ("clip_id", "file_checksum")
_MIN_COPY_FRACTION = 0.5
"""A sample is needless if earlier datasets supply more than this fraction of it."""


class CrossDatasetCopies(NamedTuple):
    """The samples of one dataset that a mix leaves out, as rows of :data:`left_out.SCHEMA`.

    Attributes:
        redundant: Those whose footage another dataset supplies.
        barred: Those whose footage another dataset has dropped or excluded.
    """

    redundant: pa.Table
    barred: pa.Table


def find_cross_dataset_copies(
    tables: Mapping[int, SampleTable], list_excluded: Callable[[int], pa.Array] | None = None
) -> dict[int, CrossDatasetCopies]:
    """Find the samples to leave out of training because another dataset of the mix has the same footage.

    Of identical files, the first dataset that trains on a place keeps it. Of other copies, the better version is kept,
    if the mix trains on it. What a reviewer has dropped in one dataset is left out of all.

    Args:
        tables: The table of samples of each dataset, by its index in the mix.
        list_excluded: Maps a dataset's index to the ids that the user's ``where`` singles out for exclusion, as
            ``source_key <> 'a.mp4'`` does for that video's rows. Their footage is left out of all datasets too.

    Returns:
        The samples to leave out, by the index of their dataset. Datasets that share nothing may be missing.
    """
    members = _read_members(tables)
    if not members:
        return {}

    # Bar in the other datasets what one dataset does not want. A dropped sample bars its worse copies, which share its
    # fault, but not a better version. A sample that `where` excludes may belong to a test set, so it bars every
    # version. `is_used` marks the samples that each dataset still trains on.
    barred = {index: [left_out.SCHEMA.empty_table()] for index in members}
    is_used = {index: ~member.mask(tables[index].read_left_out()["clip_id"]) for index, member in members.items()}
    for index, member in members.items():
        unwanted = {_DROPPED_REASON: member.mask(tables[index].sources.dropped["clip_id"])}
        if list_excluded is not None:
            unwanted[_EXCLUDED_REASON] = member.mask(list_excluded(index))
        for reason, is_unwanted in unwanted.items():
            for other_index in members.keys() - {index} if is_unwanted.any() else ():
                other = members[other_index]
                is_barred = _mask_copies(other, member, is_unwanted, or_better=reason == _EXCLUDED_REASON)
                barred[other_index].append(left_out.make_left_out_rows(other.samples.filter(is_barred), reason))
                is_used[other_index] &= ~is_barred

    # A sample is needless if its better version is in another dataset, or if earlier datasets supply its place.
    best_tracks = {index: member.list_best_tracks(is_used[index]) for index, member in members.items()}
    copies = {}
    earlier_places: list[pa.Table] = []
    for index, member in members.items():
        best_elsewhere = pa.concat_tables(tracks for other_index, tracks in best_tracks.items() if other_index != index)
        worse_tracks = _find_worse_tracks(member.relations, best_elsewhere)
        is_needless = np.array(is_among(get_track_ids(member.samples), worse_tracks), bool)
        if earlier_places:
            is_needless |= mask_shared_places(member.places, pa.concat_tables(earlier_places), _MIN_COPY_FRACTION)
        earlier_places.append(member.places.filter(is_used[index] & ~is_needless))
        barred_rows = pa.concat_tables(barred[index])
        copies[index] = CrossDatasetCopies(
            left_out.make_left_out_rows(member.samples.filter(is_used[index] & is_needless), _COPY_REASON),
            barred_rows.take(pc.index_in(barred_rows["clip_id"].unique(), barred_rows["clip_id"])),
        )
    return copies


class _Member(NamedTuple):
    """A dataset of the mix that may share footage with another.

    Attributes:
        samples: Its stored samples.
        places: Their places, in the same order.
        relations: Its relations, which are empty if ``faceloom copies`` has not run.
    """

    samples: pa.Table
    places: pa.Table
    relations: pa.Table

    def mask(self, clip_ids: pa.Array | pa.ChunkedArray) -> Flags:
        """Return a mask of the samples with the given ids."""
        return np.asarray(is_among(self.samples["clip_id"], clip_ids), bool)

    def list_tracks(self, mask: Flags) -> pa.Table:
        """Return the id (``clip_id``) and ``file_checksum`` of the track of each sample in a mask."""
        samples = self.samples.filter(mask)
        return pa.table([get_track_ids(samples), samples["file_checksum"].cast(pa.string())], _TRACK_COLUMNS)

    def list_best_tracks(self, mask: Flags) -> pa.Table:
        """Return those rows of :meth:`list_tracks` that ``faceloom copies`` has compared, and found to be no copy."""
        tracks = self.list_tracks(mask)
        best_ids = self.relations["clip_id"].filter(self.relations["copy_of"].is_null())
        return tracks.filter(is_among(tracks["clip_id"], best_ids))

    def list_better_tracks(self) -> pa.Table:
        """Return the id and checksum of the best version of each sample's track, which may be that track itself."""
        tracks = self.list_tracks(np.ones(len(self.samples), bool))
        relations = self.relations.take(pc.index_in(tracks["clip_id"], self.relations["clip_id"]))
        is_copy = relations["copy_of"].is_valid()
        checksums = pc.if_else(is_copy, relations["copy_of_checksum"], tracks["file_checksum"])
        return pa.table([pc.coalesce(relations["copy_of"], tracks["clip_id"]), checksums], _TRACK_COLUMNS)


def _read_members(tables: Mapping[int, SampleTable]) -> dict[int, _Member]:
    """Read the datasets that have a file in common with another one, or that have relations like another one."""
    if len(tables) < 2:
        return {}
    files = {index: read_file_checksums(table) for index, table in tables.items()}
    counts = pc.value_counts(pa.concat_arrays(list(files.values())))
    shared_files = counts.field("values").filter(pc.greater(counts.field("counts"), 1))
    relations = {index: [rows] for index, table in tables.items() if (rows := table.sources.relations) is not None}
    return {
        index: _Member(
            table.read([name for name in _SAMPLE_COLUMNS if name in table.schema.names], "stored"),
            read_places(table),
            concat_relations(relations.get(index, [])),
        )
        for index, table in tables.items()
        if pc.is_in(files[index], shared_files).true_count or (index in relations and len(relations) > 1)
    }


def _mask_copies(member: _Member, other: _Member, is_unwanted: Flags, *, or_better: bool) -> Flags:
    """Return a mask of a dataset's samples that overlap unwanted samples of another, or are worse copies of them.

    Args:
        is_unwanted: A mask of the other dataset's samples.
        or_better: Also mark the better versions of the unwanted samples, and the other copies of those.
    """
    is_copy = mask_shared_places(member.places, other.places.filter(is_unwanted))
    if not (len(member.relations) and len(other.relations)):
        return is_copy
    better_tracks = member.list_better_tracks()
    unwanted_tracks = other.list_better_tracks().filter(is_unwanted) if or_better else other.list_tracks(is_unwanted)
    identities = pair_with_checksums(*pa.concat_tables([better_tracks, unwanted_tracks]).columns)
    is_related = np.asarray(is_among(identities[: len(better_tracks)], identities[len(better_tracks) :]), bool)

    # A track that both datasets have is related to itself, which would mark all its samples. Only those that overlap an
    # unwanted one must be marked, as `is_copy` already does. So a relation counts only for a worse copy or, with
    # `or_better`, for a sample from another file.
    worse_ids = member.relations["clip_id"].filter(member.relations["copy_of"].is_valid())
    is_worse = np.asarray(is_among(get_track_ids(member.samples), worse_ids), bool)
    unwanted_files = other.places["file"].filter(is_unwanted)
    is_other_file = ~np.asarray(is_among(member.places["file"], unwanted_files.drop_null()), bool)
    return is_copy | (is_related & (is_worse | (or_better & is_other_file)))


def _find_worse_tracks(relations: pa.Table, best_elsewhere: pa.Table) -> pa.ChunkedArray:
    """Return the ids of a dataset's tracks whose better version is in another dataset, and not in this one too.

    Args:
        best_elsewhere: The other datasets' tracks, from :meth:`_Member.list_best_tracks`.
    """
    copies = relations.filter(relations["copy_of"].is_valid())
    better_tracks = pa.table([copies["copy_of"], copies["copy_of_checksum"]], _TRACK_COLUMNS)
    own_tracks = pa.table([relations["clip_id"], relations["file_checksum"]], _TRACK_COLUMNS)

    # `pair_with_checksums` joins each id with its file's checksum. Where that is unknown, it uses the first known
    # checksum of a row with the same id. The dataset's own tracks come first, so that such a better version is taken
    # for one of them, and its copy is not returned.
    identities = pair_with_checksums(*pa.concat_tables([own_tracks, better_tracks, best_elsewhere]).columns)
    own_ids = identities[: len(own_tracks)]
    better_ids = identities[len(own_tracks) : len(own_tracks) + len(better_tracks)]
    other_ids = identities[len(own_tracks) + len(better_tracks) :]
    return copies["clip_id"].filter(pc.and_not(is_among(better_ids, other_ids), is_among(better_ids, own_ids)))
