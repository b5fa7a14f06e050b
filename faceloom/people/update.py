"""Compute a new ``people.parquet``, which says which person each face track of a dataset shows.

An update clusters the face tracks' face embeddings, gives the clusters the ids that their people had before, and
applies the reviewers' decisions.

Other terms:

- The *card* is the dataset's generated description.
- The table's *base* is the checksum that the dataset had when its faces were clustered. The checksum changes with the
  dataset's content, as when videos are added or removed, so another base means that the table is out of date.
- A *repacked* dataset was made from the samples of another by ``faceloom shards repack``.
- A face track is *reviewed* if a reviewer has named, merged or split its person. The table then also keeps the result
  of the automatic clustering, to which :func:`revert_review` returns.
"""

from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Ints
from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.codes import factorize
from faceloom.arrow.nulls import null_where
from faceloom.duplicates.renamed_sources import SourceRenaming
from faceloom.people.clustering.doubts import find_doubts
from faceloom.people.clustering.evidence import collect_identity_evidence, get_listed_names
from faceloom.people.clustering.grouping import cluster_by_identity, cluster_incrementally
from faceloom.people.clustering.lookalikes import compute_narrow_limits
from faceloom.people.clustering.strict_split import split_clusters_strictly
from faceloom.people.decisions import apply_people_decisions, remap_may_be
from faceloom.people.earlier_build import match_earlier_face_tracks
from faceloom.people.face_tracks import FACE_TRACKS_CATALOGUE_TABLE, FaceTrackEmbeddings, read_face_tracks, slice_rows
from faceloom.people.former_ids import describe_changed_ids
from faceloom.people.ids import assign_person_ids
from faceloom.people.migrations import (
    FORMER_IDS_COLUMN,
    has_former_ids,
    list_ids_to_remember,
    mask_dropped_people,
    remember_former_ids,
)
from faceloom.people.overwritten import find_overwritten_face_tracks
from faceloom.people.state import are_people_outdated, get_max_distance, read_or_start_over
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import read_decisions
from faceloom.shards.decisions.places import iter_ledger_fragments
from faceloom.shards.decisions.replaced import list_replaced_ids
from faceloom.shards.side_tables.people import SCHEMA, encode_people, has_person_choice, mark_chosen_people, read_people
from faceloom.shards.side_tables.reviewed_people import REVIEWED_COLUMN, SPLIT_OFF_COLUMN, is_reviewed, revert_review
from faceloom.shards.side_tables.worse_copies import get_base_checksum

_REVIEW_FLAG_COLUMNS = (REVIEWED_COLUMN, SPLIT_OFF_COLUMN)
_MIN_KNOWN_FACE_TRACKS = 20_000
"""The clustering is updated incrementally only if at least this many face tracks already have a person."""
_MAX_NEW_FRACTION = 0.25
"""The clustering is updated incrementally only if the new face tracks are at most this fraction of the known ones."""


class PeopleUpdate(NamedTuple):
    """A new ``people.parquet`` that has not been written yet.

    Attributes:
        encoded: The content of the file.
        people: The table, or only the requested columns and those that are needed to write it.
        is_first: Whether there was no earlier file.
        changes_card: Whether the dataset's card must be updated.
        note: What to tell the user about ids that have changed, if anything.
    """

    encoded: pa.Buffer
    people: pa.Table
    is_first: bool
    changes_card: bool
    note: str | None


