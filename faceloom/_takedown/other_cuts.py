"""Follows lanes into other cuts of their videos, where another census has given them other names.

A lane leaves a mark: a key with hashes of its video, and with its time and place. Receipts keep the marks, so a dataset
that is reached months later loses the same as one that is named at once.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.changed_columns import with_columns
from faceloom._arrow.codes import factorize
from faceloom._takedown.rows import join_columns, mask_same_id, qualify_names
from faceloom._takedown.survey import TakedownSurvey
from faceloom.managing._people.overlaps import LaneOverlaps, compute_lane_durations_s, find_crossing_lanes, pair_lanes
from faceloom.managing.relations import clip_of
from faceloom.shards._side_tables.receipts import Receipt, key_of
from faceloom.shards._side_tables.sources import strip_audio_checksums
from faceloom.shards._side_tables.stored_checksums import read_stored_checksums

PERSON_MARK, DOUBT_MARK, TRACK_MARK = "person-at", "doubt-at", "track-at"
"""The kinds of marks."""
PARTIAL_MATCH, LIKELY_MATCH, SURE_MATCH = 1, 2, 3
"""A lane may show a marked face; it mostly does, so that its person is in doubt; it shows nobody else."""
_MARKS = pa.schema(
    dict.fromkeys(("source", "file", "seat"), pa.string())
    | {"crossing": pa.bool_(), "t0_s": pa.float64(), "t1_s": pa.float64(), "face": pa.list_(pa.float64())}
)
"""The first three are hashes. A ``seat`` is the clip and the lane's number."""
_OF_LANES = ["clip_id", "part", "dataset", "source_key", "lane", "t0_s", "t1_s", "face", "person", "name"]
_BORDER_S, _BORDER_SHARE = 0.5, 0.25
"""Two analyses may disagree on so much of a shot; the lesser counts."""

_Flags = npt.NDArray[np.bool_]
_Grades = npt.NDArray[np.int8]


class CrossCutMatcher:
    """``ledger`` has the rows of all datasets, and ``receipts`` a list for each. A takedown continues ``earlier``."""

    def __init__(
        self,
        surveys: Sequence[TakedownSurvey],
        ledger: pa.Table,
        receipts: Sequence[Sequence[Receipt]],
        earlier: Sequence[Receipt],
    ) -> None:
        self._surveys = surveys
        self._ledger = ledger.select(["root", "clip_id", "of_clip", "file_checksum"])
        self._repacked = [bool(each.record.repacked) for each in surveys]
        # The doubts of another takedown were about somebody else.
        self._had = [
            _list_marks(own, PERSON_MARK, TRACK_MARK)
            | _list_marks((each for each in own if each in earlier), DOUBT_MARK)
            for own in receipts
        ]
        self.keys = _list_marks(earlier, PERSON_MARK, DOUBT_MARK, TRACK_MARK)
        """All marks so far."""

    def needs_search(self, kind: str) -> bool:
        """Whether a dataset has not been searched for some mark of this ``kind``."""
        return any(key.startswith(kind) for had in self._had for key in self.keys - had)

    def mark_and_match(self, kind: str, people: Sequence[pa.Table], chosen: _Flags) -> _Grades:
        """Mark the ``chosen`` lanes, and grade all by the marks that are new to their dataset; 0 if they meet none.

        ``people`` has the lanes of each dataset, with their ``name``. ``chosen`` and the result run through them all.
        """
        people = [lanes.select(_OF_LANES) for lanes in people]
        names = pa.chunked_array([chunk for lanes in people for chunk in lanes["name"].chunks], pa.string())
        repacked = np.repeat(self._repacked, [*map(len, people)])
        chosen = chosen & ~(repacked & mask_same_id(names, chosen & ~repacked))  # its original makes the better mark
        for number, own in enumerate(split_by_tables(people, chosen)):
            if own.any():
                made = set(self._make_marks(kind, number, people[number], own))
                self._had[number] |= made
                self.keys |= made
        marks = {key for key in self.keys if key.startswith(kind)}
        found = []
        for number, lanes in enumerate(people):
            found.append(self._search(number, lanes, marks - self._had[number]))
            self._had[number] |= marks
        grades = np.concatenate(found)
        for grade in (PARTIAL_MATCH, LIKELY_MATCH, SURE_MATCH):
            grades[mask_same_id(names, grades == grade) & (grades < grade)] = grade
        return grades

    def _make_marks(self, kind: str, number: int, lanes: pa.Table, chosen: _Flags) -> Iterator[str]:
        near = mask_same_id(lanes["clip_id"], chosen)
        for row in self._describe(number, lanes.filter(near)).filter(chosen[near]).select(_MARKS.names).to_pylist():
            if row["face"]:
                crossing = row["crossing"] or self._repacked[number]  # a repack may lack the other face
                numbers = (f"{each:.3f}" for each in (row["t0_s"], row["t1_s"], *row["face"]))
                yield ":".join([kind, row["source"], row["file"] or "", row["seat"], f"{crossing:d}", *numbers])

    def _search(self, number: int, lanes: pa.Table, keys: Collection[str]) -> _Grades:
        found = np.zeros(len(lanes), np.int8)
        if keys and len(lanes):
            marks = pa.Table.from_pylist([*map(_parse_mark, keys)], _MARKS)
            is_named = pc.is_in(_hash(qualify_names(lanes, "source_key")), marks["source"])
            has_file = pc.is_in(_hash(self._find_files(number, lanes)), marks["file"], skip_nulls=True)
            if (near := pc.or_(is_named, has_file).to_numpy()).any():
                found[near] = _grade(self._describe(number, lanes.filter(near)), marks, self._repacked[number])
        return found

    def _find_files(self, number: int, lanes: pa.Table) -> pa.ChunkedArray:
        rows = self._ledger.filter(pc.equal(self._ledger["root"], number))
        return rows["file_checksum"].take(pc.index_in(lanes["clip_id"], clip_of(rows)))

    def _describe(self, number: int, lanes: pa.Table) -> pa.Table:
        """All ``lanes`` of some clips, with the columns of marks."""
        files = self._find_files(number, lanes)
        if older := lanes["part"].filter(files.is_null()).unique().to_pylist():
            stored = read_stored_checksums(self._surveys[number].root, older)
            at = pc.index_in(lanes["clip_id"], stored["clip_id"])
            files = pc.coalesce(files, strip_audio_checksums(stored["source"]).take(at))
        source = _hash(qualify_names(lanes, "source_key"))
        seat = _hash(join_columns(lanes, "clip_id", "lane"))
        return with_columns(
            lanes, source=source, file=_hash(files), seat=seat, crossing=pa.array(find_crossing_lanes(lanes))
        )


