"""Finds what a trainer reads in a given folder: a list, videos with their captions, or settings that name them."""

import json
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.exports._checking.listing import Listing as Listing
from faceloom.exports._checking.listing import add_optional_columns, find_videos, list_images, make_fault_listing
from faceloom.exports._moving import find_move
from faceloom.exports._relocate import LISTS, PLACES, SCRIPT, Move, find_configurations
from faceloom.exports._stills import IMAGES
from faceloom.exports._targets.frames import Frames, Lengths
from faceloom.exports._targets.shapes import resolve_lengths
from faceloom.exports._targets.target import Target
from faceloom.exports._targets.trainer import TrainerAdapter
from faceloom.exports.rows import Fault, beside, listed
from faceloom.exports.targets import TARGETS
from faceloom.host._commands import quote_path
from faceloom.storage._whole_files import read_bytes
from faceloom.storage.location import AnyPath, location

_LISTS = (".json", ".jsonl", ".csv")
_OWN = ("export.json", PLACES)


def listings(given: AnyPath, target: Target, frames: Frames | None) -> Iterator[Listing]:
    """What the trainer reads in a folder or, if ``given`` is a file, of a list or of its configuration.

    Without ``frames``, as many are trained on as the settings say, or the model usually takes. Several lengths count only
    if there are no settings, which must provide for them. Raises :class:`UserError` if there is nothing to read.
    """
    given = location(given)
    if not given.exists():
        raise UserError(f"{given} does not exist; give the folder or the list that the trainer is to read")
    usual = (target.usual_frames,) if frames is None else resolve_lengths(target, frames)
    if odd := [each for each in usual if not target.takes(each)]:
        raise UserError(f"--frames {odd[0]}: the model takes {target.lengths}")
    asked = usual if frames is not None and len(usual) == 1 else None
    move = find_move(given if given.is_dir() else given.parent)
    reader = _find_reader(target)
    yield from _of_move(move, target)
    if target.together:  # what is not asked for is checked where it exists
        unasked = {column: part for part, column in target._controls.items() if part not in target.parts}
        target = replace(target, columns={**target.columns, **unasked}, nullable=target.nullable.union(unasked))
    if target.loader.lists:
        path = _list_in(given, Path(target.listing).stem) if given.is_dir() else given
        target = add_optional_columns(path, _as_named(path, target))
        listing = Listing._from_lengths(listed(path, target), target, usual, target.fps, path.parent)
        yield replace(listing, _stills=target.recipe is not None and "voice" not in target.parts)
    elif target.loader.settings and (path := given if given.is_file() else given / reader.configuration).is_file():
        found = list(reader.read_configuration(path, target, asked, move))
        yield from found
        if given.is_dir() and target._list_stills(given) and not any(listing._stills for listing in found):
            yield make_fault_listing(
                path, target, Fault("names no stills", "leaves them out", f"add {IMAGES}/ as a dataset")
            )
    elif given.is_dir() and target.together and target._list_stills(given):
        yield Listing._from_lengths(beside(given / target.folder, target), target, usual, target.fps, Path())
        yield list_images(given / IMAGES, replace(target, loader=replace(target.loader, beside=".txt"), together=False))
    elif given.is_dir():
        yield Listing._from_lengths(find_videos(given, target, named=False), target, usual, target.fps, Path())
    else:
        raise UserError(f"{given} is a file, but this trainer reads a folder; give the folder of the videos")


def _find_reader(target: Target) -> TrainerAdapter:
    """The trainer whose kind of configuration ``target`` has. A user's own loader may name any."""
    return next(each for each in (*TARGETS.values(), target) if each.loader.settings == target.loader.settings)._trainer


def _as_named(path: Path, target: Target) -> Target:
    """The target with the former names of its columns, if the list has those."""
    for column, former in target.loader.former_columns.items():
        other = replace(
            target,
            columns={former if name == column else name: part for name, part in target.columns.items()},
            _control_columns={part: former if name == column else name for part, name in target._controls.items()},
        )
        first = next((row.cells for row in listed(path, replace(other, columns={})) if row.cells), {})
        if former in first and column not in first:
            target = other
    return target


def _list_in(folder: Path, usual: str) -> Path:
    """The list in a folder: the one with the ``usual`` name, or else the only one."""
    found = [path for path in sorted(folder.iterdir()) if path.suffix.lower() in _LISTS and path.name not in _OWN]
    named = [path for path in found if path.stem == usual]
    if len(named or found) != 1:
        there = (
            f"has several lists ({', '.join(path.name for path in found[:5])})" if found else "has no list of videos"
        )
        raise UserError(f"{folder} {there}; give the file that the trainer is to read")
    return (named or found)[0]


def _of_move(move: Move, target: Target) -> Iterator[Listing]:
    """One fault if an export still names the place that it was copied from. Its own files are checked all the same."""
    script = move.folder / SCRIPT
    remedy = "replace them; in a build, faceloom review DIR --update-export does that"
    remedy = f"run: python {quote_path(script)}" if script.is_file() else remedy
    for file in (*find_configurations(move.folder), *sorted(move.folder.glob(LISTS))) if move.has_moved else ():
        with suppress(ValueError):  # which is a fault of its own
            if move.changes(file):
                yield make_fault_listing(
                    file, target, Fault("has the paths of another folder", "does not read this one", remedy)
                )
                return


def _read_exported_control(folder: Path, trainer: str) -> list[str]:
    """The words of ``--control`` of an export for ``trainer`` in ``folder``, if there is one."""
    with suppress(OSError, ValueError, KeyError, TypeError):
        record = json.loads(read_bytes(folder / "export.json"))
        return list(map(str, record["control"])) if record["trainer"] == trainer else []
    return []


def exported_frames(folder: AnyPath, trainer: str) -> tuple[int | Lengths | None, int | None]:
    """Frames and rate of an export for ``trainer`` in ``folder``; None if there is none, or if it has the model's rate."""
    folder = location(folder)
    try:
        record: Any = json.loads(read_bytes(folder / "export.json"))
        if record["trainer"] == trainer:
            frames = int(record["frames"])
            shorter = tuple(map(int, record.get("shorter", ())))
            return (*shorter, frames) if shorter else frames, record.get("fps")
    except (OSError, ValueError, KeyError, TypeError):
        pass  # somebody else's folder
    return None, None
