"""Removes from an export what was taken down from its dataset. No source is read, and no video is cut."""

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.exports._clip_files import recover, remove_files
from faceloom.curation.exports._clip_ids import ClipIds
from faceloom.curation.exports._edits import COPIES
from faceloom.curation.exports._frames import Lengths
from faceloom.curation.exports._references.losing import clips_that_lose, marked_as_lost
from faceloom.curation.exports._references.origins import KINDS, has_origins
from faceloom.curation.exports._references.samples import kept_samples
from faceloom.curation.exports._storage import find_files
from faceloom.curation.exports.outcomes import (
    _read_fragments,
    committed_parts,
    drivers_of,
    fragment_path,
    is_drop,
    is_left_out_by_dataset,
    is_set_aside,
    read_fragment,
    with_drivers,
    write_lists_of,
)
from faceloom.curation.exports.targets import ASIDE, Target
from faceloom.runtime import logs
from faceloom.shards._format import storage
from faceloom.shards._format.left_out import read_left_out
from faceloom.shards._format.places import fragments
from faceloom.shards._format.receipts import COLUMNS, KeptOut, kept_out
from faceloom.shards._format.storage import file_names, remove_temporaries, write_table
from faceloom.storage.location import is_remote


@dataclass(frozen=True)
class Loss:
    """The ``clips`` that a part of an export loses. If it is ``cut_again``, these are all that it has.

    Only ``exported`` of them have files; the others were left out, or failed. Those that are ``bereft`` stay in the
    dataset, but have their reference image or voice from what goes. They keep a row, by which the next run cuts them again.
    """

    part: int
    clips: frozenset[str]
    cut_again: bool
    exported: int
    bereft: frozenset[str] = frozenset()


def find_losses(dataset: Path, out: Path, target: Target, parts: int) -> list[Loss]:
    """What must go from the export ``out``. Raises :class:`UserError` if a table cannot be read."""
    taken_down, losses = kept_out(dataset), []
    out_still = _values(read_left_out(dataset), "clip_id")
    losing = clips_that_lose(dataset, out, parts)
    ids = kept_samples(dataset, parts, pa.schema({"clip_id": pa.string()})) if ASIDE in file_names(out) else ()
    samples = ClipIds(clip for table in ids for clip in _values(table, "clip_id"))
    done = committed_parts(out, parts)
    for (part, rows), (_, stored) in zip(
        _read_fragments(out, done), fragments(dataset, list(COLUMNS), done), strict=True
    ):
        ledger = taken_down.without(stored)
        bereft = losing.get(part, frozenset()) | _bereft_aside(rows, samples)
        stays = pc.is_in(rows["clip_id"], pa.array(_values(ledger, "clip_id") - bereft, pa.string()))
        left, gone = rows.filter(stays), rows.filter(pc.invert(stays))
        # A clip that stays may have its reference picture, or its other video, from what goes.
        untraced = "reference" in target.parts and not has_origins(rows)
        cut_again = (untraced and bool(_values(left, "source_key") & _values(gone, "source_key"))) or (
            target.paired and _driven_by(taken_down, left, _values(ledger, "dataset"))
        )
        # A copy that stays takes the place of a better one that goes.
        cut_again = cut_again or any(
            is_left_out_by_dataset(row) and not is_drop(row["message"]) and row["clip_id"] not in out_still
            for row in left.filter(pc.is_valid(left["message"])).to_pylist()
        )
        if cut_again or len(gone):
            lost = rows if cut_again else gone
            exported = sum(row["outcome"] == "exported" or is_set_aside(row) for row in lost.to_pylist())
            losses.append(Loss(part, _values(lost, "clip_id"), cut_again, exported, bereft))
    return losses


def _bereft_aside(rows: pa.Table, samples: ClipIds) -> set[str]:
    """The clips that are set aside and among ``samples``, while their reference image or voice is from none of these."""
    return {
        row["clip_id"]
        for row in (rows.filter(pc.is_valid(rows["stage"])).to_pylist() if samples and has_origins(rows) else ())
        if is_set_aside(row) and row["clip_id"] in samples
        for kind in KINDS
        if row[f"{kind}_sample"] is not None and row[f"{kind}_sample"] not in samples
    }


def remove_losses(
    out: Path, target: Target, frames: int | Lengths, parts: int, losses: list[Loss], *, unfinished: bool
) -> None:
    """Delete the files and rows of ``losses``, the log and copies of edited files, and write the trainer's lists again.

    An ``unfinished`` export also loses the files of clips that it has not committed, because nothing says whose they are.
    """
    gone = {clip for loss in losses for clip in loss.clips}
    if unfinished:
        remove_uncommitted(out, target, parts)
    remove_files(out, target, gone.__contains__, packed=bool(losses), among=gone)
    storage.remove_files(find_files(out, COPIES) if losses else [])
    # Rows go after their files, so that an interrupted removal finds the same losses again.
    for loss in losses:
        if loss.cut_again:
            storage.remove_files([fragment_path(out, loss.part)])
        else:
            rows = marked_as_lost(read_fragment(out, loss.part), loss.bereft)
            left = rows.filter(pc.invert(pc.is_in(rows["clip_id"], pa.array(loss.clips - loss.bereft, pa.string()))))
            write_table(fragment_path(out, loss.part), with_drivers(left, drivers_of(rows) or {}))
    for place in (out, fragment_path(out, 0).parent):
        remove_temporaries(place)
    if log := logs.default_file(out, "export"):
        for path in log.parent.glob(f"{log.name}*"):
            path.unlink()
    write_lists_of(out, target, frames, committed_parts(out, parts))


def remove_uncommitted(out: Path, target: Target, parts: int) -> None:
    """Delete the files of the clips that have no row. This lists the whole export."""
    if is_remote(out):
        recover(out, target, always=True)
        return
    tables = _read_fragments(out, committed_parts(out, parts), ["clip_id"])
    known = ClipIds(clip for _, rows in tables for clip in _values(rows, "clip_id"))
    remove_files(out, target, lambda clip: clip not in known, packed=False)


def _driven_by(taken_down: KeptOut, rows: pa.Table, corpora: Iterable[str]) -> bool:
    drivers = drivers_of(rows)
    if drivers is None:  # any of them may be
        return bool(len(rows))
    return any(taken_down.has_file(drivers[clip], corpora) for clip in drivers.keys() & _values(rows, "clip_id"))


def _values(rows: pa.Table, column: str) -> frozenset[str]:
    return frozenset(rows[column].drop_null().to_pylist())
