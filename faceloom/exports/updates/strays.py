"""Handle the files of an export that belong to clips which its dataset no longer has, or that its own tables do not list.

A *stray* is a file that does not agree with the rows in ``outcomes/``.
"""

from collections.abc import Collection, Mapping
from functools import cache
from pathlib import Path

from faceloom.exports.clip_files import list_files, list_possible_files, move_files, sync_files_with_rows
from faceloom.exports.clip_ids import ClipIds
from faceloom.exports.reference_origins import replace_origins
from faceloom.exports.stills import IMAGES, list_stills
from faceloom.exports.storage import find_files, read_bytes_if_exists
from faceloom.exports.targets.target import ASIDE, Target
from faceloom.exports.tars.tars import unpack_clips
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.stills import STILL_FILE, read_stills
from faceloom.shards.reading.gaps import TakedownGaps
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import remove_files, write_atomic

UNKNOWN = f"{ASIDE}/unknown"
"""The folder for clips that the dataset has lost through a repair or a restored backup. It is no longer known whom they
show.
"""


def move_unknown_clips(out: Path, target: Target, block_by_clip: Mapping[str, int]) -> None:
    """Move the files of clips to :data:`UNKNOWN`, including set-aside files. Clips in tar shards are extracted there.

    Args:
        block_by_clip: The dataset block of each clip to move, by id.
    """
    if target.packed:
        unpack_clips(out, target, block_by_clip, out / UNKNOWN)
    exported_files = list_possible_files(out, target, block_by_clip) if is_remote(out) else list_files(out, target)
    for folder, files in (("", exported_files), (f"{ASIDE}/", list_files(out / ASIDE, target))):
        move_files(out, [(folder + name, f"{UNKNOWN}/{name}") for clip_id, name in files if clip_id in block_by_clip])


def forget_origins(out: Path, target: Target, clip_ids: Collection[str]) -> None:
    """Remove the origins of the reference image and voice from the JSON files of the given clips. A damaged file is
    deleted.

    An origin names the sample and source from which a reference was taken, which may since have been taken down. Only
    the generic targets (``one_folder``) have such JSON files.
    """
    names = [target.file("caption", clip_id) for clip_id in clip_ids if target.one_folder]
    for file in (folder / name for name in names for folder in (out, out / ASIDE)):
        try:
            if details := read_bytes_if_exists(file):
                write_atomic(file, replace_origins(details, {}))
        except ValueError, AttributeError:  # The file is damaged, so it cannot be cleaned.
            remove_files([file])


def remove_strays(dataset: Path, base: DatasetRecord, out: Path, target: Target) -> tuple[int, list[str]]:
    """List the whole export, and make its files agree with its rows.

    Args:
        base: The dataset's record.

    Returns:
        The number of files that were moved or deleted, and the ids of the files that the dataset neither has nor
        remembers removing. Those may be the user's own, so they stay in the trainer's folders.
    """
    listed_still_ids = {still.still_id for still in list_stills(out)}
    unlisted_stills = [
        path
        for path in find_files(out / IMAGES, "*")
        if STILL_FILE.fullmatch(path.name) and path.stem not in listed_still_ids
    ]
    dataset_still_ids = set(read_stills(dataset)["still_id"].to_pylist()) if unlisted_stills else set()

    # The dataset's record lists its takedowns and repairs, by which the id of a removed sample can still be recognised.
    takedown_gaps = TakedownGaps(base.removals)
    unexplained_ids = set()

    @cache
    def read_stored_ids() -> ClipIds:
        return ClipIds(
            clip_id for rows in LedgerTable(dataset).iter_samples() for clip_id in rows["clip_id"].to_pylist()
        )

    def is_stray(clip_id: str) -> bool:
        if not (clip_id in dataset_still_ids or takedown_gaps.is_removed(clip_id) or clip_id in read_stored_ids()):
            unexplained_ids.add(clip_id)
        return clip_id not in unexplained_ids

    num_changed = sync_files_with_rows(out, target, is_stray)
    remove_files(unlisted_stills := [path for path in unlisted_stills if is_stray(path.stem)])
    return num_changed + len(unlisted_stills), sorted(unexplained_ids)
