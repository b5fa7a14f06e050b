"""Find the face tracks of the people whom a takedown removes, and the doubtful ones, which may show them too.

``people.parquet`` assigns each face track to a ``person``, and lists in ``may_be`` the other people whom it may show.

A takedown deletes the person's face embeddings, so their face tracks are recognised again by the keys in its receipt.
These are hashes of each face track's name, and *marks* of its time and position, which also work in builds with another
census (see :mod:`faceloom.takedown.search.other_builds`).

A key of the kind ``lane`` names a face track of the removed person, and one of the kind ``doubtful`` a face track that
may show them. Against the marks, each face track gets a *grade*: 0 if it meets none, then partial, likely (it mostly
shows the marked face) and sure (it shows nobody else). The column ``sure`` says that a face track clearly shows the
person whom it is assigned to.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, fields
from itertools import chain
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.array_types import Flags
from faceloom.arrow.changed_columns import with_columns
from faceloom.people.decisions import apply_people_decisions
from faceloom.people.names import find_people_by_name
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.shards.decisions.decisions import read_decisions
from faceloom.shards.decisions.places import list_committed_blocks
from faceloom.shards.format.tracks import TAKEN_DOWN_RULE, is_span_covered
from faceloom.shards.side_tables.analysis import list_analysed_blocks
from faceloom.shards.side_tables.people import SCHEMA, get_former_face_tracks, make_face_track_keys, read_people
from faceloom.shards.side_tables.receipts import TakedownKeys, key_of
from faceloom.shards.side_tables.reviewed_people import SPLIT_OFF_COLUMN, is_reviewed
from faceloom.shards.side_tables.worse_copies import get_base_checksum
from faceloom.storage.whole_files import parquet_sources
from faceloom.takedown.erasure.face_tracks import StoredFaceTrack, group_face_tracks_by_video
from faceloom.takedown.migrations import mask_doubts_without_marks
from faceloom.takedown.rows import expand_to_same_value, mask_among
from faceloom.takedown.search.other_builds import (
    DOUBT_MARK,
    LIKELY_MATCH,
    PERSON_MARK,
    SURE_MATCH,
    CrossBuildMatcher,
    split_by_tables,
)
from faceloom.takedown.search.videos import VideoIdentities

_FACE_TRACK_COLUMNS = [face_track_field.name for face_track_field in fields(StoredFaceTrack)]


@dataclass(frozen=True)
class RecognisedFaceTracks:
    """The result of searching one dataset for the people of a takedown.

    Attributes:
        people: All face tracks of the dataset, each with its ``name``. A face track may occur twice if
            ``people.parquet`` is out of date. The table is empty if there was nobody to search for.
        matching: The face tracks that show these people.
        doubtful: The face tracks that may show them.
    """

    people: pa.Table
    matching: list[StoredFaceTrack]
    doubtful: list[StoredFaceTrack]

    @property
    def face_tracks_to_remove(self) -> list[StoredFaceTrack]:
        """The people's face tracks, and the doubtful face tracks without samples, in which there is nothing for the
        user to keep.
        """
        return [*self.matching, *(face_track for face_track in self.doubtful if face_track.track is None)]

    @property
    def keys(self) -> set[str]:
        """The receipt keys by which :func:`recognise_people` finds the same face tracks again when no embedding of the
        people is left.
        """
        face_tracks_by_kind = ("lane", self.matching), ("doubtful", self.doubtful)
        return {
            key_of(kind, face_track.name) for kind, face_tracks in face_tracks_by_kind for face_track in face_tracks
        }


def recognise_people(
    roots: Sequence[Path],
    names: Sequence[str],
    listed_tracks: pa.Array,
    earlier_keys: TakedownKeys,
    taken_down_tracks: Sequence[pa.Array],
    matcher: CrossBuildMatcher,
    videos: VideoIdentities,
) -> tuple[list[RecognisedFaceTracks], set[str]]:
    """Find the face tracks that show the requested people, or may show them, in each dataset.

    Args:
        names: The ids or names of the people.
        listed_tracks: The ids of the tracks that have one of these names in the user's list of videos, after
            :meth:`VideoIdentities.add_video_numbers` has made them differ between namesakes.
        earlier_keys: The receipt keys of earlier takedowns of these people.
        taken_down_tracks: For each dataset, the tracks that it loses because of earlier keys alone.
        matcher: Finds the face tracks in other builds of their footage. It receives their marks.
        videos: Tells apart the videos that have the same name, and whose face tracks may have the same names too.

    Returns:
        The result for each dataset, and those of ``names`` that some face track has.

    Raises:
        UserError: If a ``people.parquet`` cannot be read.
    """
    needs_search = names or earlier_keys.knows("lane") or earlier_keys.knows("doubtful")
    views_by_dataset = [_read_people_views(root) if needs_search else [SCHEMA.empty_table()] for root in roots]
    tables = [add_face_track_names(_concat_views(views)) for views in views_by_dataset]
    people = pa.concat_tables(tables)
    distinct_tables = distinguish_face_track_names(tables, videos)
    face_track_names = pa.concat_tables(distinct_tables)["name"]

    def mask_earlier(kind: str) -> Flags:
        masks = (
            TakedownKeys(earlier_keys.keys - spared_keys).among(kind, table["name"])
            for table, spared_keys in zip(tables, videos.spared_keys, strict=True)
        )
        return np.concatenate(list(masks))

    # Find the people's own face tracks. All masks run over the face tracks of all datasets.
    mask_by_name = {
        name: np.concatenate([_mask_person_face_tracks(view, name, earlier_keys) for view in chain(*views_by_dataset)])
        for name in names
    }
    is_named = np.logical_or.reduce([np.zeros(len(people), bool), *mask_by_name.values()])
    is_named |= expand_to_same_value(people["person_name"], is_named)  # A name may have spread to several people.
    is_listed = np.concatenate(
        [
            mask_among(videos.add_video_numbers(table["track"], table, index), listed_tracks)
            for index, table in enumerate(tables)
        ]
    )
    # Another build of the footage may have the same face tracks under another person id.
    is_requested = expand_to_same_value(face_track_names, is_named | is_listed)
    is_theirs = is_requested | mask_earlier("lane")
    # The column ``sure`` rates the comparison of faces. No comparison was needed if the people have just one face
    # track, or for a track that the user's list names, so these count as sure below.
    is_only_face_track = len(people["name"].filter(is_theirs).unique()) == 1
    grades = matcher.mark_and_match(PERSON_MARK, distinct_tables, is_theirs)
    is_theirs |= grades == SURE_MATCH

    # Doubt the other face tracks of everybody who has one of these face tracks, or a likely match of one.
    was_doubtful = mask_earlier("doubtful")
    is_doubtful = expand_to_same_value(people["person"], is_theirs | (grades == LIKELY_MATCH))
    is_doubtful |= mask_doubts_without_marks(tables, is_theirs, was_doubtful, taken_down_tracks, earlier_keys)
    is_doubtful |= _mask_linked_by_may_be(people, is_named)

    # Follow the doubts into other builds. A face track that overlaps a mark of the person (its grade is above 0) leaves
    # no mark of doubt. Two builds may split the shots differently, so marks made from matches would spread the doubt
    # from shot to shot.
    leaves_mark = expand_to_same_value(face_track_names, is_doubtful) & ~is_theirs & (grades == 0)
    is_doubtful |= matcher.mark_and_match(DOUBT_MARK, distinct_tables, leaves_mark) > 0
    is_doubtful = expand_to_same_value(face_track_names, is_doubtful | was_doubtful | (grades > 0)) & ~is_theirs

    is_sure = np.asarray(people["sure"]) | is_listed | is_only_face_track
    recognised = _split_by_dataset(tables, is_theirs, is_doubtful, is_sure)
    return recognised, {name for name, mask in mask_by_name.items() if mask.any()}


def distinguish_face_track_names(tables: Sequence[pa.Table], videos: VideoIdentities) -> list[pa.Table]:
    """Return the face tracks of each dataset with a ``name`` that differs between videos which only share their name."""
    return [
        with_columns(table, name=videos.add_video_numbers(table["name"], table, index))
        for index, table in enumerate(tables)
    ]


def _concat_views(views: Sequence[pa.Table]) -> pa.Table:
    """Concatenate versions of one dataset's ``people.parquet``, with only the columns and types of its schema."""
    return pa.concat_tables(view.select(SCHEMA.names).cast(SCHEMA) for view in views)


