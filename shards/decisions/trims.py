"""Compare the trims that reviewers have asked for with those that a dataset contains.

A trim is carried out by processing the surrounding segment again, which here means its manifest entry, even if that is a
whole video. The segment's old ledger rows are then replaced by rows with new ids in a new block. So a trim also renames
the other samples of its segment.

A restored row cannot be trimmed, because its footage is gone.
"""

import json
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.record_types import RowDict
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision, list_active_decisions
from faceloom.shards.decisions.places import is_same_face, iter_ledger_fragments, list_committed_blocks
from faceloom.shards.decisions.replaced import ReplacedRows, read_replaced
from faceloom.shards.decisions.sample_places import iter_sample_spans
from faceloom.shards.format.ledger_columns import TRIED_TRIMS_COLUMN, TRIM_COLUMN
from faceloom.shards.format.photos import PHOTO_DURATION_S
from faceloom.shards.side_tables.receipts import read_takedown_keys

FACE_NOT_FOUND_MESSAGE = "this face was not found at that time"
_TAKEN_DOWN_MESSAGE = "footage was taken down from this video, so no new samples can be cut from it"
_UNSEARCHED_MESSAGE = (
    "a person was taken down, and the faces in this segment were never compared with that person's face"
)
_SEGMENT_COLUMNS = ["clip_id", "dataset", "source_key", "path", "duplicate_of", "outcome", "message", "stretches"]
_TRIMMED_SAMPLES_SCHEMA = pa.schema([("clip_id", pa.string()), (TRIM_COLUMN, pa.string())])


class SourceSegmentIndex:
    """Finds the segment of footage in which a place lies.

    Args:
        places: The places whose sources are loaded.
        blocks: The blocks of the ledger to search, or None for all.
        replaced: The dataset's replaced rows, if they are already known.

    Attributes:
        rows: The current ledger rows of these sources, and all current rows that record a trim, each with its ``part``.
            Restored rows are omitted.
        taken_down: What takedowns keep out of the dataset.
    """

    def __init__(
        self,
        root: Path,
        places: Iterable[FaceSpan],
        blocks: Iterable[int] | None = None,
        replaced: ReplacedRows | None = None,
    ) -> None:
        source_keys = pa.array({place.source for place in places}, pa.string())
        replaced_rows = read_replaced(root) if replaced is None else replaced

        def select(rows: pa.Table) -> pa.Table:
            is_relevant = pc.is_in(rows["source_key"], source_keys)
            for name in {TRIM_COLUMN, TRIED_TRIMS_COLUMN}.intersection(rows.column_names):
                is_relevant = pc.or_(is_relevant, rows[name].is_valid())
            return replaced_rows.drop_replaced(rows.filter(is_relevant))

        # Find the relevant blocks from a few columns first, and read the large columns of those blocks only.
        key_fragments = iter_ledger_fragments(root, ["clip_id", "source_key", TRIED_TRIMS_COLUMN], blocks)
        full_fragments = iter_ledger_fragments(
            root,
            [*_SEGMENT_COLUMNS, TRIM_COLUMN, TRIED_TRIMS_COLUMN],
            [block for block, rows in key_fragments if len(select(rows))],
        )
        relevant_rows = (row | {"part": block} for block, rows in full_fragments for row in select(rows).to_pylist())
        self.rows: list[RowDict] = [row for row in relevant_rows if row["clip_id"] not in replaced_rows.restored]
        self.taken_down = read_takedown_keys(root)
        self._restored = replaced_rows.restored

    @cached_property
    def _rows_by_source(self) -> dict[tuple[str, str], list[RowDict]]:
        """The loaded rows, grouped by ``dataset`` and ``source_key``."""
        rows_by_source = defaultdict(list)
        for row in self.rows:
            rows_by_source[row["dataset"], row["source_key"]].append(row)
        return rows_by_source

    def has_source(self, place: FaceSpan) -> bool:
        """Return whether any loaded row belongs to the source of ``place``."""
        return (place.dataset, place.source) in self._rows_by_source

    def find(self, place: FaceSpan) -> tuple[RowDict, int]:
        """Find the stretch that shows the face of ``place`` at the midpoint of its time span.

        Returns:
            The ledger row of the segment, and the index of the stretch in the row's ``stretches``.

        Raises:
            UserError: If there is no such stretch, or no sample may be trimmed there. The message gives the reason.
        """
        rows = self._rows_by_source.get((place.dataset, place.source), [])
        if place.sample in self._restored:
            raise UserError("the source video of this sample was overwritten")

        # `may_show` says that the file may show somebody who was taken down. `duplicate_of` names an earlier, identical
        # file. Both concern the whole source, so the first row is checked.
        if rows and self.taken_down.may_show(rows[0]):
            raise UserError(_TAKEN_DOWN_MESSAGE)
        if rows and rows[0].get("duplicate_of"):
            raise UserError(
                f"this file is a duplicate of {rows[0]['duplicate_of']}; cut the sample from that file instead"
            )
        for row in rows:
            for stretch_index, stretch in enumerate(row.get("stretches") or ()):
                # Every stretch of a photo has this nominal end.
                if stretch["t1_s"] == PHOTO_DURATION_S:
                    raise UserError("a sample cannot be cut from a photo")
                if stretch["t0_s"] <= sum(place.span_s) / 2 < stretch["t1_s"] and is_same_face(
                    stretch["face"], place.face
                ):
                    # A stretch without `lane` has no tracked face, so nothing was compared with a person who was taken
                    # down. `knows` says whether a takedown has named any person.
                    if stretch["lane"] is None and self.taken_down.knows("person"):
                        raise UserError(_UNSEARCHED_MESSAGE)
                    return row, stretch_index

        # No stretch matches, so explain why.
        if failed_rows := [row for row in rows if row["outcome"] == "failed"]:
            raise UserError(
                f"the video could not be processed ({failed_rows[0]['message']}); run `build` with --retry-failed"
            )
        if not any(row.get("stretches") for row in rows):
            raise UserError(
                "the dataset has no shot boundaries for this video; create a dataset with `faceloom build`, which stores them"
            )
        raise UserError(FACE_NOT_FOUND_MESSAGE)