def split_by_tables(tables: Sequence[pa.Table], values: np.ndarray) -> list[np.ndarray]:
    """The part of ``values`` for the rows of each table."""
    return np.split(values, np.cumsum([*map(len, tables)])[:-1])


def _list_marks(receipts: Iterable[Receipt], *kinds: str) -> set[str]:
    return {key for receipt in receipts for key in receipt.keys if key.startswith(kinds)}


def _hash(names: pa.ChunkedArray) -> pa.ChunkedArray:
    distinct = names.unique().drop_null()
    hashes = pa.array((key_of("mark", name)[-16:] for name in distinct.to_pylist()), pa.string())
    return pc.take(hashes, pc.index_in(names, distinct))


def _parse_mark(key: str) -> dict[str, object]:
    _, source, file, seat, crossing, *numbers = key.split(":")
    t0_s, t1_s, *face = map(float, numbers)
    return dict(zip(_MARKS.names, (source, file or None, seat, crossing == "1", t0_s, t1_s, face), strict=True))


def _grade(lanes: pa.Table, marks: pa.Table, is_repack: bool) -> _Grades:
    found = np.zeros(len(lanes), np.int8)
    is_open = np.ones(len(marks), bool)
    ways = {"file": SURE_MATCH, "source": LIKELY_MATCH}  # without a checksum, a name may be another video's
    if not is_repack:  # nobody was left out, so a face that is not at its place has moved
        ways["seat"] = LIKELY_MATCH
    for by, most in ways.items():
        pairs = pair_lanes(lanes, marks, by, anywhere=by == "seat")
        agree = pc.equal(lanes["file"].take(pairs.first), marks["file"].take(pairs.second)).fill_null(True)
        pairs = pairs.select(np.asarray(agree, bool) & is_open[pairs.second])
        np.maximum.at(found, pairs.first, _grade_pairs(lanes, marks, pairs).clip(max=most))
        is_open[
            pairs.second[_is_whole(pairs.sum_seconds(pairs.second), compute_lane_durations_s(marks)[pairs.second])]
        ] = False
    return found


def _grade_pairs(lanes: pa.Table, marks: pa.Table, pairs: LaneOverlaps) -> _Grades:
    """Either analysis may have missed a cut between two people, so both the lane and the mark must be one person's."""
    lane = pairs.first
    mark = pairs.second
    lane_s = compute_lane_durations_s(lanes)[lane]
    mark_s = compute_lane_durations_s(marks)[mark]
    marked_s = pairs.sum_seconds(lane)
    own_s = pairs.sum_seconds(mark, factorize(lanes["person"])[lane])
    crosses = lanes["crossing"].to_numpy()[lane] | marks["crossing"].to_numpy()[mark]
    is_likely = ~crosses & (marked_s > lane_s / 2) & (own_s > mark_s / 2)
    is_sure = is_likely & _is_whole(marked_s, lane_s) & _is_whole(own_s, mark_s)
    return np.select([is_sure, is_likely], [SURE_MATCH, LIKELY_MATCH], PARTIAL_MATCH).astype(np.int8)


def _is_whole(part_s: npt.NDArray[np.float64], whole_s: npt.NDArray[np.float64]) -> _Flags:
    return np.asarray(whole_s - part_s <= np.minimum(_BORDER_S, _BORDER_SHARE * whole_s))