def _mask_linked_by_may_be(people: pa.Table, is_named: Flags) -> Flags:
    """Return a mask of the face tracks that list a requested person in ``may_be``.

    The mask also has the face tracks of each person X whom all face tracks of a requested person list in ``may_be``. X
    may be the same human under another id, because the clustering joins the faces of two sources only if the match is
    sure.

    Args:
        people: The face tracks of all datasets.
        is_named: A mask of the requested people's face tracks.
    """
    may_be_lists = people["may_be"].combine_chunks()
    is_named_person = mask_among(pc.list_flatten(may_be_lists), people["person"].filter(is_named).unique())
    is_linked = np.zeros(len(people), bool)
    is_linked[pc.list_parent_indices(may_be_lists).to_numpy()[is_named_person]] = True
    return is_linked | mask_among(people["person"], _find_common_may_be(people.filter(is_named)))


def _split_by_dataset(
    tables: Sequence[pa.Table], is_theirs: Flags, is_doubtful: Flags, is_sure: Flags
) -> list[RecognisedFaceTracks]:
    """Return the result for each dataset, from masks that run over the face tracks of all datasets in order.

    Args:
        tables: The face tracks of each dataset.
        is_sure: The new values of the column ``sure``.
    """
    updated_tables = [
        with_columns(table, sure=pa.array(sure_mask))
        for table, sure_mask in zip(tables, split_by_tables(tables, is_sure), strict=True)
    ]
    return [
        RecognisedFaceTracks(
            table, to_stored_face_tracks(table.filter(their_mask)), to_stored_face_tracks(table.filter(doubtful_mask))
        )
        for table, their_mask, doubtful_mask in zip(
            updated_tables, split_by_tables(tables, is_theirs), split_by_tables(tables, is_doubtful), strict=True
        )
    ]