@dataclass(frozen=True)
class Trims:
    """The state of the reviewers' trims in a dataset. A trim is identified by the id of its decision."""

    samples: dict[str, str] = field(default_factory=dict)
    """Maps the id of each sample that a trim has made to that trim."""
    waiting: set[str] = field(default_factory=set)
    """The active trims that have not been tried yet."""
    undone: set[str] = field(default_factory=set)
    """The trims that are no longer active, but are still in the dataset."""
    refused: dict[str, str] = field(default_factory=dict)
    """Maps a trim to the reason why it could not be made, or could not be undone."""
    outdated: dict[str, int] = field(default_factory=dict)
    """Maps the id of each segment that must be processed again to its block."""
    without_source: list[ReviewDecision] = field(default_factory=list)
    """The active trims whose source the dataset does not have under that name."""


def list_trims(decisions: Sequence[ReviewDecision]) -> list[ReviewDecision]:
    """Return the active trims, oldest first, without their places in videos that have been overwritten since.

    A trim that has no other place is omitted.
    """
    trims = (
        decision.without_overwritten() for decision in list_active_decisions(decisions) if decision.action == "cut"
    )
    return [trim for trim in trims if trim.places]


def read_trims(root: Path, decisions: Sequence[ReviewDecision]) -> Trims:
    """Return the state of each trim, by comparing all ``decisions`` of the dataset ``root`` with its ledger.

    The ledger is not read if no trim is active and none was ever made.
    """
    # `retrimmed_blocks` are the blocks with rows that were replaced for a trim.
    if not (trims := list_trims(decisions)) and not read_replaced(root).retrimmed_blocks:
        return Trims()
    segments = SourceSegmentIndex(root, (place for trim in trims for place in trim.places))
    state = Trims()

    # The ledger records each trim that was tried, with the reason if it was refused. Any other active trim is new.
    tried_by_segment: Mapping[str, dict[str, str | None]] = {
        row["clip_id"]: json.loads(row[TRIED_TRIMS_COLUMN]) for row in segments.rows if row.get(TRIED_TRIMS_COLUMN)
    }
    recorded_trim_ids = {trim_id for segment_trims in tried_by_segment.values() for trim_id in segment_trims} | {
        row.get(TRIM_COLUMN) for row in segments.rows
    }
    for trim in (active_trim for active_trim in trims if active_trim.id not in recorded_trim_ids):
        if not any(map(segments.has_source, trim.places)):
            state.without_source.append(trim)
        for place in filter(segments.has_source, trim.places):
            try:
                row, _ = segments.find(place)
            except UserError as error:
                state.refused[trim.id] = str(error)
            else:
                state.waiting.add(trim.id)
                state.outdated[row["clip_id"]] = row["part"]

    # Go through the trims that the ledger records. A source that has had a takedown cannot be processed again, so a trim
    # in it cannot be undone.
    active_trim_ids = {trim.id for trim in trims}
    for row in segments.rows:
        has_takedown = segments.taken_down.may_show(row)
        for trim_id, reason in tried_by_segment.get(row["clip_id"], {}).items():
            if reason and trim_id in active_trim_ids:
                state.refused[trim_id] = reason
            elif not reason and trim_id not in active_trim_ids and not has_takedown:
                state.undone.add(trim_id)
                state.outdated[row["clip_id"]] = row["part"]

        # A row with `TRIM_COLUMN` is the result of that trim: either a sample, or a row whose `message` says why there is
        # none.
        if row.get(TRIM_COLUMN) and row["outcome"] == "kept":
            state.samples[row["clip_id"]] = row[TRIM_COLUMN]
            if has_takedown and row[TRIM_COLUMN] not in active_trim_ids:
                state.refused[row[TRIM_COLUMN]] = f"{_TAKEN_DOWN_MESSAGE}; drop the sample instead"
        elif row.get(TRIM_COLUMN) in active_trim_ids:
            state.refused[row[TRIM_COLUMN]] = row["message"]

    # A trim may have several places, one for each name of its video. It is not refused if one of them has worked or is
    # waiting.
    for trim_id in state.waiting | (active_trim_ids & set(state.samples.values())):
        state.refused.pop(trim_id, None)
    return state


