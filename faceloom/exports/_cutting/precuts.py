"""The videos that a build's face workers have cut for its export. They wait in the dataset until the export takes them.

They are only a cache. A file is named after all that it depends on, and a clip without an intact one is cut from its source.
Beside each video lies a note with its checksum, so the video itself can be renamed, or copied within S3.
"""

import io
import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from faceloom.exports._cutting.copying import ClipFileChecksums, _read_verified, _sha256, make_cache_key
from faceloom.exports._cutting.landmarks import MEASURED
from faceloom.exports._cutting.reframing import ExportCrops
from faceloom.exports._cutting.s3 import copy_unchanged, is_s3, remove_many, write_video
from faceloom.exports.targets import Part, Target
from faceloom.host._files import sync_folder
from faceloom.runtime._tasks import map_tasks
from faceloom.shards.dataset import _PRECUT_FOLDER, DatasetRecord
from faceloom.shards.schema import _TOKENS_FROM_KEY
from faceloom.storage._whole_files import (
    file_names,
    files_below,
    make_folder,
    read_bytes,
    remove_files,
    remove_folder,
    write_atomic,
)
from faceloom.storage.location import is_remote

_ADDED_LATER = {"flow", "face_frame", "reference_frame", "face_encoder", "statistics", _TOKENS_FROM_KEY}
"""What may differ between the ``meta`` of a draft and that of its sample."""
_DIGITS = 2
"""So many of a name are its subfolder, which a task can list and empty."""
_BLOCKS_PER_TASK = 32


@dataclass(frozen=True)
class Precut:
    """A ``video`` that has passed the export's checks. ``key`` is that of :class:`ClipFileChecksums`."""

    video: bytes
    key: str
    frames: int
    others: Mapping[Part, bytes] = field(default_factory=dict)
    """The files that are made of its landmarks."""

    def to_bytes(self) -> bytes:
        """A line of JSON, the other files, and the video."""
        line = json.dumps([self.key, self.frames, *([part, len(data)] for part, data in self.others.items())])
        return b"".join([line.encode(), b"\n", *self.others.values(), self.video])


def store_precut(path: Path, precut: bytes) -> None:
    """Write what :meth:`Precut.to_bytes` gave. The note is a line with the sha256 of the rest, and JSON."""

    def store(file: Path, data: bytes) -> tuple[str, str | None]:
        if is_s3(file):
            return _sha256(data), write_video(file, data)
        write_atomic(file, data)
        return _sha256(data), None

    stream = io.BytesIO(precut)
    key, frames, *sizes = json.loads(stream.readline())
    make_folder(path.parent)
    others = {part: store(path.with_suffix(f".{part}"), stream.read(size)) for part, size in sizes}
    note = json.dumps([key, frames, *store(path, stream.read()), *([others] if others else [])]).encode()
    write_atomic(_locate_note(path), _sha256(note).encode() + b"\n" + note)


@dataclass(frozen=True)
class StoredPrecut:
    """What the note says of the video at ``path``."""

    path: Path
    key: str
    frames: int
    sha256: str
    etag: str | None
    others: Mapping[Part, tuple[str, str | None]] = field(default_factory=dict)
    """The same two for each file beside it."""

    @classmethod
    def find(cls, path: Path) -> "StoredPrecut | None":
        """None if the note is missing or damaged. The single file of a released version is split first."""
        note = _read_sealed(_locate_note(path))
        released = path.parent.with_name(path.stem)
        if note is None and (precut := _read_sealed(released)):
            store_precut(path, precut)
            remove_files([released])
            note = _read_sealed(_locate_note(path))
        return None if note is None else cls(path, *json.loads(note))

    def place_all_files(self, locate: Callable[[Part], Path]) -> ClipFileChecksums | None:
        """Do :meth:`place_video` for each of the clip's files, or for none."""
        files: dict[Part, tuple[str, str | None]] = {**self.others, "video": (self.sha256, self.etag)}
        for done, (part, checks) in enumerate(files.items()):
            if not StoredPrecut(self.path.with_suffix(f".{part}"), self.key, self.frames, *checks).place_video(
                locate(part)
            ):
                remove_many([*map(locate, files)][:done])
                return None
        return ClipFileChecksums(self.key, {part: sha256 for part, (sha256, _) in files.items()}, copied=False)

    def place_video(self, target: Path) -> bool:
        """Make ``target`` this video, or return False if that is lost or damaged. Raises ``OSError``."""
        if self.etag and is_s3(self.path) and is_s3(target) and copy_unchanged(self.path, target, self.etag):
            return True
        if (video := _read_verified(self.path, self.sha256)) is None:
            return _read_verified(target, self.sha256) is not None  # a killed run may have renamed it
        make_folder(target.parent)
        if not (is_remote(self.path) or is_remote(target)):
            with suppress(OSError):  # such as on another disk
                self.path.replace(target)
                sync_folder(target.parent)
                return True
        write_atomic(target, video)
        return True


def remove_precuts(paths: Sequence[Path], others: Sequence[Part] = ()) -> None:
    """Delete these videos, their ``others`` and their notes. What remains is left to :func:`remove_leftover_precuts`."""
    with suppress(OSError):
        remove_many([path.with_suffix(f".{kind}") for kind in ("video", *others, "note") for path in paths])


def remove_leftover_precuts(root: Path) -> None:
    """Delete all that waits in the dataset ``root``: in a large one, with tasks."""
    top = root.absolute() / _PRECUT_FOLDER
    if (is_remote(top) or not top.is_symlink()) and (names := sorted(file_names(top))):
        tasks = min(len(names), max(1, DatasetRecord.load(root).manifest.blocks // _BLOCKS_PER_TASK))
        list(map_tasks(partial(_remove_entries, top), [names[at::tasks] for at in range(tasks)], None))
    if not is_remote(top):
        remove_folder(top)


def _remove_entries(top: Path, names: Sequence[str]) -> None:
    if not is_remote(top):
        for name in names:
            remove_folder(top / name)
        return
    remove_many([top / name for name in names if len(name) != _DIGITS])  # released versions had no subfolders
    for name in names:
        remove_many(files_below(top / name) if len(name) == _DIGITS else [])


def _read_sealed(path: Path) -> bytes | None:
    """What follows the file's first line, if that is its sha256."""
    with suppress(OSError):
        sha256, _, rest = read_bytes(path).partition(b"\n")
        if sha256 == _sha256(rest).encode():
            return rest
    return None


def _locate_note(path: Path) -> Path:
    return path.with_suffix(".note")


def can_precut(target: Target, shapes: ExportCrops | None) -> bool:
    """Whether curation knows the crops, and the trainer needs nothing else of a source than the clip."""
    is_known = shapes is not None and shapes.matches_curation
    return is_known and target.parts - MEASURED <= {"video", "caption"} and not target.together


def can_precut_videos(target: Target, shapes: ExportCrops | None) -> bool:
    """Whether a clip with landmarks can be precut but for its reference image, which a worker of the export then adds."""
    is_known = shapes is not None and shapes.matches_curation
    return is_known and bool(target.parts & MEASURED) and target.parts - MEASURED == {"video", "caption", "reference"}


def precut_path(root: Path, meta: Mapping[str, Any], checksum: str | None, options: object) -> Path:
    """The file for the draft or sample with ``meta``, whose source has this ``file_checksum``."""
    drafted = {name: value for name, value in meta.items() if name not in _ADDED_LATER}
    name = make_cache_key([drafted, checksum, options])
    return root / f"{_PRECUT_FOLDER}/{name[:_DIGITS]}/{name}.video"
