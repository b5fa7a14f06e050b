"""Find, move and delete those files of an export that are named after clips.

Each clip's row in ``outcomes/`` says where its files belong. The *caches* are the folders in which the trainer stores
latents.

The files of a local export are found by listing it. On remote storage that takes too long, so the rows are trusted
instead. While rows and files may disagree, a remote export has a *dirty marker*. A run that finds the marker lists the
export once, and makes the files agree with the rows.

The target's ``folders`` hold the clips' files, and its ``caches`` hold one file of latents per clip, whereas
``packed_caches`` have many clips in one file.
"""

import re
import shutil
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Sequence, Set
from contextlib import contextmanager, suppress
from functools import partial
from itertools import chain
from pathlib import Path

import pyarrow.compute as pc

from faceloom.exports.clip_ids import ClipIds
from faceloom.exports.clips.takes import Extraction
from faceloom.exports.mirror import OUTCOMES
from faceloom.exports.outcomes import find_clips, read_outcome_fragments
from faceloom.exports.s3 import remove_many
from faceloom.exports.states import LOST, SET_ASIDE_STATES, ClipExportState
from faceloom.exports.stills import list_stills
from faceloom.exports.storage import read_bytes_if_exists
from faceloom.exports.targets.target import ASIDE, Target
from faceloom.runtime.tasks import map_tasks
from faceloom.storage import whole_files as storage
from faceloom.storage.remote_files import delete_file, list_entries
from faceloom.storage.urls import is_remote

Move = tuple[str, str | None]
"""The path of a file within the export, and its new path. A new path of None deletes the file."""
_CLIP_FILE_PATTERN = re.compile(r"([0-9a-f]{16})[._]")
"""Matches the start of a file name that belongs to a clip. The first group is the clip's id."""
DIRTY_MARKER = f"{OUTCOMES}/.changing"
_FILES_PER_TASK = 1024
_FOLDERS_PER_TASK = 16


def clip_folders(root: Path, target: Target) -> list[str]:
    """Return the folders within the local ``root`` whose files are named after clips, including the trainer's caches."""
    top_folders = [*target.folders, *target.caches]

    # With `digits`, the files are spread over subfolders that are named after the first digits of their ids. Otherwise
    # only the caches may have subfolders.
    parents, pattern = (top_folders, "**/") if target.digits else (target.caches, "*/")
    subfolders = (str(folder.relative_to(root)) for parent in parents for folder in (root / parent).glob(pattern))
    return list(dict.fromkeys([*top_folders, *subfolders]))


def list_files(root: Path, target: Target) -> Iterator[tuple[str, str]]:
    """Yield the clip id and the path relative to ``root`` of each file that is named after a clip, including cached
    latents.
    """
    # A cache inside the video folder is reached by walking that folder, so it must not be named again.
    if is_remote(root):
        return _pair_with_clip_ids(
            _walk_remote(
                root, [*target.folders, *(cache for cache in target.caches if not _get_inner_cache_name(target, cache))]
            )
        )
    folders = clip_folders(root, target)
    return _pair_with_clip_ids(f"{folder}/{name}" for folder in folders for name in storage.file_names(root / folder))


