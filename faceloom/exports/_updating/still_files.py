"""Makes the ``images/`` of an export follow its dataset. The pictures are copied from there, so no source is read.

A file is listed before it is written, and deleted before it leaves the list. So after a kill, the list has every file.
The caller holds the export's lease, and writes the trainer's lists. All here raises ``OSError`` and :class:`UserError`.
"""

import io
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa
from PIL import Image, ImageOps

from faceloom.exports._stills import IMAGES, STILLS_LIST, ExportedStill, list_stills
from faceloom.exports._storage import find_files, read_bytes_if_exists
from faceloom.exports._targets.still_buckets import separate_sizes
from faceloom.exports._updating.clip_files import move_files, remove_files
from faceloom.exports._updating.edits import is_edited, remove_edited_backups
from faceloom.exports.targets import ASIDE, Size, Target
from faceloom.runtime._tasks import map_tasks
from faceloom.shards._decisions.stills import (
    STILL_FILE,
    STILLS_FOLDER,
    StillRow,
    read_still_image,
    read_stills,
    resolve_still_decisions,
)
from faceloom.shards._decisions.verdicts import get_withheld_reason
from faceloom.shards._side_tables.prompts import read_prompts
from faceloom.shards._side_tables.trigger import add_trigger_word
from faceloom.storage import _whole_files as storage

_TASK_STILLS = 500


@dataclass(frozen=True)
class StillChanges:
    """Numbers of stills and ``prompts``. The text files ``edited`` by the user did not get their new prompts."""

    added: int = 0
    removed: int = 0
    prompts: int = 0
    edited: tuple[Path, ...] = ()
    resized: int = 0


def sync_stills(dataset: Path, out: Path, target: Target, begin: Callable[[], None] = lambda: None) -> StillChanges:
    """Add, remove, resize and recaption. ``begin`` precedes a change. The edited text of a still that goes is set aside."""
    stills = [row for row in resolve_still_decisions(dataset) if not row["left_out"] and row["caption"]]
    before = {each.still_id: each for each in restore_stills_list(dataset, out)}
    if not stills and not before:
        return StillChanges()
    trigger = prompts.trigger if (prompts := read_prompts(dataset)) else None
    after = {row["still_id"]: _describe(row, trigger) for row in stills}
    if target._trainer.buckets_by_shape:
        sizes = separate_sizes({each.size for each in after.values()}, target.multiple)
        after = {name: each.with_size(sizes.get(each.size, each.size)) for name, each in after.items()}
    rows = {row["still_id"]: row for row in stills}
    resized = [(each, after[name]) for name, each in before.items() if after.get(name, each).size != each.size]
    stale = []
    for (old, new), is_ours in zip(resized, _recognise(dataset, out, rows, resized), strict=True):
        if is_ours:
            stale.append(out / old.file)
        else:
            after[old.still_id] = new.with_size(old.size)
    gone = [each for each in before.values() if each.still_id not in after]
    changed = [each for each in after.values() if before.get(each.still_id, each).prompt != each.prompt]
    edited = [each for each in changed if is_edited(out / _text(each), before[each.still_id].prompt, each.prompt)]
    if [*after.values()] != [*before.values()]:
        begin()
        texts = (_text(each) for each in gone if is_edited(out / _text(each), each.prompt))
        move_files(out, [(name, f"{ASIDE}/{name}") for name in texts])
        _delete(out, target, gone)
        storage.remove_files(stale + [out / _text(each) for each in set(changed) - set(edited)])
        _write_list(out, [*after.values()])
    added = _write_missing(dataset, out, stills, [*after.values()])
    return StillChanges(
        added - len(stale),
        len(gone),
        len(changed) - len(edited),
        tuple(out / _text(each) for each in edited),
        len(stale),
    )


def restore_stills_list(dataset: Path, out: Path) -> list[ExportedStill]:
    """Return the list. If it was deleted, list the pictures that ``dataset`` knows, or they would pass for the user's own."""
    if not (listed := list_stills(out)) and (there := storage.file_names(out / IMAGES)):
        trigger = prompts.trigger if (prompts := read_prompts(dataset)) else None
        if listed := [_describe(row, trigger) for row in resolve_still_decisions(dataset) if row["file"] in there]:
            _write_list(out, listed)
    return listed


def remove_taken_down_stills(dataset: Path, out: Path, target: Target, begin: Callable[[], None]) -> bool:
    """Delete all that ``out`` has of stills which ``dataset`` has lost or withholds. Returns whether its list has changed."""
    staying = set(read_stills(dataset)["still_id"].to_pylist())
    listed = list_stills(out)
    aside = (path for path in find_files(out / ASIDE / IMAGES, "*.txt") if STILL_FILE.fullmatch(path.name))
    storage.remove_files([path for path in aside if path.stem not in staying])
    if listed:
        staying -= {row["still_id"] for row in resolve_still_decisions(dataset) if get_withheld_reason(row["drops"])}
    if gone := [each for each in listed if each.still_id not in staying]:
        begin()
        _delete(out, target, gone)
        remove_edited_backups(out)
        _write_list(out, [each for each in listed if each.still_id in staying])
    return bool(gone)


