"""Find what a trainer would read in a folder, so that ``export-clips --check`` can check it.

A trainer reads a list file, a folder of videos with their captions, or a configuration that names such lists or
folders. The folder need not be a Faceloom export. A *control video* is a drawing of the landmarks or a mask.

``target.loader`` says how the trainer finds its data: ``lists`` are the extensions of its list files, and ``settings``
names its kind of configuration. ``target.one_folder`` marks the generic targets, which keep all files of a clip side by
side.
"""

import json
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.exports.checks.listing import (
    Listing,
    add_optional_columns,
    find_videos,
    list_images,
    make_fault_listing,
)
from faceloom.exports.registry import TARGETS
from faceloom.exports.relocate_script import PLACES, SCRIPT, Move, find_configurations, find_path_lists
from faceloom.exports.relocation import find_move
from faceloom.exports.stills import IMAGES
from faceloom.exports.targets.frames import Frames, Lengths
from faceloom.exports.targets.rows import Fault, iter_folder_rows, iter_list_rows
from faceloom.exports.targets.shapes import resolve_lengths
from faceloom.exports.targets.target import Target
from faceloom.exports.targets.trainer import TrainerAdapter
from faceloom.host.messages.commands import quote_path
from faceloom.storage.location import AnyPath, location
from faceloom.storage.whole_files import read_bytes

_LIST_SUFFIXES = (".json", ".jsonl", ".csv")
_FACELOOM_JSON_FILES = ("export.json", PLACES)
"""The JSON files of an export that must not be mistaken for the trainer's list."""


def listings(given: AnyPath, target: Target, frames: Frames | None) -> Iterator[Listing]:
    """Yield the groups of rows that the trainer would read.

    Args:
        given: A folder, a list file, or the trainer's configuration file.
        frames: How many frames are trained on. If None, the configuration decides, or else the model's usual number
            applies. Several lengths count only without a configuration, which would have to provide for them itself.

    Raises:
        UserError: If there is nothing to read, or the model does not accept the number of frames.
    """
    given = location(given)
    if not given.exists():
        raise UserError(f"{given} does not exist; pass the folder or list that the trainer will read")
    lengths = (target.usual_frames,) if frames is None else target.get_trained_lengths(resolve_lengths(target, frames))
    if invalid_lengths := [length for length in lengths if not target.accepts_frames(length)]:
        raise UserError(f"--frames {invalid_lengths[0]}: the model accepts {target.lengths}")
    requested_lengths = lengths if frames is not None and len(lengths) == 1 else None

    # If the folder is an export that was moved, `move` maps the old paths in its configurations to the present ones.
    move = find_move(given if given.is_dir() else given.parent)
    adapter = _find_configuration_reader(target)
    yield from _check_moved_paths(move, target)
    if target.one_folder:  # Control videos that were not requested are checked if they exist.
        optional_controls = {column: part for part, column in target.controls.items() if part not in target.parts}
        target = replace(
            target, columns={**target.columns, **optional_controls}, nullable=target.nullable.union(optional_controls)
        )

    if target.loader.lists:
        path = _find_list_file(given, target) if given.is_dir() else given
        target = add_optional_columns(path, _apply_former_column_names(path, target))
        listing = Listing.from_lengths(iter_list_rows(path, target), target, lengths, target.fps, path.parent)
        # A row may name an image only for the trainers whose configuration Faceloom writes (`recipe`), and not if every
        # row needs a reference voice.
        yield replace(
            listing, stills=target.recipe is not None and "voice" not in target.parts and not target.face_crop
        )
    elif target.loader.settings and (path := given if given.is_file() else given / adapter.configuration).is_file():
        configured_listings = list(adapter.read_configuration(path, target, requested_lengths, move))
        yield from configured_listings
        if given.is_dir() and target.list_stills(given) and not any(listing.stills for listing in configured_listings):
            yield make_fault_listing(
                path, target, Fault("does not list the stills", "ignores them", f"add {IMAGES}/ as a dataset")
            )
    elif given.is_dir() and target.one_folder and target.list_stills(given):
        # This is a generic export with stills. Their captions are text files, whereas those of the clips are JSON.
        yield Listing.from_lengths(iter_folder_rows(given / target.folder, target), target, lengths, target.fps, Path())
        yield list_images(
            given / IMAGES, replace(target, loader=replace(target.loader, caption_suffix=".txt"), one_folder=False)
        )
    elif given.is_dir():
        yield Listing.from_lengths(find_videos(given, target, named=False), target, lengths, target.fps, Path())
    else:
        raise UserError(f"{given} is a file, but this trainer reads a folder; pass the folder that contains the videos")


