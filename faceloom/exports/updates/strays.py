"""Handle the files of an export that belong to clips which its dataset no longer has, or that its own tables do not list.

A *stray* is a file that does not agree with the rows in ``outcomes/``.
"""

from collections.abc import Collection, Mapping
from functools import cached_property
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


class KnownIds:
    """The ids of the samples and stills that a dataset has, or remembers removing. It reads the dataset only if asked.

    An export deletes a file without a row only if its id is among these. Any other file may be the user's.

    Attributes:
        missed: The ids that were looked up and not found.
    """

    def __init__(self, dataset: Path) -> None:
        self._dataset = dataset
        self.missed: set[str] = set()

    def __contains__(self, clip_id: object) -> bool:
        assert isinstance(clip_id, str)
        if not (self._gaps.is_removed(clip_id) or clip_id in self._sample_ids or clip_id in self._still_ids):
            self.missed.add(clip_id)
        return clip_id not in self.missed

    @cached_property
    def _gaps(self) -> TakedownGaps:
        """The takedowns and repairs in the dataset's record, by which the id of a removed sample is still recognised."""
        return TakedownGaps(DatasetRecord.load(self._dataset).removals)

    @cached_property
    def _sample_ids(self) -> ClipIds:
        blocks = LedgerTable(self._dataset).iter_samples()
        return ClipIds(clip_id for rows in blocks for clip_id in rows["clip_id"].to_pylist())

    @cached_property
    def _still_ids(self) -> set[str]:
        return set(read_stills(self._dataset)["still_id"].to_pylist())


def remove_strays(dataset: Path, out: Path, target: Target) -> tuple[int, list[str]]:
    """List the whole export, and make its files agree with its rows.

    Returns:
        The number of files that were moved or deleted, and the ids of the files that the dataset neither has nor
        remembers removing. Those may be the user's own, so they stay.
    """
    known_ids = KnownIds(dataset)
    num_changed = sync_files_with_rows(out, target, known_ids)
    listed_still_ids = {still.still_id for still in list_stills(out)}
    stray_stills = [
        path
        for path in find_files(out / IMAGES, "*")
        if STILL_FILE.fullmatch(path.name) and path.stem not in listed_still_ids and path.stem in known_ids
    ]
    remove_files(stray_stills)
    return num_changed + len(stray_stills), sorted(known_ids.missed)