def make_update(
    record: DatasetRecord, command: str, reused: Sequence[Path], columns: list[str] | None, root: Path
) -> PeopleUpdate:
    """Compute the new table without writing it: cluster the faces if the table is out of date, and apply the reviewers'
    decisions.

    ``record`` is the record of the dataset ``root``. The other arguments are those of
    :func:`faceloom.people.step.find_people`.
    """
    previous = read_or_start_over(root, record, command)
    people = previous
    base = get_base_checksum(previous) or ""
    inherited: list[pa.Table] = []
    if is_outdated := are_people_outdated(previous, record):
        # Refresh the cache of the blocks' face tracks in parallel tasks, so that `read_face_tracks` has few files to read.
        Catalogue(root, record).update([FACE_TRACKS_CATALOGUE_TABLE], map_tasks)
        face_tracks = read_face_tracks(root)
        rows = face_tracks.rows
        clustering = cluster_face_tracks(face_tracks, get_max_distance(record.config), previous)
        del face_tracks
        new_face_tracks = rows.append_column("person", [clustering[0]])
        inherited = [
            _read_inherited(reused_root, root, new_face_tracks, get_max_distance(record.config))
            for reused_root in reused
        ]
        # The dataset's own earlier ids come first, and so take precedence over inherited ones.
        earlier = pa.concat_tables(
            [_select_inherited_columns(root, previous), *(table.drop_columns("chosen") for table in inherited)]
        )
        people = _build_people_table(rows, *clustering, earlier, revert_review(previous))
        base = record.checksum
        people = _drop_lost_face_tracks(root, record, people)
    people = apply_people_decisions(people, read_decisions(root))

    # Only the first table inherits a choice, so that a later ``--person all`` stays. Photos make their own choice.
    is_undecided = get_base_checksum(previous) is None and not has_person_choice(previous)
    if is_undecided and inherited and not record.config["people"].get("photos"):
        people = _inherit_choice(people, reused, pa.concat_tables(inherited))
    selected_columns = people if columns is None else people.select(sorted({*columns, "track", "person", "chosen"}))
    changes_card = is_outdated or not people["person"].equals(previous["person"])
    return PeopleUpdate(
        encode_people(people, base),
        selected_columns,
        get_base_checksum(previous) is None,
        changes_card,
        describe_changed_ids(people, previous),
    )


def _inherit_choice(people: pa.Table, reused: Sequence[Path], inherited: pa.Table) -> pa.Table:
    """Return the table with the people chosen whom the reused datasets train on, if any of these has a choice.

    Ids may be merged or split in the new build, so a person is chosen if most of their inherited face tracks were.

    Args:
        inherited: The rows of :func:`_read_inherited` for all reused datasets.
    """
    if not any(has_person_choice(read_people(reused_root, ["chosen"])) for reused_root in reused):
        return people
    was_chosen = inherited["chosen"].take(pc.index_in(people["lane_id"], inherited["lane_id"]))
    votes = pa.table({"person": people["person"], "chosen": was_chosen.cast(pa.float64())})
    votes = votes.group_by("person").aggregate([("chosen", "mean")])
    return mark_chosen_people(people, votes["person"].filter(pc.greater(votes["chosen_mean"], 0.5)).combine_chunks())


def cluster_people_in_blocks(root: Path, blocks: Collection[int], before: pa.Table) -> pa.Table:
    """Return the table of people after clustering the face tracks of some blocks of a dataset, which need not be complete.

    The table is not written. Blocks that are damaged or not committed are skipped.

    Args:
        before: The previous table, whose ids and choice are carried over.
    """
    face_tracks = read_face_tracks(root, blocks, skip_damaged=True)
    config = DatasetRecord.load(root).config
    clustering = cluster_face_tracks(face_tracks, get_max_distance(config), before)
    return apply_people_decisions(
        _build_people_table(
            face_tracks.rows, *clustering, _select_inherited_columns(root, before), revert_review(before)
        ),
        read_decisions(root),
    )


def _drop_lost_face_tracks(root: Path, record: DatasetRecord, people: pa.Table) -> pa.Table:
    """Drop the face tracks whose manifest entries are no longer in the dataset, if it has been repaired.

    A repair may empty a damaged block, whose videos a later run can add again. The table keeps the block's face tracks
    until the next clustering, so that the videos that have returned by then inherit their person ids and the choice.
    Call this after that clustering. The face tracks of replaced entries stay.
    """
    if not any(change.cause == "repair" for change in record.history):
        return people
    clip_ids = (rows["clip_id"].combine_chunks() for _, rows in iter_ledger_fragments(root, ["clip_id"]))
    return people.filter(
        pc.is_in(people["clip_id"], pa.chunked_array([list_replaced_ids(record.revisions), *clip_ids]))
    )