def add_face_track_names(people: pa.Table) -> pa.Table:
    """Return the rows of ``people.parquet`` with the column ``name``, which holds the result of
    :func:`make_face_track_keys`.
    """
    return people.append_column("name", make_face_track_keys(people))


def _find_common_may_be(face_tracks: pa.Table) -> pa.Array:
    """Group ``face_tracks`` by person, and return each id that is in the ``may_be`` of all face tracks of one group.

    The lists are not symmetric: a face track lists only a few people, and tends to omit those who have far fewer face
    tracks than its own person. So if somebody is split into many ids, a small one may list the largest without being
    listed in return.
    """
    common_ids_by_person: dict[str, set[str]] = {}
    for person, may_be_ids in zip(face_tracks["person"].to_pylist(), face_tracks["may_be"].to_pylist(), strict=True):
        common_ids_by_person.setdefault(person, set(may_be_ids)).intersection_update(may_be_ids)
    return pa.array(set().union(*common_ids_by_person.values()), pa.string())


def has_face_embeddings(record: DatasetRecord) -> bool:
    """Return whether the dataset was configured to compute face embeddings. For a repack, this refers to its original."""
    return bool(record.config.get("people", {}).get("find"))


def to_stored_face_tracks(people: pa.Table) -> list[StoredFaceTrack]:
    """Convert rows of :attr:`RecognisedFaceTracks.people` to face tracks. A face track that occurs twice is returned once."""
    return list(
        {
            (row["clip_id"], row["name"]): StoredFaceTrack(**row)
            for row in people.select(_FACE_TRACK_COLUMNS).to_pylist()
        }.values()
    )


def find_face_track_row_ids(root: Path, face_tracks: Collection[StoredFaceTrack]) -> set[str]:
    """Return the ids of the tracks and ledger rows that show nothing but ``face_tracks``, and so are removed with them."""
    return {face_track.track for face_track in face_tracks if face_track.track} | set(
        _iter_sampleless_row_ids(root, face_tracks)
    )


