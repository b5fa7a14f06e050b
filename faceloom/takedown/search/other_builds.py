"""Find the face tracks of a takedown in other builds of their videos, by their time and position in the frame.

If two builds have a different census, the same face track has different names in them, and even the shots may differ.

Each face track to remove therefore leaves a *mark*: a string with hashes that identify its video, and with its time
span and face box. The face tracks of the other datasets are graded by how well they overlap the marks. The marks are
stored among the keys of the takedown's receipt, so a dataset that is reached months later loses the same face tracks as
one that is named at once.

A repack may lack some of an entry's face tracks. A face track is *crossing* if another face track of its entry is at
the same position at the same time, so that the position does not say who is who.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.codes import factorize
from faceloom.duplicates.groups import get_entry_ids
from faceloom.people.overlaps import (
    FaceTrackOverlaps,
    compute_face_track_durations_s,
    find_crossing_face_tracks,
    pair_face_tracks,
)
from faceloom.shards.side_tables.migrations import fill_in_checksums
from faceloom.shards.side_tables.receipts import Receipt, key_of
from faceloom.takedown.rows import join_columns, mask_same_id, qualify_names
from faceloom.takedown.survey import TakedownSurvey

PERSON_MARK = "person-at"
"""The kind of mark that a face track of the removed person leaves."""
DOUBT_MARK = "doubt-at"
"""The kind of mark that a face track leaves if it may show the removed person."""
TRACK_MARK = "track-at"
"""The kind of mark that a track leaves if it is removed by its id."""
COPY_MARK = "copy-at"
"""The kind of mark that a track leaves if it is removed as a copy."""
PARTIAL_MATCH = 1
"""The grade of a face track that may show a marked face."""
LIKELY_MATCH = 2
"""The grade of a face track that mostly shows a marked face, which puts the face track's whole person in doubt."""
SURE_MATCH = 3
"""The grade of a face track that shows a marked face and nobody else."""
_MARK_SCHEMA = pa.schema(
    dict.fromkeys(("source", "file", "seat"), pa.string())
    | {"crossing": pa.bool_(), "t0_s": pa.float64(), "t1_s": pa.float64(), "face": pa.list_(pa.float64())}
)
"""The fields of a mark. The first three are hashes: of the source's name, of the file's checksum, and of the *seat*,
which is the entry's id together with the face track's number.
"""
_FACE_TRACK_COLUMNS = ["clip_id", "part", "dataset", "source_key", "lane", "t0_s", "t1_s", "face", "person", "name"]
_MAX_BORDER_S = 0.5
"""The most seconds by which two analyses may disagree about the extent of a shot."""
_MAX_BORDER_FRACTION = 0.25
"""The largest fraction of a shot about which two analyses may disagree. The lower of the two limits applies."""

_Grades = npt.NDArray[np.int8]