def remove_orphaned_stills(dataset: Path, out: Path, target: Target) -> None:
    """Delete the unlisted stills whose pictures lie in ``dataset`` without a row, as in a backup that was refreshed.

    Only these pictures tell them from the user's own images.
    """
    if names := [name for name in storage.file_names(dataset / STILLS_FOLDER) if STILL_FILE.fullmatch(name)]:
        known = {*read_stills(dataset)["still_id"].to_pylist(), *(each.still_id for each in list_stills(out))}
        found = (ExportedStill(Path(name).stem, f"{IMAGES}/{name}", "", 0, 0) for name in names)
        if gone := [each for each in found if each.still_id not in known and (out / each.file).exists()]:
            remove_edited_backups(out)
            _delete(out, target, gone)


def _describe(still: StillRow, trigger: str | None) -> ExportedStill:
    prompt = add_trigger_word(still["caption"] or "", trigger)
    return ExportedStill(still["still_id"], f"{IMAGES}/{still['file']}", prompt, still["width"], still["height"])


def _text(still: ExportedStill) -> str:
    return f"{IMAGES}/{still.still_id}.txt"


def _render(dataset: Path, still: ExportedStill, sha256: str, stored: Size) -> bytes:
    """The dataset's file, which has the size ``stored``; in another size, its middle, as the trainer would take it."""
    data = read_still_image(dataset, {"file": Path(still.file).name, "sha256": sha256})
    if still.size == stored:
        return data
    with Image.open(io.BytesIO(data)) as image, io.BytesIO() as file:
        ImageOps.fit(image, still.size, Image.Resampling.LANCZOS).save(file, image.format, quality=97, subsampling=0)
        return file.getvalue()


def _recognise(
    dataset: Path, out: Path, rows: Mapping[str, StillRow], versions: Sequence[Sequence[ExportedStill]]
) -> list[bool]:
    """For each still, whether its file is missing or one of its ``versions``. The user has retouched any other."""

    def is_ours(at: int) -> bool:
        row = rows[versions[at][0].still_id]
        found = read_bytes_if_exists(out / versions[at][0].file)
        return found is None or found in (_render(dataset, each, *_name_stored(row)) for each in versions[at])

    return list(storage.map_parts(out, is_ours, range(len(versions))))


def _name_stored(still: StillRow) -> tuple[str, Size]:
    return still["sha256"], (still["width"], still["height"])


def _delete(out: Path, target: Target, stills: Sequence[ExportedStill]) -> None:
    """Their latents go now, because a later takedown would not know that they were here."""
    if ids := {each.still_id for each in stills}:
        packed = tuple(folder for folder in target.packed_caches if folder.startswith(IMAGES))
        remove_files(out, replace(target, packed_caches=packed), ids)
        storage.remove_temporaries(out / IMAGES)
        storage.remove_files([out / name for each in stills for name in (each.file, _text(each))])


def _write_list(out: Path, stills: Sequence[ExportedStill]) -> None:
    if stills:
        storage.write_table(out / STILLS_LIST, pa.Table.from_pylist([each._asdict() for each in stills]))
    else:
        storage.remove_files([out / STILLS_LIST])


def _write_missing(dataset: Path, out: Path, stills: Sequence[StillRow], listed: Sequence[ExportedStill]) -> int:
    """Returns the number of pictures that were written."""
    storage.make_folder(out / IMAGES)
    storage.remove_temporaries(out / IMAGES)
    there = {
        f"{folder}/{name}" for folder in (IMAGES, f"{ASIDE}/{IMAGES}") for name in storage.file_names(out / folder)
    }
    stored = {row["still_id"]: _name_stored(row) for row in stills}
    missing = [
        _Missing(each, stored[each.still_id], there & {each.file, _text(each), f"{ASIDE}/{_text(each)}"})
        for each in listed
        if not there.issuperset((each.file, _text(each)))
    ]
    shares = [missing[at : at + _TASK_STILLS] for at in range(0, len(missing), _TASK_STILLS)]
    return sum(map_tasks(partial(_write_files, dataset.absolute(), out.absolute()), shares, None))


class _Missing(NamedTuple):
    still: ExportedStill
    stored: tuple[str, Size]
    there: set[str]


def _write_files(dataset: Path, out: Path, missing: Sequence[_Missing]) -> int:
    def write(at: int) -> bool:
        still, stored, there = missing[at]
        file = still.file
        text = _text(still)
        if text not in there and f"{ASIDE}/{text}" in there:
            storage.move_file(out / ASIDE / text, out / text)
        elif text not in there:
            storage.write_atomic(out / text, still.prompt.encode())
        if file not in there:
            storage.write_atomic(out / file, _render(dataset, still, *stored))
        return file not in there

    return sum(storage.map_parts(out, write, range(len(missing))))