def read_trimmed_samples(root: Path, replaced: ReplacedRows, blocks: Iterable[int] | None = None) -> pa.Table:
    """Return the ``clip_id`` and the :data:`TRIM_COLUMN` of the samples that trims have made, in ``blocks`` or in all
    blocks.
    """
    tables = [_TRIMMED_SAMPLES_SCHEMA.empty_table()]
    if replaced.retrimmed_blocks:
        # A trim's rows are written into a later block than the rows that they replace.
        first_retrimmed_block = min(replaced.retrimmed_blocks)
        later_blocks = [
            block
            for block in (list_committed_blocks(root) if blocks is None else blocks)
            if block > first_retrimmed_block
        ]
        for _, rows in iter_ledger_fragments(root, ["clip_id", "outcome", TRIM_COLUMN], later_blocks):
            if TRIM_COLUMN in rows.column_names:
                samples = rows.filter(pc.field("outcome") == "kept")
                tables.append(samples.select(_TRIMMED_SAMPLES_SCHEMA.names).drop_null().cast(_TRIMMED_SAMPLES_SCHEMA))
    return pa.concat_tables(tables)


def read_made_trims(root: Path, samples: pa.Table, decisions: Sequence[ReviewDecision]) -> dict[str, ReviewDecision]:
    """Return the trim that has made each sample, by sample id, for at least the trimmed samples among ``samples``.

    It includes the samples that were replaced for later trims, because decisions may name them.

    Args:
        samples: A table with ``part`` and ``source_key``.
        decisions: All decisions, because the sample of an undone trim stays until the dataset is updated.
    """
    if not (trims := {decision.id: decision for decision in decisions if decision.action == "cut"}):
        return {}
    sources = pa.array({place.source for trim in trims.values() for place in trim.places})
    if not (blocks := samples["part"].filter(pc.is_in(samples["source_key"], sources)).unique().to_pylist()):
        return {}
    replaced = read_replaced(root)
    rows = read_trimmed_samples(root, replaced, sorted(replaced.retrimmed_blocks.union(blocks))).to_pylist()
    return {row["clip_id"]: trims[row[TRIM_COLUMN]] for row in rows if row[TRIM_COLUMN] in trims}