def _read_inherited(reused_root: Path, root: Path, face_tracks: pa.Table, limit: float) -> pa.Table:
    """Return the person ids that the new ``face_tracks`` inherit from an earlier build, as rows like those of
    :func:`_select_inherited_columns`, with the further column ``chosen``.

    A matched face track appears under its new id. A face track whose video was overwritten with footage that lacks its
    person passes that person's id to nobody, but the id stays taken.
    """
    people = read_people(reused_root)

    # This tells by checksums which videos the two builds share, even under other names.
    renaming = SourceRenaming(reused_root, root)
    face_track_ids = null_where(find_overwritten_face_tracks(renaming, people, limit), people["lane_id"])
    earlier = with_columns(
        _select_inherited_columns(reused_root, people), lane_id=face_track_ids, chosen=people["chosen"]
    )
    people = with_columns(people, lane_id=face_track_ids)
    old_rows = match_earlier_face_tracks(renaming, people, face_tracks, limit)
    matched_rows = with_columns(
        earlier.take(old_rows[old_rows >= 0]), lane_id=face_tracks["lane_id"].filter(old_rows >= 0)
    )

    # The unmatched old face tracks follow under their old ids, so that their people's ids stay taken too.
    return pa.concat_tables(
        [matched_rows, earlier.filter(np.bincount(old_rows[old_rows >= 0], minlength=len(earlier)) == 0)]
    )


def _select_inherited_columns(root: Path, people: pa.Table) -> pa.Table:
    """Return what the next clustering inherits from ``people``: each ``lane_id``, its ``person`` before any review, the
    review's flags, and its former ids.

    The table is that of the dataset ``root``, and must have been read with all its columns.
    """
    flags = {
        name: people[name] if is_reviewed(people) else pa.repeat(False, len(people)) for name in _REVIEW_FLAG_COLUMNS
    }
    if has_former := has_former_ids(root, people):  # Reviewed people keep their face tracks.
        flags[REVIEWED_COLUMN] = pc.or_(flags[REVIEWED_COLUMN], mask_dropped_people(root, people))
    return pa.table(
        {
            "lane_id": people["lane_id"],
            "person": revert_review(people)["person"],
            FORMER_IDS_COLUMN: list_ids_to_remember(people, has_former=has_former),
            **flags,
        }
    )


