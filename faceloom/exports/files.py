"""Find the files of one clip in an export, without reading the export's lists."""

from contextlib import suppress
from pathlib import Path

from faceloom.exports.record import read_record
from faceloom.exports.targets.target import ASIDE, ClipPart
from faceloom.exports.tars.tars import read_packed_file
from faceloom.storage.transfers import current, download
from faceloom.storage.urls import is_remote


def find_exported_video(export: Path, clip_id: str, block: int | None = None) -> Path | None:
    """Return the path of the video that was exported for a sample, even if the clip is set aside.

    Args:
        block: The dataset block that holds the sample. A clip in a shard cannot be found without it.

    Returns:
        A local path. For a remote export or a clip in a shard, this is a copy in the scratch folder. None if there is
        no such video, or if the folder is not an export.

    Raises:
        UserError: If the export's record is damaged.
    """
    return find_exported_file(export, "video", clip_id, block)


def find_exported_file(export: Path, part: ClipPart, clip_id: str, block: int | None = None) -> Path | None:
    """Return the path of one of a clip's files in an export, even if the clip is set aside.

    Args:
        part: The kind of file, such as ``"video"`` or ``"sound"``.
        block: The dataset block that holds the sample. A clip in a shard cannot be found without it.

    Returns:
        A local path. For a remote export or a clip in a shard, this is a copy in the scratch folder. None if there is
        no such file, or if the folder is not an export.

    Raises:
        UserError: If the export's record is damaged.
    """
    try:
        target = read_record(export).target
    except FileNotFoundError, NotADirectoryError:
        return None

    # `target.parts` are the kinds of file that this export has. An id with a folder in it could lead out of the export.
    if part not in target.parts or Path(clip_id).name != clip_id:
        return None

    # If no shard has the clip, it may still be a loose file, because clips are packed only after they have been extracted.
    if target.packed and block is not None and (data := read_packed_file(export, block, clip_id, part)):
        (local_copy := current().scratch.file(".mp4")).write_bytes(data)
        return local_copy

    name = target.file(part, clip_id)
    paths = export / name, export / ASIDE / name
    if not is_remote(export):
        return next((path for path in paths if path.is_file()), None)
    for path in paths:
        with suppress(FileNotFoundError):
            download(path, local_copy := current().scratch.file(path.suffix))
            return local_copy
    return None
