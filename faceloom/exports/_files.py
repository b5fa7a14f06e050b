"""Finds the files that an export has of one clip, without reading its lists."""

from contextlib import suppress
from pathlib import Path

from faceloom.exports._packing.tars import read_packed_video
from faceloom.exports.plan import read_record
from faceloom.exports.targets import ASIDE, Part
from faceloom.storage.location import is_remote
from faceloom.storage.transfers import current, download


def find_exported_video(export: Path, clip_id: str, block: int | None = None) -> Path | None:
    """The video that the trainer gets of this sample, even if it is set aside; None if ``export`` has none, or is none.

    Of a remote export, this is a copy in the scratch folder. So it is of a clip in a shard, which is found only by its
    ``block``. Raises :class:`UserError` if its record is damaged.
    """
    return find_exported_file(export, "video", clip_id, block)


def find_exported_file(export: Path, part: Part, clip_id: str, block: int | None = None) -> Path | None:
    """The same for any ``part``."""
    try:
        target = read_record(export).target
    except (FileNotFoundError, NotADirectoryError):
        return None
    if part not in target.parts or Path(clip_id).name != clip_id:
        return None
    if target._packed and block is not None and (data := read_packed_video(export, block, clip_id, part)):
        (copy := current().scratch.file(".mp4")).write_bytes(data)
        return copy
    name = target.file(part, clip_id)
    paths = export / name, export / ASIDE / name
    if not is_remote(export):
        return next((path for path in paths if path.is_file()), None)
    for path in paths:
        with suppress(FileNotFoundError):
            download(path, copy := current().scratch.file(path.suffix))
            return copy
    return None