def cluster_face_tracks(
    face_tracks: FaceTrackEmbeddings, limit: float, before: pa.Table | None = None
) -> tuple[Ints, pa.Array, pa.ListArray]:
    """Cluster face tracks into people. The face tracks of two sources are merged only if the match is certain.

    Args:
        limit: The largest distance at which two clusters are merged.
        before: The previous table of people. A large dataset that has grown only a little continues from it. The doubts
            are computed afresh in any case.

    Returns:
        For each face track: the number of its person, counting from 0; whether that is sure; and the numbers of the
        other people whom it may show.
    """
    # A good face track shows its face well enough to decide on identity. The constraints say which face tracks must or
    # must not be one person, by their names and by being seen at the same time.
    is_good, constraints = collect_identity_evidence(face_tracks, limit)
    known_person = np.full(len(is_good), -1)
    had_doubts = np.zeros(len(is_good), bool)
    if before is not None and len(before):
        unreviewed = revert_review(before)
        old_rows = pc.index_in(face_tracks.rows["lane_id"], before["lane_id"])
        known_person = factorize(unreviewed["person"].take(old_rows))
        had_doubts = pc.list_value_length(unreviewed["may_be"]).take(old_rows).fill_null(0).to_numpy() > 0
    pa.default_memory_pool().release_unused()  # Return Arrow's free memory to the system, because NumPy cannot use it.
    if (num_known := np.count_nonzero(known_person >= 0)) >= _MIN_KNOWN_FACE_TRACKS and len(
        known_person
    ) - num_known <= _MAX_NEW_FRACTION * num_known:
        # Compare the people who had doubts again. The stored people are the parts into which the last run split its
        # clusters (see below), and these parts have doubts about each other. Unless they are merged into one cluster
        # again, they would count as lookalikes, and narrow each other's limits.
        clusters = cluster_incrementally(face_tracks.embeddings, is_good, constraints, limit, known_person, had_doubts)
    else:
        clusters = cluster_by_identity(face_tracks.embeddings, is_good, constraints, limit)
    cluster_of_face_track = clusters.get_face_track_clusters()
    doubts = find_doubts(face_tracks, is_good, clusters, limit)

    # Split each cluster into parts that are surely one person. The more lookalikes a cluster has, the narrower its
    # limit.
    if len(cluster_of_face_track):
        narrow_limits = compute_narrow_limits(clusters, is_good, limit)
        del clusters  # Free the clusters, which take as much memory as all embeddings.
        cluster_of_face_track, doubts = split_clusters_strictly(
            face_tracks, cluster_of_face_track, narrow_limits, doubts, constraints.same, known_person, limit
        )

    # Number the people from 0, and turn the sorted pairs of a face track and a doubt into one list per face track.
    (people, person) = np.unique(cluster_of_face_track, return_inverse=True)
    (is_sure, may_be, _) = doubts
    starts = np.searchsorted(may_be[:, 0], np.arange(len(person) + 1)).astype(np.int32)
    return person, pa.array(is_sure), pa.ListArray.from_arrays(starts, np.searchsorted(people, may_be[:, 1]))


def _build_people_table(
    rows: pa.Table, person: Ints, is_sure: pa.Array, may_be: pa.ListArray, earlier: pa.Table, previous: pa.Table
) -> pa.Table:
    """Build the table of people from a clustering, without the reviewers' decisions.

    Face tracks of the previous table that are missing from ``rows`` are kept. Each person gets the commonest name and
    the commonest ``chosen`` flag among those of their face tracks that have one.

    Args:
        rows: The face tracks that were clustered. The next three arguments are the result of
            :func:`cluster_face_tracks` for them.
        earlier: The ids to inherit, as :func:`_select_inherited_columns` returns them.
        previous: The dataset's table until now, without the reviewers' decisions.
    """
    # A face track that a reviewer split off does not show the person of its id, and so must not attract that id.
    voting_face_track_ids = null_where(earlier[SPLIT_OFF_COLUMN], earlier["lane_id"])
    assigned_ids, heirs = assign_person_ids(
        rows["lane_id"], person, with_columns(earlier, lane_id=voting_face_track_ids)
    )
    ids = pa.array(assigned_ids, pa.string())
    old_rows = pc.index_in(rows["lane_id"], previous["lane_id"].combine_chunks())
    new_columns = {
        "person": ids.take(person),
        "person_name": get_listed_names(rows),
        "sure": is_sure,
        "may_be": pa.chunked_array([_convert_doubts_to_ids(chunk, ids) for chunk in slice_rows(may_be)]),
        "chosen": previous["chosen"].take(old_rows),
    }

    reviewed_ids = set(earlier["person"].filter(earlier[REVIEWED_COLUMN]).unique().to_pylist())
    if reviewed_ids:
        new_columns |= _preserve_reviewed_people(
            rows["lane_id"], new_columns["person"], _as_array(new_columns["may_be"]), earlier
        )

    # Keep the previous face tracks that were not clustered. Unless their person was reviewed, they follow the heir of
    # their old id, the person who now has most of its face tracks.
    vanished_face_tracks = previous.filter(np.bincount(old_rows.drop_null().to_numpy(), minlength=len(previous)) == 0)
    vanished_face_tracks = _rename_people(
        vanished_face_tracks, {name: assigned_ids[number] for name, number in heirs.items() if name not in reviewed_ids}
    )

    new_rows = pa.table([new_columns[name] if name in new_columns else rows[name] for name in SCHEMA.names], SCHEMA)
    all_rows = pa.concat_tables([new_rows, pa.table(vanished_face_tracks.select(SCHEMA.names).columns, SCHEMA)])
    all_rows = pa.concat_tables(chunk.combine_chunks() for chunk in slice_rows(all_rows))
    columns = dict(zip(SCHEMA.names, all_rows.columns, strict=True))
    columns["person_name"] = _pick_commonest_values(columns["person"], columns["person_name"])
    # If some people were chosen, a new person is not. Otherwise everybody is.
    is_everybody_chosen = not has_person_choice(previous)
    columns["chosen"] = _pick_commonest_values(columns["person"], columns["chosen"]).fill_null(is_everybody_chosen)
    return remember_former_ids(pa.table(columns, SCHEMA).replace_schema_metadata(previous.schema.metadata), earlier)


