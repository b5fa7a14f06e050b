"""Find the missing and damaged files of an export for ``build --repair``, so that the next run creates them again.

The checksums of a packed export are in its list of shards. The checksums of another export's videos are recorded in its
dataset.
"""

import hashlib
from pathlib import Path

from faceloom.exports.clips.checksums import ExportChecksums
from faceloom.exports.record import read_record
from faceloom.exports.storage import back_up_edited_file, read_bytes_if_exists
from faceloom.exports.tars.check import find_faulty_files
from faceloom.exports.tars.contents import locate_sets
from faceloom.exports.updates.report import ExportChanges
from faceloom.exports.updates.sync import sync_with_dataset
from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.jobs.lease_file import lease_path
from faceloom.shards.format.clip_shards import SHARDS_NAME, find_clip_shards
from faceloom.storage.location import location
from faceloom.storage.whole_files import map_blocks, remove_files


def repair_export(dataset: Path, out: Path) -> ExportChanges:
    """Verify the files of an export, mark the clips with missing or damaged files for extraction, and return what has
    changed.

    This reads every video that has a recorded checksum. Loose files that differ are backed up and deleted, and faulty
    tar shards are removed from the list of shards. The dataset's drops and captions are applied too.

    Raises:
        UserError: If another command is writing to the export, or one of its tables is damaged.
        OSError: If a file cannot be read or written.
    """
    with Lease(lease_path(out), "export"):
        backups = []
        if not (target := read_record(out).target).packed:
            altered_files = _find_altered_files(dataset, out)
            # Back them up, because damage cannot be distinguished from the user's retouching.
            backups = [back_up_edited_file(out, file) for file in altered_files]
            remove_files(altered_files)
        else:
            for folder in locate_sets(out, holds_out=target.holds_out).values():
                _unlist_faulty_shards(folder)

        # The scope "review" applies takedowns, drops and captions. `check_files` checks that each exported clip has its
        # files, and so finds those that were just deleted.
        applied_changes = sync_with_dataset(dataset, out, "review", check_files=True)
    applied_changes.copies += backups
    return applied_changes


def _unlist_faulty_shards(folder: Path) -> None:
    """Remove the missing and damaged tars from the ``shards.json`` in a folder, so that packing checks their clips."""
    if shard_list := find_clip_shards(folder):
        # `volumes` holds the hashes by which packing finds what has changed, so it is cleared too.
        intact_shards = tuple(shard for shard in shard_list.shards if not find_faulty_files(folder, shard))
        if intact_shards != shard_list.shards:
            changes = {"shards": intact_shards, "volumes": {}, "complete": False}
            shard_list.model_copy(update=changes).write(folder / SHARDS_NAME)


def _find_altered_files(dataset: Path, out: Path) -> list[Path]:
    """Return the export's files that exist, but do not have the checksum that the dataset has recorded for them."""
    # Loading the export as if it were an earlier one of its own dataset gives a table of its files and their checksums.
    files = ExportChecksums.load(dataset, {dataset: out}).earlier

    def get_path_if_altered(index: int) -> Path | None:
        data = read_bytes_if_exists(file := location(files["path"][index].as_py()))
        return None if data is None or hashlib.sha256(data).hexdigest() == files["sha256"][index].as_py() else file

    return list(filter(None, map_blocks(out, get_path_if_altered, range(len(files)))))