def iter_segment_revisions(root: Path, block_by_segment: Mapping[str, int]) -> Iterator[tuple[int, list[RowDict]]]:
    """Yield the number and the relevant ledger rows of each affected block, the latest block first.

    The relevant rows are those of the given segments, and those of every segment that was replaced for a trim.

    The trims of an unfinished run do not count.

    Args:
        block_by_segment: The block of each segment, by its id.
    """
    replaced = ReplacedRows(root, DatasetRecord.load(root))
    segment_ids = pa.array([*block_by_segment, *replaced.retrimmed_ids.to_pylist()], pa.string())
    block_numbers = sorted(replaced.retrimmed_blocks.union(block_by_segment.values()))
    blocks = [
        (block, rows.filter(pc.is_in(pc.coalesce(rows["of_clip"], rows["clip_id"]), segment_ids)))
        for block, rows in iter_ledger_fragments(root, None, block_numbers)
    ]
    for block, rows in reversed(blocks):
        yield block, rows.to_pylist()


def find_retrimmed_sample_ids(root: Path, samples: Collection[str], *, of_face_track: bool = False) -> list[str]:
    """Return the present ids of those ``samples`` that were renamed because a trim was made in their segment.

    Args:
        of_face_track: Return all present samples with the same source and face box, which identifies their face track,
            instead of only those that also start at the same time.
    """
    pairs = _pair_retrimmed_samples(root, read_replaced(root), samples, () if of_face_track else ("t0_s",))
    return list(dict.fromkeys(new_row["clip_id"] for _, new_row in pairs))


def find_renamed_samples(root: Path, replaced: ReplacedRows) -> list[tuple[RowDict, RowDict]]:
    """Return the pairs of a replaced sample and its present version, where a trim in its segment has changed nothing but
    the id.

    Both have the same time span, face and file checksum, and come from the same trim, if any. Each row has at least
    ``clip_id`` and ``part``.
    """
    if not (pairs := _pair_retrimmed_samples(root, replaced, replaced.retrimmed_ids.to_pylist(), ("t0_s", "t1_s"))):
        return []

    # The pairs already agree in time and face. Read the two remaining columns from their blocks.
    blocks = iter_ledger_fragments(
        root, ["clip_id", "file_checksum", TRIM_COLUMN], sorted({row["part"] for pair in pairs for row in pair})
    )
    origin_by_id = {
        row["clip_id"]: (row.get("file_checksum"), row.get(TRIM_COLUMN))
        for _, rows in blocks
        for row in rows.to_pylist()
    }
    return [
        (old_row, new_row)
        for old_row, new_row in pairs
        if origin_by_id[old_row["clip_id"]] == origin_by_id[new_row["clip_id"]]
    ]


def _pair_retrimmed_samples(
    root: Path, replaced: ReplacedRows, samples: Collection[str], time_columns: Sequence[str]
) -> list[tuple[RowDict, RowDict]]:
    """Pair each of ``samples`` that was replaced for a trim with the present samples at the same place.

    Args:
        time_columns: The columns that must be equal, in addition to the source and the face box.
    """
    # `replaced.retrimmed_ids` are the rows that were replaced for a trim, and not because their footage has changed.
    if not (retrimmed_ids := set(replaced.retrimmed_ids.to_pylist()).intersection(samples)):
        return []
    rows = pa.concat_tables(iter_sample_spans(root, None))
    current_by_place = defaultdict(list)
    old_rows = rows.filter(pc.is_in(rows["clip_id"], pa.array(retrimmed_ids)))

    def locate(row: RowDict) -> tuple[object, ...]:
        return row["dataset"], row["source_key"], tuple(row["face"] or ()), *map(row.get, time_columns)

    for row in replaced.drop_replaced(rows.filter(pc.is_in(rows["source_key"], old_rows["source_key"]))).to_pylist():
        current_by_place[locate(row)].append(row)
    return [(row, new_row) for row in old_rows.to_pylist() for new_row in current_by_place[locate(row)]]