def _find_configuration_reader(target: Target) -> TrainerAdapter:
    """Return the adapter of the trainer whose kind of configuration ``target`` uses. A custom loader may name any
    trainer's.
    """
    return next(
        candidate for candidate in (*TARGETS.values(), target) if candidate.loader.settings == target.loader.settings
    ).trainer


def _apply_former_column_names(path: Path, target: Target) -> Target:
    """Return the target with the former names of its columns, where the list at ``path`` uses those instead of the
    current ones.
    """
    for column, former_name in target.loader.former_columns.items():
        renamed_target = replace(
            target,
            columns={former_name if name == column else name: part for name, part in target.columns.items()},
            control_columns={part: former_name if name == column else name for part, name in target.controls.items()},
        )

        # Read the list without requiring any column, and let its first readable row decide.
        first_cells = next(
            (row.cells for row in iter_list_rows(path, replace(renamed_target, columns={})) if row.cells), {}
        )
        if former_name in first_cells and column not in first_cells:
            target = renamed_target
    return target


def _find_list_file(folder: Path, target: Target) -> Path:
    """Return the list file in a folder: the one with the usual name, or else the only one.

    Raises :class:`UserError` if there is none, or if the choice is ambiguous.
    """
    suffixes = target.loader.lists if target.trainer.text_list else _LIST_SUFFIXES
    list_files = [
        path
        for path in sorted(folder.iterdir())
        if path.suffix.lower() in suffixes and path.name not in _FACELOOM_JSON_FILES
    ]
    usual_files = [path for path in list_files if path.stem == Path(target.listing).stem]
    if len(usual_files or list_files) != 1:
        problem = (
            f"has several lists ({', '.join(path.name for path in list_files[:5])})"
            if list_files
            else "has no list of videos"
        )
        raise UserError(f"{folder} {problem}; pass the file that the trainer will read")
    return (usual_files or list_files)[0]


def _check_moved_paths(move: Move, target: Target) -> Iterator[Listing]:
    """Yield one listing with a fault if a moved or copied export still names its former location.

    The caller checks the export's own files regardless.
    """
    script = move.folder / SCRIPT
    remedy = "update the paths; for a build, run faceloom review DIR --update-export"
    remedy = f"run: python {quote_path(script)}" if script.is_file() else remedy
    for file in (*find_configurations(move.folder), *find_path_lists(move.folder)) if move.has_moved else ():
        with suppress(ValueError):  # An invalid path is reported as a separate fault.
            if move.changes(file):
                yield make_fault_listing(
                    file, target, Fault("contains the paths of another folder", "does not read this folder", remedy)
                )
                return


def read_exported_control(folder: Path, trainer: str) -> list[str]:
    """Return the ``--control`` values of the export in ``folder``, or an empty list if it is not an export for
    ``trainer``.
    """
    with suppress(OSError, ValueError, KeyError, TypeError):
        record = json.loads(read_bytes(folder / "export.json"))
        return list(map(str, record["control"])) if record["trainer"] == trainer else []
    return []


def exported_frames(folder: AnyPath, trainer: str) -> tuple[int | Lengths | None, int | None]:
    """Return the clip lengths and the frame rate with which the export in ``folder`` was made.

    Returns:
        The number of frames (a tuple if there are several), and the value of ``--fps``, which is None at the model's
        own rate. Both are None if the folder is not an export for ``trainer``.
    """
    folder = location(folder)
    try:
        record: Any = json.loads(read_bytes(folder / "export.json"))
        if record["trainer"] == trainer:
            frames = int(record["frames"])
            shorter = tuple(map(int, record.get("shorter", ())))
            return (*shorter, frames) if shorter else frames, record.get("fps")
    except OSError, ValueError, KeyError, TypeError:
        pass  # The folder is not a readable export.
    return None, None
