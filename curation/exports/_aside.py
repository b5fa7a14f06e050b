"""Moves the files of dropped clips to where no trainer reads them, and back. They keep their paths below that folder.

Files move before rows change, and the run after a kill looks at where the files are.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from contextlib import nullcontext, suppress
from pathlib import Path
from typing import Any

import pyarrow as pa

from faceloom.curation.exports._clip_files import Move, changing, list_files, move_files, name_files, recover
from faceloom.curation.exports._references.losing import LOST
from faceloom.curation.exports._references.origins import has_origins
from faceloom.curation.exports.outcomes import (
    SET_ASIDE,
    _read_fragments,
    fragment_path,
    is_drop,
    is_left_out_by_dataset,
    is_set_aside,
    without_files,
)
from faceloom.curation.exports.targets import ASIDE, Part, Target
from faceloom.shards._format.storage import file_names, write_table
from faceloom.storage.location import is_remote

BROUGHT_BACK = "brought back"

_Row = dict[str, Any]


def follow_drops(
    out: Path,
    target: Target,
    parts: Iterable[int],
    reasons: Mapping[str, str],
    before_change: Callable[[], None] = lambda: None,
) -> Counter[str]:
    """Set aside the clips that ``reasons`` call dropped, and bring back those for which it has no reason at all.

    The caller holds the lease of ``out``, and ``parts`` are all that are committed. Returns how many clips were
    :data:`SET_ASIDE` and :data:`BROUGHT_BACK`. Raises ``OSError``.
    """
    dropped, done = {clip for clip, reason in reasons.items() if is_drop(reason)}, Counter[str]()
    if not dropped and ASIDE not in file_names(out):
        return done
    recover(out, target)
    aside = list(list_files(out / ASIDE, target))
    concerned = dropped | {clip for clip, _ in aside}
    touched, cut, listed = set[int](), set[str](), set[str]()
    for part, fragment in _read_fragments(out, parts, ["clip_id", "outcome", "stage", "message"]):
        if concerned.isdisjoint(fragment["clip_id"].to_pylist()) and SET_ASIDE not in fragment["stage"].to_pylist():
            continue
        rows = [row for row in fragment.to_pylist() if row["clip_id"] in concerned or is_set_aside(row)]
        listed |= _exported(rows)
        cut |= {row["clip_id"] for row in rows if row["outcome"] == "exported" or is_set_aside(row)}
        if any(row["message"] != reasons.get(row["clip_id"]) for row in rows):
            touched.add(part)
    # Trainers that read their cache, and no list, would go on with the latents of a dropped clip. So these move too.
    files = name_files(out, target, listed & dropped) if is_remote(out) else list_files(out, target)
    back = {name for clip, name in aside if clip not in reasons and clip in cut}
    moves: list[Move] = [(name, f"{ASIDE}/{name}") for clip, name in files if clip in dropped]
    moves += [(f"{ASIDE}/{name}", name) for name in sorted(back)]
    # No row says what these were made of, so their clips are cut again.
    move_files(out, [(f"{ASIDE}/{name}", None) for clip, name in aside if clip not in reasons and clip not in cut])
    if moves:
        before_change()

    def has(name: str) -> bool:
        return name in back if is_remote(out) else (out / name).is_file()

    with changing(out, target) if moves else nullcontext():
        move_files(out, moves)
        for part, fragment in _read_fragments(out, sorted(touched)):
            had = fragment.to_pylist()
            rows = [_followed(has, target, row, reasons.get(row["clip_id"])) for row in had]
            if "reference" in target.parts and not has_origins(fragment):
                rows = _without_borrowers(had, rows, reasons)
            if rows != had:
                before_change()
                write_table(fragment_path(out, part), pa.Table.from_pylist(rows, fragment.schema))
                done[SET_ASIDE] += len((_exported(had) - _exported(rows)) & dropped)
                done[BROUGHT_BACK] += len(_exported(rows) - _exported(had))
    for folder in () if is_remote(out) else sorted((out / ASIDE).glob("**/"), reverse=True):
        with suppress(OSError):  # it is not empty
            folder.rmdir()
    return done


def _exported(rows: Iterable[Mapping[str, Any]]) -> set[str]:
    return {row["clip_id"] for row in rows if row["outcome"] == "exported"}


def _followed(has: Callable[[str], bool], target: Target, row: _Row, reason: str | None) -> _Row:
    """The row of a clip whose files are where they belong, and that the dataset may leave out for a ``reason``."""
    if is_set_aside(row) and reason is None:
        if all(has(target.file(part, row["clip_id"])) for part in _needed(target, row)):
            return row | {"outcome": "exported", "stage": None, "message": None}
        return without_files(row, row["message"])
    if reason is None or not is_drop(reason):
        return row
    if row["outcome"] == "exported" or is_set_aside(row):
        return row | {"outcome": "left out", "stage": SET_ASIDE, "message": reason}
    return without_files(row, reason) if row["outcome"] == "failed" or is_left_out_by_dataset(row) else row


def _without_borrowers(had: list[_Row], rows: list[_Row], reasons: Mapping[str, str]) -> list[_Row]:
    """For an export that does not say where its reference images are from: any sample of the clip's source and part.

    A clip is cut again if one of those is newly dropped, or if it comes back while one still is.
    """
    # Even a sample that the export cannot use lends its image. Its row must tell the next run that this is over.
    rows = [
        without_files(row, reason)
        if is_drop(reason := reasons.get(row["clip_id"], "")) and not is_set_aside(row)
        else row
        for row in rows
    ]
    dropped = [(old, row["source_key"]) for old, row in zip(had, rows, strict=True) if is_drop(row["message"])]
    ever, newly = {source for _, source in dropped}, {source for old, source in dropped if not is_drop(old["message"])}
    return [
        without_files(row, LOST)
        if row["outcome"] == "exported" and row["source_key"] in (ever if is_set_aside(old) else newly)
        else row
        for old, row in zip(had, rows, strict=True)
    ]


def _needed(target: Target, row: Mapping[str, Any]) -> set[Part]:
    """The files without which the trainer cannot use the clip."""
    absent = {
        "driver_caption": True,
        "caption": not target.loader.beside,
        "pose": not target.skeleton,
        "voice": row.get("voice_sample") is None,
    }
    return {part for column, part in target.columns.items() if column not in target.nullable and not absent.get(part)}