def _iter_sampleless_row_ids(root: Path, face_tracks: Collection[StoredFaceTrack]) -> Iterator[str]:
    """Yield the ids of the rows to remove with ``face_tracks`` from the entries in which one of them has no samples.

    These are the rows of the face tracks' windows, such as those that failed to become samples, and the rows of the
    entries that were not kept and show nobody else.
    """
    sampleless_face_tracks = [face_track for face_track in face_tracks if face_track.track is None]
    spans_by_entry = group_face_tracks_by_video(face_tracks)
    blocks = {face_track.part for face_track in sampleless_face_tracks}.intersection(
        list_committed_blocks(root) if sampleless_face_tracks else ()
    )
    paths = [ledger_path(root, block) for block in sorted(blocks)]
    entry_filter = pc.field("clip_id").isin([face_track.clip_id for face_track in sampleless_face_tracks])
    for _, fragment in parquet_sources(paths):
        with pq.ParquetFile(fragment) as file:
            rows = file.read(columns=["clip_id", "outcome", "stretches"]).filter(entry_filter).to_pylist()
        for row in rows:
            face_stretches = [
                stretch
                for stretch in row.get("stretches") or ()
                if stretch["face"] and stretch["rule"] != TAKEN_DOWN_RULE
            ]
            covered_stretches = [
                stretch for stretch in face_stretches if is_span_covered(stretch, spans_by_entry[row["clip_id"]])
            ]
            yield from (stretch["sample"] for stretch in covered_stretches if stretch["sample"])
            if row["outcome"] != "kept" and len(covered_stretches) == len(face_stretches):
                yield row["clip_id"]


def _read_people_views(root: Path) -> list[pa.Table]:
    """Return a list with the dataset's ``people.parquet``, to which the reviewers' decisions are applied.

    If that table is out of date, the faces will be clustered again later, and both views count. The list then also has
    the result of a new clustering, unless the dataset is a repack or has no embeddings.
    """
    record = DatasetRecord.load(root)
    stored_people = read_people(root)

    # The table stores the checksum of the dataset for which it was made, and that checksum changes when entries are
    # added or removed. ``in_work`` returns another record if an unfinished run is adding entries.
    is_current = get_base_checksum(stored_people) == record.checksum and record.in_work(root) is record
    views = [apply_people_decisions(stored_people, read_decisions(root))]
    if has_face_embeddings(record) and not record.repacked and not is_current:
        from faceloom.people.update import cluster_people_in_blocks  # This imports SciPy.

        views.append(cluster_people_in_blocks(root, set(list_analysed_blocks(root)), stored_people))
    return views


def _mask_person_face_tracks(people: pa.Table, name: str, earlier_keys: TakedownKeys) -> Flags:
    """Return a mask of the face tracks of the person who has or had this id, or has this name in any corpus."""
    # Ignore former names once the person has been taken down. Somebody who was wrongly clustered with them must not be
    # mistaken for them.
    person_ids = find_people_by_name(people, name, include_former=key_of("person", name) not in earlier_keys.keys)
    is_theirs = mask_among(people["person"], pa.array(person_ids, pa.string()))

    # A former id has lost face tracks when the faces were clustered again, and the table's
    # metadata lists these for each such id. Add them, unless a reviewer has split them off since. If the request is not
    # for such an id itself, also spare those that now belong to somebody with another name.
    former_face_tracks = get_former_face_tracks(people) or {}
    face_track_ids = [lane_id for person_id in {name, *person_ids} for lane_id in former_face_tracks.get(person_id, ())]
    was_theirs = mask_among(people["lane_id"], pa.array(face_track_ids, pa.string()))
    if is_reviewed(people):
        was_theirs &= ~np.asarray(people[SPLIT_OFF_COLUMN], bool)
    if name not in former_face_tracks:
        was_theirs &= np.asarray(people["person_name"].is_null(), bool) | expand_to_same_value(
            people["person_name"], is_theirs
        )
    return is_theirs | was_theirs
