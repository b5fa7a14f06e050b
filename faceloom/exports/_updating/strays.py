"""Deals with the files of an export that its dataset does not explain."""

from collections.abc import Collection, Mapping
from functools import cache
from pathlib import Path

from faceloom.exports._clip_ids import ClipIds
from faceloom.exports._packing.tars import unpack_clips
from faceloom.exports._references.origins import replace_origins
from faceloom.exports._stills import IMAGES, list_stills
from faceloom.exports._storage import find_files, read_bytes_if_exists
from faceloom.exports._updating.clip_files import list_files, list_possible_files, move_files, sync_files_with_rows
from faceloom.exports.targets import ASIDE, Target
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._decisions.stills import STILL_FILE, read_stills
from faceloom.shards._reading.gaps import TakedownGaps
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import remove_files, write_atomic
from faceloom.storage.location import is_remote

UNKNOWN = f"{ASIDE}/unknown"
"""For the clips that a repair or a restored backup has cost the dataset. Nobody knows whom they show."""


def move_unknown_clips(out: Path, target: Target, clips: Mapping[str, int]) -> None:
    """Move these ``clips``, each with its block, to :data:`UNKNOWN`."""
    if target._packed:
        unpack_clips(out, target, clips, out / UNKNOWN)
    exported = list_possible_files(out, target, clips) if is_remote(out) else list_files(out, target)
    for folder, files in (("", exported), (f"{ASIDE}/", list_files(out / ASIDE, target))):
        move_files(out, [(folder + name, f"{UNKNOWN}/{name}") for clip, name in files if clip in clips])


def forget_origins(out: Path, target: Target, clips: Collection[str]) -> None:
    """Remove the names of the sources that these ``clips`` have borrowed from, if their JSON files have any."""
    names = [target.file("caption", clip) for clip in clips if target.together]
    for file in (folder / name for name in names for folder in (out, out / ASIDE)):
        try:
            if details := read_bytes_if_exists(file):
                write_atomic(file, replace_origins(details, {}))
        except (ValueError, AttributeError):  # it is damaged
            remove_files([file])


def remove_strays(dataset: Path, base: DatasetRecord, out: Path, target: Target) -> tuple[int, list[str]]:
    """List all of ``out``, and make its files agree with its rows. Returns how many did not.

    Also returns the ids of the files that ``dataset`` neither has nor remembers removing. They may be the user's, and stay.
    """
    listed = {each.still_id for each in list_stills(out)}
    stills = [
        each for each in find_files(out / IMAGES, "*") if STILL_FILE.fullmatch(each.name) and each.stem not in listed
    ]
    known = set(read_stills(dataset)["still_id"].to_pylist()) if stills else set()
    removed = TakedownGaps(base.removals)
    unexplained = set()

    @cache
    def read_stored() -> ClipIds:
        return ClipIds(clip for rows in ClipTable(dataset).iter_samples() for clip in rows["clip_id"].to_pylist())

    def is_stray(clip: str) -> bool:
        if not (clip in known or removed.is_removed(clip) or clip in read_stored()):
            unexplained.add(clip)
        return clip not in unexplained

    count = sync_files_with_rows(out, target, is_stray)
    remove_files(stills := [each for each in stills if is_stray(each.stem)])
    return count + len(stills), sorted(unexplained)