def _convert_doubts_to_ids(may_be: pa.ListArray, ids: pa.Array) -> pa.ListArray:
    """Replace the person numbers in a slice of ``may_be`` with their ``ids``."""
    return pa.ListArray.from_arrays(pc.subtract(may_be.offsets, may_be.offsets[0]), ids.take(may_be.flatten()))


def _preserve_reviewed_people(
    face_track_ids: pa.ChunkedArray, person: pa.Array, may_be: pa.ListArray, earlier: pa.Table
) -> dict[str, pa.Array]:
    """Return the columns ``person`` and ``may_be`` of a new clustering, changed so that reviewed people keep their face
    tracks.

    The decisions thus keep their meaning, and new footage neither merges nor splits those people.
    """
    earlier_rows = earlier.take(pc.index_in(face_track_ids, earlier["lane_id"].combine_chunks()))
    final_person = _as_array(pc.if_else(earlier_rows[REVIEWED_COLUMN].fill_null(False), earlier_rows["person"], person))

    # If a cluster has lost all its face tracks to reviewed people, doubts that named it now name one of those people.
    encoded = pc.dictionary_encode(pa.concat_arrays([person, final_person]))
    clustered_codes, final_codes = np.asarray(encoded.indices, np.intp).reshape(2, -1)
    heirs = np.arange(len(encoded.dictionary))
    is_emptied = ~np.isin(clustered_codes, final_codes)
    heirs[clustered_codes[is_emptied]] = final_codes[is_emptied]
    return {"person": final_person, "may_be": remap_may_be(may_be, encoded.dictionary, heirs, final_codes)}


def _as_array(column: pa.Array | pa.ChunkedArray) -> pa.Array:
    """Return a column as a single array."""
    return column.combine_chunks() if isinstance(column, pa.ChunkedArray) else column


def _rename_people(people: pa.Table, new_ids: Mapping[str, str]) -> pa.Table:
    """Return rows of the table with the ids in ``person`` and ``may_be`` mapped by ``new_ids``. This is for face tracks
    that have lost their embedding.
    """
    person = [new_ids.get(old_id, old_id) for old_id in people["person"].to_pylist()]
    may_be = [
        list(
            dict.fromkeys(
                new_ids.get(other_id, other_id) for other_id in names if new_ids.get(other_id, other_id) != own_id
            )
        )
        for own_id, names in zip(person, people["may_be"].to_pylist(), strict=True)
    ]
    for column_name, values in (("person", person), ("may_be", may_be)):
        field = SCHEMA.field(column_name)
        people = people.set_column(people.schema.get_field_index(column_name), field, pa.array(values, field.type))
    return people


def _pick_commonest_values(person: pa.Array, values: pa.Array) -> pa.Array:
    """Return, for each face track, the commonest of the ``values`` among the face tracks of its ``person``, or null if
    none has one.
    """
    counts = pa.table({"person": person, "value": values}).drop_null().group_by(["person", "value"])
    ranked = counts.aggregate([([], "count_all")]).sort_by([("count_all", "descending"), ("value", "ascending")])
    return _as_array(ranked["value"].take(pc.index_in(person, ranked["person"].combine_chunks())))
