"""Finds, moves and deletes the files that are named after clips.

A local export is listed. On remote storage that takes too long, so the rows of ``outcomes/`` say which files there are.
While they may be wrong, the export has a mark. A run that finds the mark lists the export once, and makes the files agree.
"""

import re
import shutil
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence, Set
from contextlib import contextmanager, suppress
from functools import partial
from itertools import chain
from pathlib import Path

import pyarrow.compute as pc

from faceloom.exports._clip_ids import ClipIds
from faceloom.exports._cutting.s3 import remove_many
from faceloom.exports._mirror import OUTCOMES
from faceloom.exports._states import LOST, SET_ASIDE_STATES, ClipExportState
from faceloom.exports._stills import list_stills
from faceloom.exports._storage import read_bytes_if_exists
from faceloom.exports.cutting import Cut
from faceloom.exports.outcomes import _find_clips, _read_fragments
from faceloom.exports.targets import ASIDE, Target
from faceloom.runtime._tasks import map_tasks
from faceloom.storage import _whole_files as storage
from faceloom.storage._remote_files import delete_file, list_entries
from faceloom.storage.location import is_remote

Move = tuple[str, str | None]
"""The path of a file in the export, and its new path. None deletes it."""
_OF_CLIP = re.compile(r"([0-9a-f]{16})[._]")
_DIRTY_MARKER = f"{OUTCOMES}/.changing"
_TASK_FILES = 1024
_TASK_FOLDERS = 16


def clip_folders(root: Path, target: Target) -> list[str]:
    """The folders below the local ``root`` whose files are named after clips. The trainer's caches are among them."""
    tops = [*target.folders, *target.caches]
    parents, pattern = (tops, "**/") if target._digits else (target.caches, "*/")
    below = (str(each.relative_to(root)) for parent in parents for each in (root / parent).glob(pattern))
    return list(dict.fromkeys([*tops, *below]))


def list_files(root: Path, target: Target) -> Iterator[tuple[str, str]]:
    """The clip id and the path below ``root`` of each such file."""
    if is_remote(root):
        return _with_clips(
            _walk(root, [*target.folders, *(each for each in target.caches if not _inner(target, each))])
        )
    folders = clip_folders(root, target)
    return _with_clips(f"{folder}/{name}" for folder in folders for name in storage.file_names(root / folder))


def list_possible_files(root: Path, target: Target, clips: Collection[str]) -> Iterator[tuple[str, str]]:
    """The same for the files that these ``clips`` may have in a remote export. Only the trainer's caches are listed."""
    yield from ((clip, name) for clip in clips for name in target._list_clip_files(clip))
    beside = {target.file("video", clip).rpartition("/")[0] for clip in clips}
    caches = {f"{at}/{name}" if (name := _inner(target, each)) else each for each in target.caches for at in beside}
    yield from (found for found in _with_clips(_walk(root, sorted(caches))) if found[0] in clips)


def move_files(out: Path, moves: Sequence[Move]) -> None:
    """A remote file need not exist."""
    if is_remote(out):
        shares = [moves[at : at + _TASK_FILES] for at in range(0, len(moves), _TASK_FILES)]
        list(map_tasks(partial(_move_remote, out), shares, "task"))
        return
    for name, place in moves:
        if place is None:
            (out / name).unlink(missing_ok=True)
        else:
            storage.make_folder((out / place).parent)
            (out / name).replace(out / place)


def remove_files(out: Path, target: Target, clips: Set[str]) -> None:
    """Delete the files of these ``clips``, also if they are set aside or in the trainer's caches.

    All packed caches go too; the trainer fills them again.
    """
    if is_remote(out):
        names = [name for _, name in list_possible_files(out, target, clips)]
        names += [f"{ASIDE}/{name}" for clip, name in list_files(out / ASIDE, target) if clip in clips]
        names += _walk(out, target.packed_caches)
        move_files(out, [(name, None) for name in names])
        return
    for folder in target.packed_caches:
        for of_model in (out / folder).glob("*/"):
            shutil.rmtree(of_model)
    for root in (out, out / ASIDE):
        remove_unfinished(root, target)
        move_files(root, [(name, None) for clip, name in list_files(root, target) if clip in clips])


def remove_unfinished(root: Path, target: Target) -> None:
    """Delete what killed workers were writing."""
    for folder in () if is_remote(root) else clip_folders(root, target):
        # A path for each of millions of files would take minutes.
        if any(name[0] == "." for name in storage.file_names(root / folder)):
            storage.remove_temporaries(root / folder)


def remove_stale_attempt_files(out: Path, target: Target, cuts: Iterable[Cut]) -> None:
    """In a remote export, delete what an earlier try may have left of these clips, and their new rows will not tell of."""
    names = []
    for cut in cuts if is_remote(out) else ():
        if cut.failure or cut.unfit:
            names += target._list_clip_files(cut.clip.clip_id)
        elif "voice" in target.parts and "voice" not in cut._origins:
            names.append(target.file("voice", cut.clip.clip_id))
    remove_many([out / name for name in names])


@contextmanager
def mark_files_dirty(out: Path, target: Target) -> Iterator[None]:
    """In this block, files may disagree with their rows. After an error, the mark stays."""
    recover_dirty_files(out, target)
    if is_remote(out):
        storage.write_atomic(out / _DIRTY_MARKER, b"\n")
    yield
    if is_remote(out):
        delete_file(out / _DIRTY_MARKER)


