"""Which cuts of reviewers a dataset has made. A cut is made by deciding its piece of the footage again."""

import json
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.shards._decisions.decisions import FaceSpan, ReviewDecision, list_active_decisions
from faceloom.shards._decisions.places import is_same_face, iter_ledger_fragments, list_committed_parts
from faceloom.shards._decisions.replaced import ReplacedRows, read_replaced
from faceloom.shards._decisions.sample_places import iter_sample_spans
from faceloom.shards._format.ledger_columns import CUT_COLUMN, TRIED_CUTS_COLUMN
from faceloom.shards._format.photos import PHOTO_DURATION_S
from faceloom.shards._side_tables.receipts import kept_out

Row = dict[str, Any]
FACE_NOT_FOUND_MESSAGE = "this face was not found at that time"
_TAKEN_DOWN = "something was taken down from this video, so it is not cut again"
_UNSEARCHED = "a person was taken down, and the faces here were never compared with theirs"
_COLUMNS = ["clip_id", "dataset", "source_key", "path", "duplicate_of", "outcome", "message", "stretches"]
_CUT_SAMPLES = pa.schema([("clip_id", pa.string()), (CUT_COLUMN, pa.string())])


class SourcePieceIndex:
    """The ledger's ``rows`` that count, with their ``part``, of the sources of ``places`` and of all that have cuts."""

    def __init__(
        self,
        root: Path,
        places: Iterable[FaceSpan],
        parts: Iterable[int] | None = None,
        replaced: ReplacedRows | None = None,
    ) -> None:
        keys = pa.array({place.source for place in places}, pa.string())
        old = read_replaced(root) if replaced is None else replaced

        def select(rows: pa.Table) -> pa.Table:
            wanted = pc.is_in(rows["source_key"], keys)
            for name in {CUT_COLUMN, TRIED_CUTS_COLUMN}.intersection(rows.column_names):
                wanted = pc.or_(wanted, rows[name].is_valid())
            return old.drop_replaced(rows.filter(wanted))

        narrow = iter_ledger_fragments(root, ["clip_id", "source_key", TRIED_CUTS_COLUMN], parts)
        found = iter_ledger_fragments(
            root, [*_COLUMNS, CUT_COLUMN, TRIED_CUTS_COLUMN], [part for part, rows in narrow if len(select(rows))]
        )
        every = (row | {"part": part} for part, rows in found for row in select(rows).to_pylist())
        self.rows: list[Row] = [row for row in every if row["clip_id"] not in old.restored]
        self.taken_down = kept_out(root)
        self._restored = old.restored

    @cached_property
    def _by_source(self) -> dict[tuple[str, str], list[Row]]:
        found = defaultdict(list)
        for row in self.rows:
            found[row["dataset"], row["source_key"]].append(row)
        return found

    def has_source(self, place: FaceSpan) -> bool:
        """Whether the dataset has the source of ``place``."""
        return (place.dataset, place.source) in self._by_source

    def find(self, place: FaceSpan) -> tuple[Row, int]:
        """The piece at the middle of ``place``, and the number of that stretch. Raises :class:`UserError` for none."""
        rows = self._by_source.get((place.dataset, place.source), [])
        if place.sample in self._restored:
            raise UserError("the video of this clip was overwritten")
        if rows and self.taken_down.may_show(rows[0]):
            raise UserError(_TAKEN_DOWN)
        if rows and rows[0].get("duplicate_of"):
            raise UserError(f"this file is a copy of {rows[0]['duplicate_of']}; cut that one")
        for row in rows:
            for at, each in enumerate(row.get("stretches") or ()):
                if each["t1_s"] == PHOTO_DURATION_S:
                    raise UserError("a photo gives no clip")
                if each["t0_s"] <= sum(place.span_s) / 2 < each["t1_s"] and is_same_face(each["face"], place.face):
                    if each["lane"] is None and self.taken_down.knows("person"):
                        raise UserError(_UNSEARCHED)
                    return row, at
        if failed := [row for row in rows if row["outcome"] == "failed"]:
            raise UserError(f"the video has failed ({failed[0]['message']}); run `build` with --retry-failed")
        if not any(row.get("stretches") for row in rows):
            raise UserError("the dataset does not know the shots of this video; make one with `faceloom build`")
        raise UserError(FACE_NOT_FOUND_MESSAGE)


@dataclass(frozen=True)
class Cuts:
    """Cuts are named by the ids of their decisions."""

    samples: dict[str, str] = field(default_factory=dict)
    """The cut of each sample that a reviewer has made."""
    waiting: set[str] = field(default_factory=set)
    """In force, and not tried yet."""
    undone: set[str] = field(default_factory=set)
    """No longer in force, but still in the dataset."""
    refused: dict[str, str] = field(default_factory=dict)
    """Why a cut could not be made, or not be undone."""
    outdated: dict[str, int] = field(default_factory=dict)
    """The part of each piece that must be decided again."""
    without_source: list[ReviewDecision] = field(default_factory=list)
    """In force, but the dataset has no source of that name."""


