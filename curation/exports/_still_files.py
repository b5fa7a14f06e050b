"""Makes the ``images/`` of an export follow its dataset. The pictures are copied from there, so no source is read.

A file is listed before it is written, and deleted before it leaves the list. So after a kill, the list has every file.
The caller holds the export's lease, and writes the trainer's lists. All here raises ``OSError`` and :class:`UserError`.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa

from faceloom.curation.exports._clip_files import move_files, remove_files
from faceloom.curation.exports._edits import is_edited, remove_copies
from faceloom.curation.exports._stills import IMAGES, STILLS_LIST, ExportedStill, list_stills
from faceloom.curation.exports._storage import find_files
from faceloom.curation.exports.targets import ASIDE, Target
from faceloom.runtime._tasks import map_tasks
from faceloom.shards._format import storage
from faceloom.shards._format.prompts import read_prompts
from faceloom.shards._format.stills import STILL_FILE, Still, judge_stills, read_picture, read_stills
from faceloom.shards._format.trigger import with_trigger
from faceloom.shards._format.verdicts import tell_doubt

_TASK_STILLS = 500


@dataclass(frozen=True)
class StillChanges:
    """Numbers of stills and ``prompts``. The text files ``edited`` by the user did not get their new prompts."""

    added: int = 0
    removed: int = 0
    prompts: int = 0
    edited: tuple[Path, ...] = ()


def follow_stills(dataset: Path, out: Path, target: Target, begin: Callable[[], None] = lambda: None) -> StillChanges:
    """Add, remove and recaption. ``begin`` is called before a change. The edited text of a still that goes is set aside."""
    stills = [row for row in judge_stills(dataset) if not row["left_out"] and row["caption"]]
    before = {each.still_id: each for each in restore_list(dataset, out)}
    if not stills and not before:
        return StillChanges()
    trigger = prompts.trigger if (prompts := read_prompts(dataset)) else None
    after = {row["still_id"]: _describe(row, trigger) for row in stills}
    gone = [each for each in before.values() if each.still_id not in after]
    changed = [each for each in after.values() if before.get(each.still_id, each).prompt != each.prompt]
    edited = [each for each in changed if is_edited(out / _text(each), before[each.still_id].prompt, each.prompt)]
    if [*after.values()] != [*before.values()]:
        begin()
        texts = (_text(each) for each in gone if is_edited(out / _text(each), each.prompt))
        move_files(out, [(name, f"{ASIDE}/{name}") for name in texts])
        _delete(out, target, gone)
        storage.remove_files([out / _text(each) for each in set(changed) - set(edited)])
        _write_list(out, [*after.values()])
    added = _write_missing(dataset, out, stills, [*after.values()])
    return StillChanges(added, len(gone), len(changed) - len(edited), tuple(out / _text(each) for each in edited))


def restore_list(dataset: Path, out: Path) -> list[ExportedStill]:
    """Return the list. If it was deleted, list the pictures that ``dataset`` knows, or they would pass for the user's own."""
    if not (listed := list_stills(out)) and (there := storage.file_names(out / IMAGES)):
        trigger = prompts.trigger if (prompts := read_prompts(dataset)) else None
        if listed := [_describe(row, trigger) for row in judge_stills(dataset) if row["file"] in there]:
            _write_list(out, listed)
    return listed


def remove_taken_down(dataset: Path, out: Path, target: Target, begin: Callable[[], None]) -> bool:
    """Delete all that ``out`` has of stills which ``dataset`` has lost or withholds. Returns whether its list has changed."""
    staying, listed = set(read_stills(dataset)["still_id"].to_pylist()), list_stills(out)
    aside = (path for path in find_files(out / ASIDE / IMAGES, "*.txt") if STILL_FILE.fullmatch(path.name))
    storage.remove_files([path for path in aside if path.stem not in staying])
    if listed:
        staying -= {row["still_id"] for row in judge_stills(dataset) if tell_doubt(row["drops"])}
    if gone := [each for each in listed if each.still_id not in staying]:
        begin()
        _delete(out, target, gone)
        remove_copies(out)
        _write_list(out, [each for each in listed if each.still_id in staying])
    return bool(gone)


def _describe(still: Still, trigger: str | None) -> ExportedStill:
    prompt = with_trigger(still["caption"] or "", trigger)
    return ExportedStill(still["still_id"], f"{IMAGES}/{still['file']}", prompt, still["width"], still["height"])


def _text(still: ExportedStill) -> str:
    return f"{IMAGES}/{still.still_id}.txt"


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


def _write_missing(dataset: Path, out: Path, stills: Sequence[Still], listed: Sequence[ExportedStill]) -> int:
    """Returns the number of pictures that were written."""
    storage.make_folder(out / IMAGES)
    storage.remove_temporaries(out / IMAGES)
    there = {
        f"{folder}/{name}" for folder in (IMAGES, f"{ASIDE}/{IMAGES}") for name in storage.file_names(out / folder)
    }
    sha256 = {row["still_id"]: row["sha256"] for row in stills}
    missing = [
        _Missing(each, sha256[each.still_id], there & {each.file, _text(each), f"{ASIDE}/{_text(each)}"})
        for each in listed
        if not there.issuperset((each.file, _text(each)))
    ]
    shares = [missing[at : at + _TASK_STILLS] for at in range(0, len(missing), _TASK_STILLS)]
    return sum(map_tasks(partial(_write_files, dataset.absolute(), out.absolute()), shares, None))


class _Missing(NamedTuple):
    still: ExportedStill
    sha256: str
    there: set[str]


def _write_files(dataset: Path, out: Path, missing: Sequence[_Missing]) -> int:
    def write(at: int) -> bool:
        still, sha256, there = missing[at]
        file, text = still.file, _text(still)
        if text not in there and f"{ASIDE}/{text}" in there:
            storage.move_file(out / ASIDE / text, out / text)
        elif text not in there:
            storage.write_atomic(out / text, still.prompt.encode())
        if file not in there:
            storage.write_atomic(out / file, read_picture(dataset, {"file": Path(file).name, "sha256": sha256}))
        return file not in there

    return sum(storage.map_parts(out, write, range(len(missing))))