def list_possible_files(root: Path, target: Target, clip_ids: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield the clip id and relative path of each file that the given clips may have in a remote export.

    Only the trainer's caches are listed. The other paths are derived from the ids, so these files need not exist.
    """
    yield from ((clip_id, name) for clip_id in clip_ids for name in target.list_clip_files(clip_id))
    yield from ((clip_id, name.format(clip_id)) for clip_id in clip_ids for name in target.cache_files)
    video_folders = {target.file("video", clip_id).rpartition("/")[0] for clip_id in clip_ids}
    caches = {
        f"{video_folder}/{name}" if (name := _get_inner_cache_name(target, cache)) else cache
        for cache in target.caches
        for video_folder in video_folders
    }
    yield from (entry for entry in _pair_with_clip_ids(_walk_remote(root, sorted(caches))) if entry[0] in clip_ids)


def move_files(out: Path, moves: Sequence[Move]) -> None:
    """Move or delete files within an export. On remote storage, a file that does not exist is skipped."""
    if is_remote(out):
        batches = [moves[start : start + _FILES_PER_TASK] for start in range(0, len(moves), _FILES_PER_TASK)]
        list(map_tasks(partial(_move_remote, out), batches, "task"))
        return
    for name, destination in moves:
        if destination is None:
            (out / name).unlink(missing_ok=True)
        else:
            storage.make_folder((out / destination).parent)
            (out / name).replace(out / destination)


def remove_files(out: Path, target: Target, clip_ids: Set[str]) -> None:
    """Delete the files of the given clips, including those that are set aside or in the trainer's caches.

    The packed caches, in which many clips share a file, are deleted entirely. The trainer fills them again.
    """
    if is_remote(out):
        names = [name for _, name in list_possible_files(out, target, clip_ids)]
        names += [f"{ASIDE}/{name}" for clip_id, name in list_files(out / ASIDE, target) if clip_id in clip_ids]
        names += _walk_remote(out, target.packed_caches)
        move_files(out, [(name, None) for name in names])
        return
    for folder in target.packed_caches:
        for model_cache in (out / folder).glob("*/"):
            shutil.rmtree(model_cache)
    for root in (out, out / ASIDE):
        remove_unfinished(root, target)
        move_files(root, [(name, None) for clip_id, name in list_files(root, target) if clip_id in clip_ids])


def remove_unfinished(root: Path, target: Target) -> None:
    """Delete the temporary files that killed workers have left in the clip folders. This does nothing on remote storage."""
    for folder in () if is_remote(root) else clip_folders(root, target):
        # Check the names first, because creating a path for each of millions of files would take minutes.
        if any(name[0] == "." for name in storage.file_names(root / folder)):
            storage.remove_temporaries(root / folder)


def remove_stale_attempt_files(out: Path, target: Target, extractions: Iterable[Extraction]) -> None:
    """Delete the files that an attempt may have left, and that the new rows will not account for.

    These are all files of a failed or unfit clip, and the reference voice of a clip that now has none.
    """
    names = []
    for extraction in extractions:
        if extraction.failure or extraction.exclusion_reason:
            names += target.list_clip_files(extraction.clip.clip_id)
        elif "voice" in target.parts and "voice" not in extraction.origins:
            names.append(target.file("voice", extraction.clip.clip_id))
    remove_many([out / name for name in names])


@contextmanager
def mark_files_dirty(out: Path, target: Target, known_ids: Container[str]) -> Iterator[None]:
    """Keep the dirty marker in a remote export during the ``with`` block, in which files may disagree with their rows.

    A marker from an earlier run is dealt with first. After an exception, the marker stays.
    """
    recover_dirty_files(out, target, known_ids)
    if is_remote(out):
        storage.write_atomic(out / DIRTY_MARKER, b"\n")
    yield
    if is_remote(out):
        delete_file(out / DIRTY_MARKER)


def recover_dirty_files(out: Path, target: Target, known_ids: Container[str]) -> None:
    """Make all files of a remote export agree with their rows if it has the dirty marker, and then remove the marker."""
    if is_remote(out) and read_bytes_if_exists(out / DIRTY_MARKER):
        sync_files_with_rows(out, target, known_ids)
        delete_file(out / DIRTY_MARKER)


def sync_files_with_rows(
    out: Path,
    target: Target,
    known_ids: Container[str],
    is_unwanted: Callable[[str], bool] = lambda _: True,
    changed: Set[str] | None = None,
) -> int:
    """Move each clip's files to where its row says that they belong, and delete those that have no place.

    This lists the whole export, unless it is remote and ``changed`` is passed.

    Args:
        known_ids: The ids that the dataset has or had. A file with another id and no row may be the user's, so it stays.
        is_unwanted: Takes the id of a clip that is neither exported nor set aside, and returns whether to delete its files
            from the trainer's folders. It is not asked about a clip that waits to be extracted or is in ``changed``, whose
            files are always deleted.
        changed: The ids of the clips whose rows have just changed.

    Returns:
        The number of files that were moved or deleted.
    """
    # Stills count too, because their cached latents are named like those of clips.
    exported_ids = ClipIds(
        chain(find_clips(out, outcome=ClipExportState.EXPORTED), (still.still_id for still in list_stills(out)))
    )
    obsolete_ids = {*find_clips(out, stage=ClipExportState.WAITING), *(changed or ())}
    set_aside_files = {name: clip_id for clip_id, name in list_files(out / ASIDE, target)}
    set_aside_ids, should_keep = _read_set_aside_state(out, target, set(set_aside_files.values()))
    duplicate_names = set()

    def iter_all_files() -> Iterator[tuple[str, str]]:
        for clip_id, name in list_files(out, target):
            # A file can be in both places if a run was killed while it restored a clip. The one that is where the row
            # says is the valid one.
            if name in set_aside_files:
                duplicate_names.add(name)
            yield clip_id, name

    # In the trainer's folders, set aside or delete the files of the clips that are not exported.
    files = list_possible_files(out, target, changed) if is_remote(out) and changed is not None else iter_all_files()
    moves: list[Move] = [
        (
            name,
            f"{ASIDE}/{name}"
            if clip_id in set_aside_ids and name not in duplicate_names and should_keep(clip_id, name)
            else None,
        )
        for clip_id, name in exported_ids.exclude_files(files)
        if clip_id in set_aside_ids or clip_id in obsolete_ids or (is_unwanted(clip_id) and clip_id in known_ids)
    ]

    # Among the set-aside files, bring back those of exported clips, and delete those that are no longer needed.
    for name, clip_id in set_aside_files.items():
        is_ours = clip_id in set_aside_ids or clip_id in exported_ids or clip_id in obsolete_ids or clip_id in known_ids
        if is_ours and (clip_id not in set_aside_ids or not should_keep(clip_id, name)):
            moves.append(
                (
                    f"{ASIDE}/{name}",
                    name
                    if clip_id in exported_ids and name not in duplicate_names and should_keep(clip_id, name)
                    else None,
                )
            )

    remove_unfinished(out, target)
    move_files(out, moves)
    for folder in () if is_remote(out) else sorted((out / ASIDE).glob("**/"), reverse=True):
        with suppress(OSError):  # The folder is not empty.
            folder.rmdir()
    return len(moves)


def _read_set_aside_state(
    out: Path, target: Target, ids_with_aside_files: Set[str]
) -> tuple[set[str], Callable[[str, str], bool]]:
    """Read from the rows which clips are set aside, and which of their files are still valid.

    Args:
        ids_with_aside_files: The clips that have files in the set-aside folder, whatever their rows say.

    Returns:
        The ids of the clips that are set aside, and a function that takes a clip id and a path, and returns whether to
        keep that file. It is valid for those clips and for ``ids_with_aside_files``.
    """
    set_aside_ids = set[str]()
    bereft_ids = set[str]()
    awaiting_reference_ids = set[str]()
    voiceless_ids = set[str]()

    # A clip is bereft if its references may come from footage that the dataset has lost. The message `LOST` means that
    # the clip waits for new references. `voice_sample` is the sample that provides its reference voice, if it has one.
    for _, rows in read_outcome_fragments(out, None, ["clip_id", "stage", "message", "voice_sample"]):
        for row in rows.filter(pc.is_valid(rows["stage"])).to_pylist():
            if row["stage"] in SET_ASIDE_STATES:
                set_aside_ids.add(row["clip_id"])
            if row["stage"] == ClipExportState.BEREFT:
                bereft_ids.add(row["clip_id"])
            if row["message"] == LOST:
                awaiting_reference_ids.add(row["clip_id"])
        if "voice" in target.parts:
            ids_without_voice = rows["clip_id"].filter(rows["voice_sample"].is_null()).to_pylist()
            voiceless_ids.update(
                clip_id for clip_id in ids_without_voice if clip_id in set_aside_ids or clip_id in ids_with_aside_files
            )

    def should_keep(clip_id: str, name: str) -> bool:
        if clip_id in bereft_ids:  # It must not keep files that may come from other footage.
            return name in target.list_own_files(clip_id)
        if clip_id in voiceless_ids and name == target.file("voice", clip_id):
            return False
        # If the clip waits for a new reference, the trainer's cached files contain the old one.
        return clip_id not in awaiting_reference_ids or name in target.list_clip_files(clip_id)

    return set_aside_ids, should_keep


def remove_superseded_files(out: Path, target: Target, extractions: Iterable[Extraction]) -> None:
    """Delete the set-aside files of those clips that have been written again. Call this after their new rows are stored."""
    rewritten_ids = (
        extraction.clip.clip_id
        for extraction in extractions
        if extraction.clip.set_aside_row and not (extraction.failure or extraction.exclusion_reason)
    )
    remove_many([out / ASIDE / name for clip_id in rewritten_ids for name in target.list_clip_files(clip_id)])


def _get_inner_cache_name(target: Target, cache: str) -> str | None:
    """Return the name of a cache folder that lies next to the videos, and so in each of their subfolders. Otherwise
    return None.
    """
    parent, _, name = cache.rpartition("/")
    return name if parent == target.folder else None


def _pair_with_clip_ids(names: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Yield ``(clip id, path)`` for each path whose file is named after a clip."""
    return ((match[1], name) for name in names if (match := _CLIP_FILE_PATTERN.match(name.rpartition("/")[2])))


def _walk_remote(root: Path, folders: Sequence[str]) -> Iterator[str]:
    """Yield the paths, relative to ``root``, of all files in and below the given remote folders."""
    while folders:
        batches = [folders[start : start + _FOLDERS_PER_TASK] for start in range(0, len(folders), _FOLDERS_PER_TASK)]
        subfolders = []
        for entries in map_tasks(partial(_list_remote, root), batches, "task"):
            yield from (name for name, is_file in entries if is_file)
            subfolders += [name for name, is_file in entries if not is_file]
        folders = subfolders


def _list_remote(root: Path, folders: Sequence[str]) -> list[tuple[str, bool]]:
    """List remote folders concurrently, and return each entry's path relative to ``root`` and whether it is a file."""
    listings = zip(
        folders,
        storage.map_blocks(root, lambda index: list_entries(root / folders[index]), range(len(folders))),
        strict=True,
    )
    return [
        (f"{folder}/{name}", entry["type"] == "file") for folder, entries in listings for name, entry in entries.items()
    ]


def _move_remote(out: Path, moves: Sequence[Move]) -> None:
    """Carry out one batch of moves and deletions in a remote export."""
    path_pairs = [(out / name, out / destination) for name, destination in moves if destination is not None]
    remove_many([out / name for name, destination in moves if destination is None])
    storage.map_blocks(out, lambda index: storage.move_file(*path_pairs[index]), range(len(path_pairs)))
