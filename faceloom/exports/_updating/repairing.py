"""``build --repair`` for an export: finds its missing and damaged files, so that the next run makes them again."""

import hashlib
from pathlib import Path

from faceloom.exports._cutting.checksums import ExportChecksums
from faceloom.exports._packing.check import find_faulty_files
from faceloom.exports._storage import back_up_edited_file, read_bytes_if_exists
from faceloom.exports._updating.report import ExportChanges
from faceloom.exports.plan import _sync_with_dataset, read_record
from faceloom.runtime.lease import Lease
from faceloom.runtime.lease_file import lease_path
from faceloom.shards._format.clip_shards import SHARDS_NAME, find_clip_shards
from faceloom.storage._whole_files import map_parts, remove_files
from faceloom.storage.location import location


def repair_export(dataset: Path, out: Path) -> ExportChanges:
    """Read all videos of the export ``out``. Raises :class:`UserError` and ``OSError``."""
    with Lease(lease_path(out), "export"):
        copies = []
        if not read_record(out).target._packed:
            altered = _find_altered(dataset, out)
            copies = [
                back_up_edited_file(out, file) for file in altered
            ]  # nothing tells damage from the user's retouching
            remove_files(altered)
        elif listed := find_clip_shards(out):  # packing checks each clip of a tar that is not listed
            intact = tuple(shard for shard in listed.shards if not find_faulty_files(out, shard))
            if intact != listed.shards:
                listed.model_copy(update={"shards": intact, "volumes": {}, "complete": False}).write(out / SHARDS_NAME)
        followed = _sync_with_dataset(dataset, out, "review", looks=True)
    followed.copies += copies
    return followed


def _find_altered(dataset: Path, out: Path) -> list[Path]:
    files = ExportChecksums.load(dataset, {dataset: out}).earlier

    def check(at: int) -> Path | None:
        data = read_bytes_if_exists(file := location(files["path"][at].as_py()))
        return None if data is None or hashlib.sha256(data).hexdigest() == files["sha256"][at].as_py() else file

    return list(filter(None, map_parts(out, check, range(len(files)))))
