"""Finds, moves and deletes the files that are named after clips.

A local export is listed. On remote storage that takes too long, so the rows of ``outcomes/`` say which files there are.
While they may be wrong, the export has a mark. A run that finds the mark lists the export once, and makes the files agree.
"""

import re
import shutil
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from faceloom.curation.exports._clip_ids import ClipIds
from faceloom.curation.exports._mirror import OUTCOMES
from faceloom.curation.exports._references.losing import LOST
from faceloom.curation.exports._storage import find_bytes
from faceloom.curation.exports.cutting import Cut
from faceloom.curation.exports.outcomes import SET_ASIDE, _find_clips
from faceloom.curation.exports.targets import ASIDE, Target
from faceloom.runtime._tasks import map_tasks
from faceloom.shards._format import storage
from faceloom.shards._format.remote_files import delete_file, list_entries
from faceloom.storage.location import is_remote

Move = tuple[str, str | None]
"""The path of a file in the export, and its new path. None deletes it."""
_OF_CLIP = re.compile(r"([0-9a-f]{16})[._]")
_MARK = f"{OUTCOMES}/.changing"
_TASK_FILES, _TASK_FOLDERS = 1024, 16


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


def name_files(root: Path, target: Target, clips: Collection[str]) -> Iterator[tuple[str, str]]:
    """The same for the files that these ``clips`` may have in a remote export. Only the trainer's caches are listed."""
    yield from ((clip, name) for clip in clips for name in target._files(clip))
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


def remove_files(
    out: Path, target: Target, goes: Callable[[str], bool], *, packed: bool, among: Iterable[str] | None = None
) -> None:
    """Delete the files of each clip whose id ``goes``, also those set aside and those in the trainer's caches.

    If ``packed``, all packed caches go too; the trainer fills them again. A caller that knows ``among`` which clips they
    are spares reading the rows.
    """
    if is_remote(out):
        recover(out, target)
        clips = set(filter(goes, _find_clips(out, outcome="exported", message=LOST) if among is None else among))
        names = [name for _, name in name_files(out, target, clips)]
        names += [f"{ASIDE}/{name}" for clip, name in list_files(out / ASIDE, target) if goes(clip)]
        names += _walk(out, target.packed_caches if packed else ())
        move_files(out, [(name, None) for name in names])
        return
    for folder in target.packed_caches if packed else ():
        for of_model in (out / folder).glob("*/"):
            shutil.rmtree(of_model)
    for root in (out, out / ASIDE):
        remove_unfinished(root, target)
        move_files(root, [(name, None) for clip, name in list_files(root, target) if goes(clip)])


def remove_unfinished(root: Path, target: Target) -> None:
    """Delete what killed workers were writing."""
    for folder in () if is_remote(root) else clip_folders(root, target):
        storage.remove_temporaries(root / folder)


def remove_strays(out: Path, target: Target, cuts: Iterable[Cut]) -> None:
    """In a remote export, delete what an earlier try may have left of these clips, and their new rows will not tell of."""
    names = []
    for cut in cuts if is_remote(out) else ():
        if cut.failure or cut.unfit:
            names += target._files(cut.clip.clip_id)
        elif "voice" in target.parts and "voice" not in cut._origins:
            names.append(target.file("voice", cut.clip.clip_id))
    storage.remove_files([out / name for name in names])


@contextmanager
def changing(out: Path, target: Target) -> Iterator[None]:
    """In this block, files may be ahead of their rows. After an error, the mark stays."""
    recover(out, target)
    if is_remote(out):
        storage.write_atomic(out / _MARK, b"\n")
    yield
    if is_remote(out):
        delete_file(out / _MARK)


def recover(out: Path, target: Target, *, always: bool = False) -> None:
    """If a remote export has the mark, or ``always``, put each file where its row says, and delete the others."""
    if not is_remote(out) or not (always or find_bytes(out / _MARK)):
        return
    listed = ClipIds(_find_clips(out, outcome="exported", message=LOST))
    aside = set(_find_clips(out, stage=SET_ASIDE))

    def find_place(clip: str, name: str) -> str | None:
        return f"{ASIDE}/{name}" if clip in aside else name if clip in listed else None

    for root, prefix in ((out, ""), (out / ASIDE, f"{ASIDE}/")):
        places = ((prefix + name, find_place(clip, name)) for clip, name in list_files(root, target))
        move_files(out, [(name, place) for name, place in places if name != place])
    delete_file(out / _MARK)


def _inner(target: Target, cache: str) -> str | None:
    """The name of a cache that lies beside the videos, and so in each of their subfolders."""
    parent, _, name = cache.rpartition("/")
    return name if parent == target.folder else None


def _with_clips(names: Iterable[str]) -> Iterator[tuple[str, str]]:
    return ((found[1], name) for name in names if (found := _OF_CLIP.match(name.rpartition("/")[2])))


def _walk(root: Path, folders: Sequence[str]) -> Iterator[str]:
    """The paths of all files in and below these remote ``folders``."""
    while folders:
        shares, below = [folders[at : at + _TASK_FOLDERS] for at in range(0, len(folders), _TASK_FOLDERS)], []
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
    def move(at: int) -> None:
        name, place = moves[at]
        if place is None:
            delete_file(out / name)
        else:
            storage.move_file(out / name, out / place)

    storage.map_parts(out, move, range(len(moves)))