def recover_dirty_files(out: Path, target: Target) -> None:
    """If a remote export has the mark, make all its files agree with their rows."""
    if is_remote(out) and read_bytes_if_exists(out / _DIRTY_MARKER):
        sync_files_with_rows(out, target)
        delete_file(out / _DIRTY_MARKER)


def sync_files_with_rows(
    out: Path, target: Target, is_stray: Callable[[str], bool] = lambda _: True, changed: Set[str] | None = None
) -> int:
    """Put each file where its row says. A file without a place goes if its clip ``is_stray``, waits or has ``changed``.

    This lists the whole export, unless that is remote and the ``changed`` clips are given. Returns the number of
    files that it has moved or deleted.
    """
    listed = ClipIds(
        chain(_find_clips(out, outcome=ClipExportState.EXPORTED), (each.still_id for each in list_stills(out)))
    )
    void = {*_find_clips(out, stage=ClipExportState.WAITING), *(changed or ())}
    shelved = {name: clip for clip, name in list_files(out / ASIDE, target)}
    aside, stays = _read_aside(out, target, set(shelved.values()))
    twice = set()

    def look() -> Iterator[tuple[str, str]]:
        for clip, name in list_files(out, target):
            if name in shelved:  # as after a kill while a clip was mended; the file in the right place is the row's
                twice.add(name)
            yield clip, name

    files = list_possible_files(out, target, changed) if is_remote(out) and changed is not None else look()
    moves: list[Move] = [
        (name, f"{ASIDE}/{name}" if clip in aside and name not in twice and stays(clip, name) else None)
        for clip, name in listed.exclude_files(files)
        if clip in aside or clip in void or is_stray(clip)
    ]
    for name, clip in shelved.items():
        if clip not in aside or not stays(clip, name):
            moves.append(
                (f"{ASIDE}/{name}", name if clip in listed and name not in twice and stays(clip, name) else None)
            )
    remove_unfinished(out, target)
    move_files(out, moves)
    for folder in () if is_remote(out) else sorted((out / ASIDE).glob("**/"), reverse=True):
        with suppress(OSError):  # it is not empty
            folder.rmdir()
    return len(moves)


def _read_aside(out: Path, target: Target, shelved: Set[str]) -> tuple[set[str], Callable[[str, str], bool]]:
    """The clips that are set aside, and a test of whether a file of these or of the ``shelved`` clips agrees with its row."""
    aside = set[str]()
    bereft = set[str]()
    waiting = set[str]()
    voiceless = set[str]()
    for _, rows in _read_fragments(out, None, ["clip_id", "stage", "message", "voice_sample"]):
        for row in rows.filter(pc.is_valid(rows["stage"])).to_pylist():
            if row["stage"] in SET_ASIDE_STATES:
                aside.add(row["clip_id"])
            if row["stage"] == ClipExportState.BEREFT:
                bereft.add(row["clip_id"])
            if row["message"] == LOST:
                waiting.add(row["clip_id"])
        if "voice" in target.parts:
            silent = rows["clip_id"].filter(rows["voice_sample"].is_null()).to_pylist()
            voiceless.update(clip for clip in silent if clip in aside or clip in shelved)

    def stays(clip: str, name: str) -> bool:
        if clip in bereft:
            return name in target._list_own_files(clip)
        if clip in voiceless and name == target.file("voice", clip):
            return False
        return clip not in waiting or name in target._list_clip_files(clip)  # the trainer's cache has the old reference

    return aside, stays


def remove_superseded_files(out: Path, target: Target, cuts: Iterable[Cut]) -> None:
    """Delete what was set aside of the clips that have new files, and new rows."""
    mended = (cut.clip.clip_id for cut in cuts if cut.clip._aside and not (cut.failure or cut.unfit))
    remove_many([out / ASIDE / name for clip in mended for name in target._list_clip_files(clip)])


def _inner(target: Target, cache: str) -> str | None:
    """The name of a cache that lies beside the videos, and so in each of their subfolders."""
    parent, _, name = cache.rpartition("/")
    return name if parent == target.folder else None


def _with_clips(names: Iterable[str]) -> Iterator[tuple[str, str]]:
    return ((found[1], name) for name in names if (found := _OF_CLIP.match(name.rpartition("/")[2])))


def _walk(root: Path, folders: Sequence[str]) -> Iterator[str]:
    """The paths of all files in and below these remote ``folders``."""
    while folders:
        shares = [folders[at : at + _TASK_FOLDERS] for at in range(0, len(folders), _TASK_FOLDERS)]
        below = []
        for entries in map_tasks(partial(_list_remote, root), shares, "task"):
            yield from (name for name, is_file in entries if is_file)
            below += [name for name, is_file in entries if not is_file]
        folders = below


def _list_remote(root: Path, folders: Sequence[str]) -> list[tuple[str, bool]]:
    listed = zip(
        folders, storage.map_parts(root, lambda at: list_entries(root / folders[at]), range(len(folders))), strict=True
    )
    return [(f"{folder}/{name}", entry["type"] == "file") for folder, found in listed for name, entry in found.items()]


def _move_remote(out: Path, moves: Sequence[Move]) -> None:
    moved = [(out / name, out / place) for name, place in moves if place is not None]
    remove_many([out / name for name, place in moves if place is None])
    storage.map_parts(out, lambda at: storage.move_file(*moved[at]), range(len(moved)))