class CrossBuildMatcher:
    """Collects the marks of one takedown, and matches them with the face tracks of each dataset that has not yet had them.

    Args:
        surveys: One per dataset.
        ledger: The ledger rows of all datasets, with the index of each row's dataset in ``root``.
        receipts: The receipts of each dataset.
        earlier_receipts: The receipts that this takedown continues, whose marks it starts with.
    """

    def __init__(
        self,
        surveys: Sequence[TakedownSurvey],
        ledger: pa.Table,
        receipts: Sequence[Sequence[Receipt]],
        earlier_receipts: Sequence[Receipt],
    ) -> None:
        self._surveys = surveys
        self._ledger = ledger.select(["root", "clip_id", "of_clip", "file_checksum"])
        self._is_repack = [bool(survey.record.repacked) for survey in surveys]
        # The doubt marks of an unrelated takedown do not count as searched, because they were about somebody else.
        self._searched_marks = [
            _list_marks(dataset_receipts, PERSON_MARK, TRACK_MARK, COPY_MARK)
            | _list_marks((receipt for receipt in dataset_receipts if receipt in earlier_receipts), DOUBT_MARK)
            for dataset_receipts in receipts
        ]
        """For each dataset, the marks that came from it or for which it has already been searched."""
        self.keys = _list_marks(earlier_receipts, PERSON_MARK, DOUBT_MARK, TRACK_MARK, COPY_MARK)
        """All marks so far, which are stored as keys in the receipts."""

    def needs_search(self, kind: str) -> bool:
        """Return whether some dataset has not yet been searched for some mark of this ``kind``."""
        return any(
            key.startswith(kind) for searched_marks in self._searched_marks for key in self.keys - searched_marks
        )

    def mark_and_match(self, kind: str, people: Sequence[pa.Table], is_chosen: Flags) -> _Grades:
        """Make marks of the chosen face tracks, and grade all face tracks against the marks that are new to their dataset.

        Args:
            kind: The kind of the marks to make and to match, such as :data:`PERSON_MARK`.
            people: The face tracks of each dataset, as rows of ``people.parquet`` with the added column ``name``.
            is_chosen: A mask over the face tracks of all datasets, in order.

        Returns:
            A grade for each face track in the same order, from 0 if it meets no mark up to :data:`SURE_MATCH`.
        """
        people = [face_tracks.select(_FACE_TRACK_COLUMNS) for face_tracks in people]
        face_track_names = pa.chunked_array(
            [chunk for face_tracks in people for chunk in face_tracks["name"].chunks], pa.string()
        )
        in_repack = np.repeat(self._is_repack, [*map(len, people)])

        # Skip a repack's face track if its original is chosen too, because the marks of a repack always count as
        # crossing, and so give only partial matches.
        is_chosen = is_chosen & ~(in_repack & mask_same_id(face_track_names, is_chosen & ~in_repack))
        for dataset_index, is_chosen_here in enumerate(split_by_tables(people, is_chosen)):
            if is_chosen_here.any():
                new_marks = set(self._make_marks(kind, dataset_index, people[dataset_index], is_chosen_here))
                self._searched_marks[dataset_index] |= new_marks
                self.keys |= new_marks

        marks = {key for key in self.keys if key.startswith(kind)}
        dataset_grades = []
        for dataset_index, face_tracks in enumerate(people):
            dataset_grades.append(self._search(dataset_index, face_tracks, marks - self._searched_marks[dataset_index]))
            self._searched_marks[dataset_index] |= marks

        # Face tracks with the same name are the same face track, so they all get the highest of their grades.
        grades = np.concatenate(dataset_grades)
        for grade in (PARTIAL_MATCH, LIKELY_MATCH, SURE_MATCH):
            grades[mask_same_id(face_track_names, grades == grade) & (grades < grade)] = grade
        return grades

    def _make_marks(self, kind: str, dataset_index: int, face_tracks: pa.Table, is_chosen: Flags) -> Iterator[str]:
        """Yield a mark for each chosen face track of one dataset that has a face box."""
        in_chosen_entry = mask_same_id(face_tracks["clip_id"], is_chosen)
        for row in (
            self._describe(dataset_index, face_tracks.filter(in_chosen_entry))
            .filter(is_chosen[in_chosen_entry])
            .select(_MARK_SCHEMA.names)
            .to_pylist()
        ):
            if row["face"]:
                is_crossing = row["crossing"] or self._is_repack[dataset_index]  # A repack may lack the other face.
                numbers = (f"{value:.3f}" for value in (row["t0_s"], row["t1_s"], *row["face"]))
                yield ":".join([kind, row["source"], row["file"] or "", row["seat"], f"{is_crossing:d}", *numbers])

    def _search(self, dataset_index: int, face_tracks: pa.Table, mark_keys: Collection[str]) -> _Grades:
        """Return the grade of each face track of one dataset against the marks ``mark_keys``."""
        grades = np.zeros(len(face_tracks), np.int8)
        if mark_keys and len(face_tracks):
            marks = pa.Table.from_pylist([*map(_parse_mark, mark_keys)], _MARK_SCHEMA)
            has_source = pc.is_in(_hash_names(qualify_names(face_tracks, "source_key")), marks["source"])
            has_file = pc.is_in(
                _hash_names(self._find_file_checksums(dataset_index, face_tracks)), marks["file"], skip_nulls=True
            )
            if (in_marked_video := pc.or_(has_source, has_file).to_numpy()).any():
                grades[in_marked_video] = _grade_face_tracks(
                    self._describe(dataset_index, face_tracks.filter(in_marked_video)),
                    marks,
                    self._is_repack[dataset_index],
                )
        return grades

    def _find_file_checksums(self, dataset_index: int, face_tracks: pa.Table) -> pa.ChunkedArray:
        """Return the checksum of each face track's video according to the ledger, or null where the ledger has none."""
        rows = self._ledger.filter(pc.equal(self._ledger["root"], dataset_index))
        return rows["file_checksum"].take(pc.index_in(face_tracks["clip_id"], get_entry_ids(rows)))

    def _describe(self, dataset_index: int, face_tracks: pa.Table) -> pa.Table:
        """Return ``face_tracks`` with the further columns of a mark: ``source``, ``file``, ``seat`` and ``crossing``.

        The table must hold all face tracks of its entries, so that crossings can be found.
        """
        root = self._surveys[dataset_index].root
        checksums = fill_in_checksums(root, face_tracks, self._find_file_checksums(dataset_index, face_tracks))
        source = _hash_names(qualify_names(face_tracks, "source_key"))
        seat = _hash_names(join_columns(face_tracks, "clip_id", "lane"))
        return with_columns(
            face_tracks,
            source=source,
            file=_hash_names(checksums),
            seat=seat,
            crossing=pa.array(find_crossing_face_tracks(face_tracks)),
        )