def list_cuts(decisions: Sequence[ReviewDecision]) -> list[ReviewDecision]:
    """The cuts in force, oldest first."""
    cuts = (each.without_overwritten() for each in list_active_decisions(decisions) if each.action == "cut")
    return [each for each in cuts if each.places]


def read_cuts(root: Path, decisions: Sequence[ReviewDecision]) -> Cuts:
    """Compare all ``decisions`` of the dataset ``root`` with its ledger. That is not read if nobody ever cut."""
    if not (cuts := list_cuts(decisions)) and not read_replaced(root).recut_parts:
        return Cuts()
    pieces = SourcePieceIndex(root, (place for cut in cuts for place in cut.places))
    found = Cuts()
    tried: Mapping[str, dict[str, str | None]] = {
        row["clip_id"]: json.loads(row[TRIED_CUTS_COLUMN]) for row in pieces.rows if row.get(TRIED_CUTS_COLUMN)
    }
    known = {name for each in tried.values() for name in each} | {row.get(CUT_COLUMN) for row in pieces.rows}
    for cut in (each for each in cuts if each.id not in known):
        if not any(map(pieces.has_source, cut.places)):
            found.without_source.append(cut)
        for place in filter(pieces.has_source, cut.places):
            try:
                row, _ = pieces.find(place)
            except UserError as error:
                found.refused[cut.id] = str(error)
            else:
                found.waiting.add(cut.id)
                found.outdated[row["clip_id"]] = row["part"]
    standing = {cut.id for cut in cuts}
    for row in pieces.rows:
        is_barred = pieces.taken_down.may_show(row)
        for name, reason in tried.get(row["clip_id"], {}).items():
            if reason and name in standing:
                found.refused[name] = reason
            elif not reason and name not in standing and not is_barred:
                found.undone.add(name)
                found.outdated[row["clip_id"]] = row["part"]
        if row.get(CUT_COLUMN) and row["outcome"] == "kept":
            found.samples[row["clip_id"]] = row[CUT_COLUMN]
            if is_barred and row[CUT_COLUMN] not in standing:
                found.refused[row[CUT_COLUMN]] = f"{_TAKEN_DOWN}; drop the clip instead"
        elif row.get(CUT_COLUMN) in standing:
            found.refused[row[CUT_COLUMN]] = row["message"]
    for name in found.waiting | (standing & set(found.samples.values())):  # under another name of its video
        found.refused.pop(name, None)
    return found


def read_cut_samples(root: Path, replaced: ReplacedRows, parts: Iterable[int] | None = None) -> pa.Table:
    """The ``clip_id`` and the :data:`CUT_COLUMN` of the samples that reviewers have cut, in ``parts`` or in all."""
    found = [_CUT_SAMPLES.empty_table()]
    if replaced.recut_parts:
        first = min(replaced.recut_parts)
        later = [part for part in (list_committed_parts(root) if parts is None else parts) if part > first]
        for _, rows in iter_ledger_fragments(root, ["clip_id", CUT_COLUMN], later):
            if CUT_COLUMN in rows.column_names:
                found.append(rows.select(_CUT_SAMPLES.names).drop_null().cast(_CUT_SAMPLES))
    return pa.concat_tables(found)


def find_recut_sample_ids(root: Path, samples: Collection[str], *, of_lane: bool = False) -> list[str]:
    """Today's ids of the ``samples`` that a cut beside them has renamed; or of all samples ``of_lane`` with them."""
    pairs = _pair_recut(root, read_replaced(root), samples, () if of_lane else ("t0_s",))
    return list(dict.fromkeys(new["clip_id"] for _, new in pairs))


def find_renamed_samples(root: Path, replaced: ReplacedRows) -> list[tuple[Row, Row]]:
    """Each replaced sample that a cut beside it has only renamed, with today's sample. Both have ``clip_id`` and ``part``."""
    if not (pairs := _pair_recut(root, replaced, replaced.recut_ids.to_pylist(), ("t0_s", "t1_s"))):
        return []
    blocks = iter_ledger_fragments(
        root, ["clip_id", "file_checksum", CUT_COLUMN], sorted({row["part"] for pair in pairs for row in pair})
    )
    made_of = {
        row["clip_id"]: (row.get("file_checksum"), row.get(CUT_COLUMN))
        for _, rows in blocks
        for row in rows.to_pylist()
    }
    return [(old, new) for old, new in pairs if made_of[old["clip_id"]] == made_of[new["clip_id"]]]


def _pair_recut(
    root: Path, replaced: ReplacedRows, samples: Collection[str], times: Sequence[str]
) -> list[tuple[Row, Row]]:
    if not (ids := set(replaced.recut_ids.to_pylist()).intersection(samples)):
        return []
    rows = pa.concat_tables(iter_sample_spans(root, None))
    now = defaultdict(list)
    old = rows.filter(pc.is_in(rows["clip_id"], pa.array(ids)))

    def locate(row: Row) -> tuple[object, ...]:
        return row["dataset"], row["source_key"], tuple(row["face"] or ()), *map(row.get, times)

    for row in replaced.drop_replaced(rows.filter(pc.is_in(rows["source_key"], old["source_key"]))).to_pylist():
        now[locate(row)].append(row)
    return [(row, new) for row in old.to_pylist() for new in now[locate(row)]]