def split_by_tables(tables: Sequence[pa.Table], values: np.ndarray) -> list[np.ndarray]:
    """Split an array with one value per row of the concatenated ``tables`` into one array per table."""
    return np.split(values, np.cumsum([*map(len, tables)])[:-1])


def _list_marks(receipts: Iterable[Receipt], *kinds: str) -> set[str]:
    """Return the keys of ``receipts`` that are marks of the given kinds."""
    return {key for receipt in receipts for key in receipt.keys if key.startswith(kinds)}


def _hash_names(names: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return a hash of 16 hex digits for each name. Nulls stay null."""
    distinct_names = names.unique().drop_null()
    hashes = pa.array((key_of("mark", name)[-16:] for name in distinct_names.to_pylist()), pa.string())
    return pc.take(hashes, pc.index_in(names, distinct_names))


def _parse_mark(key: str) -> dict[str, object]:
    """Parse the key of a mark into a row of :data:`_MARK_SCHEMA`."""
    _, source, file, seat, crossing, *numbers = key.split(":")
    t0_s, t1_s, *face = map(float, numbers)
    return dict(zip(_MARK_SCHEMA.names, (source, file or None, seat, crossing == "1", t0_s, t1_s, face), strict=True))


def _grade_face_tracks(face_tracks: pa.Table, marks: pa.Table, is_repack: bool) -> _Grades:
    """Return the best grade of each face track against ``marks``, or 0 if it overlaps none.

    Face tracks are paired with marks by their file's checksum, then by their source's name, and then, except in a
    repack, by their seat. A mark that one round has covered entirely takes no part in the later ones.
    """
    grades = np.zeros(len(face_tracks), np.int8)
    is_unmatched = np.ones(len(marks), bool)
    # Only a checksum gives a sure match, because the same name may mean another video.
    max_grade_by_column = {"file": SURE_MATCH, "source": LIKELY_MATCH}
    if not is_repack:
        # A build has all face tracks of its entries. So if none is at a mark's position, the face track with the same
        # entry and number is probably the marked one, with another face box. In a repack, the marked one may simply be
        # missing.
        max_grade_by_column["seat"] = LIKELY_MATCH
    for column, max_grade in max_grade_by_column.items():
        # A pair is a face track (``first``) and a mark (``second``) with the same value in the column, which overlap in
        # time and, unless ``ignore_positions`` is set, in position. Pairs whose checksums are both known and differ are
        # dropped.
        pairs = pair_face_tracks(face_tracks, marks, column, ignore_positions=column == "seat")
        checksums_agree = pc.equal(face_tracks["file"].take(pairs.first), marks["file"].take(pairs.second)).fill_null(
            True
        )
        pairs = pairs.select(np.asarray(checksums_agree, bool) & is_unmatched[pairs.second])
        np.maximum.at(grades, pairs.first, _grade_pairs(face_tracks, marks, pairs).clip(max=max_grade))
        is_unmatched[
            pairs.second[
                _is_fully_covered(pairs.sum_seconds(pairs.second), compute_face_track_durations_s(marks)[pairs.second])
            ]
        ] = False
    return grades


def _grade_pairs(face_tracks: pa.Table, marks: pa.Table, pairs: FaceTrackOverlaps) -> _Grades:
    """Return the grade of each overlapping pair of a face track and a mark.

    Either analysis may have missed a cut between two people, so the match is checked both ways: marks must cover the
    face track, and the face tracks of one person must cover the mark. More than half of each makes a likely match, and
    practically all of each a sure one. If either is crossing, the match is only partial.
    """
    face_track_indices = pairs.first
    mark_indices = pairs.second
    face_track_s = compute_face_track_durations_s(face_tracks)[face_track_indices]
    mark_s = compute_face_track_durations_s(marks)[mark_indices]

    # For each pair, sum the seconds of its face track that any mark covers, and the seconds of its mark that are
    # covered by face tracks of the same person as its face track. No moment counts twice.
    marked_s = pairs.sum_seconds(face_track_indices)
    same_person_s = pairs.sum_seconds(mark_indices, factorize(face_tracks["person"])[face_track_indices])
    is_crossing = face_tracks["crossing"].to_numpy()[face_track_indices] | marks["crossing"].to_numpy()[mark_indices]
    is_likely = ~is_crossing & (marked_s > face_track_s / 2) & (same_person_s > mark_s / 2)
    is_sure = is_likely & _is_fully_covered(marked_s, face_track_s) & _is_fully_covered(same_person_s, mark_s)
    return np.select([is_sure, is_likely], [SURE_MATCH, LIKELY_MATCH], PARTIAL_MATCH).astype(np.int8)


def _is_fully_covered(covered_s: npt.NDArray[np.float64], duration_s: npt.NDArray[np.float64]) -> Flags:
    """Return for each duration whether it is covered, apart from the border about which two analyses may disagree."""
    return np.asarray(duration_s - covered_s <= np.minimum(_MAX_BORDER_S, _MAX_BORDER_FRACTION * duration_s))
