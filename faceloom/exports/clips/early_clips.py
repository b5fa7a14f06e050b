"""Store and retrieve early clips, the clips that a build's face workers extracted while they had the frames in memory.

Early clips wait in the dataset until the export takes them. They are only a cache: each is named after a hash of everything
that it depends on, and a missing or damaged one is extracted again from its source.

Next to each video is a *note*, a small file with its checksum. So the video needs no header, and can simply be renamed,
or copied within S3.

``MEASURED`` are the parts that are made from face landmarks. ``target.one_folder`` marks the generic formats, whose
caption file also describes the clip. ``shapes.matches_curation`` says that the export wants exactly the crops that
curation has chosen and checked.
"""

import io
import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from faceloom.exports.clips.file_reuse import ClipFileChecksums, compute_sha256, make_cache_key, read_verified
from faceloom.exports.clips.landmarks import MEASURED
from faceloom.exports.reframing import ExportCrops
from faceloom.exports.s3 import copy_unchanged, is_s3, remove_many, write_video
from faceloom.exports.targets.target import ClipPart, Target
from faceloom.host.files import sync_folder
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.dataset import EARLY_CLIPS_FOLDER, DatasetRecord
from faceloom.shards.schema import TOKENS_FROM_KEY
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import (
    file_names,
    files_below,
    make_folder,
    read_bytes,
    remove_folder,
    write_atomic,
)

_KEYS_ADDED_AFTER_DRAFT = {"flow", "face_frame", "reference_frame", "face_encoder", "statistics", TOKENS_FROM_KEY}
"""The keys of ``meta`` that may differ between a draft and its finished sample. They must not affect an early clip's name."""
_SUBFOLDER_DIGITS = 2
"""The number of leading digits of an early clip's name that form its subfolder. One task can list and empty such a
subfolder.
"""
_BLOCKS_PER_TASK = 32
"""The clean-up uses one task for this many blocks in the dataset."""


@dataclass(frozen=True)
class EarlyClip:
    """An early clip in memory, which has passed the export's checks.

    Attributes:
        video: The encoded MP4.
        key: The cache key of the files, as in :class:`ClipFileChecksums`.
        frames: The number of frames.
    """

    video: bytes
    key: str
    frames: int
    landmark_files: Mapping[ClipPart, bytes] = field(default_factory=dict)
    """The files that are made from the clip's landmarks, keyed by their part."""

    def to_bytes(self) -> bytes:
        """Serialise the early clip as a JSON header line, followed by the landmark files and then the video.

        The header is ``[key, frames, [part, size], ...]``, with the size in bytes of each landmark file.
        """
        header = json.dumps([self.key, self.frames, *([part, len(data)] for part, data in self.landmark_files.items())])
        return b"".join([header.encode(), b"\n", *self.landmark_files.values(), self.video])


def store_early_clip(path: Path, early_clip: bytes) -> None:
    """Write an early clip's files, and then its note.

    The note is a JSON list of the fields of :class:`StoredEarlyClip` after ``path``, in their order. ``landmark_files`` is
    omitted if there are none. A line with the SHA-256 of that JSON comes before it.

    Args:
        path: The path of the video, from :func:`early_clip_path`.
        early_clip: The result of :meth:`EarlyClip.to_bytes`.
    """

    def write_file(file: Path, data: bytes) -> tuple[str, str | None]:
        """Write one file, and return its SHA-256 and its ETag, which is None outside S3."""
        if is_s3(file):
            return compute_sha256(data), write_video(file, data)
        write_atomic(file, data)
        return compute_sha256(data), None

    stream = io.BytesIO(early_clip)
    key, frames, *part_sizes = json.loads(stream.readline())
    make_folder(path.parent)
    other_checksums = {part: write_file(path.with_suffix(f".{part}"), stream.read(size)) for part, size in part_sizes}
    note = json.dumps(
        [key, frames, *write_file(path, stream.read()), *([other_checksums] if other_checksums else [])]
    ).encode()
    write_atomic(_locate_note(path), compute_sha256(note).encode() + b"\n" + note)


@dataclass(frozen=True)
class StoredEarlyClip:
    """A stored early clip, as its note describes it.

    Attributes:
        path: The path of the video.
        key: The cache key of the files, as in :class:`ClipFileChecksums`.
        etag: The video's ETag if it was written to S3, and otherwise None.
    """

    path: Path
    key: str
    frames: int
    sha256: str
    etag: str | None
    landmark_files: Mapping[ClipPart, tuple[str, str | None]] = field(default_factory=dict)
    """The SHA-256 and the ETag of each landmark file next to the video, keyed by its part."""

    @classmethod
    def find(cls, path: Path) -> "StoredEarlyClip | None":
        """Return the early clip at ``path``, or None if its note is missing or damaged."""
        note = _read_sealed(_locate_note(path))
        return None if note is None else cls(path, *json.loads(note))

    def place_all_files(self, locate: Callable[[ClipPart], Path]) -> ClipFileChecksums | None:
        """Move or copy all of the early clip's files into the export, and return their checksums.

        If one is lost or damaged, the files that were already placed are removed again, and None is returned.

        Args:
            locate: Returns the destination of a part.
        """
        files: dict[ClipPart, tuple[str, str | None]] = {**self.landmark_files, "video": (self.sha256, self.etag)}

        # `place_video` works for any file, so each one is placed as an early clip of its own.
        for num_placed, (part, sha256_and_etag) in enumerate(files.items()):
            if not StoredEarlyClip(
                self.path.with_suffix(f".{part}"), self.key, self.frames, *sha256_and_etag
            ).place_video(locate(part)):
                remove_many([*map(locate, files)][:num_placed])
                return None
        return ClipFileChecksums(self.key, {part: sha256 for part, (sha256, _) in files.items()}, copied=False)

    def place_video(self, destination: Path) -> bool:
        """Move or copy the file at ``self.path`` to the destination. Return False if it is lost or damaged.

        Raises:
            OSError: If the destination cannot be written.
        """
        # Try the cheapest way first: a copy within S3, then a local rename, and finally writing the bytes.
        if self.etag and is_s3(self.path) and is_s3(destination) and copy_unchanged(self.path, destination, self.etag):
            return True
        if (video := read_verified(self.path, self.sha256)) is None:
            return read_verified(destination, self.sha256) is not None  # A killed run may already have moved it.
        make_folder(destination.parent)
        if not (is_remote(self.path) or is_remote(destination)):
            with suppress(OSError):  # Renaming fails across disks, for example.
                self.path.replace(destination)
                sync_folder(destination.parent)
                return True
        write_atomic(destination, video)
        return True


def remove_early_clips(paths: Sequence[Path], other_parts: Sequence[ClipPart] = ()) -> None:
    """Delete these early clips' videos, landmark files and notes. After an ``OSError``, the rest is left to
    :func:`remove_leftover_early_clips`.
    """
    with suppress(OSError):
        remove_many(
            [path.with_suffix(f".{extension}") for extension in ("video", *other_parts, "note") for path in paths]
        )


def remove_leftover_early_clips(root: Path) -> None:
    """Delete all early clips that remain in the dataset at ``root``. For a large dataset, the work is spread over several
    tasks.
    """
    folder = root.absolute() / EARLY_CLIPS_FOLDER
    if (is_remote(folder) or not folder.is_symlink()) and (names := sorted(file_names(folder))):
        num_tasks = min(len(names), max(1, DatasetRecord.load(root).manifest.blocks // _BLOCKS_PER_TASK))
        list(map_tasks(partial(_remove_entries, folder), [names[index::num_tasks] for index in range(num_tasks)], None))
    if not is_remote(folder):
        remove_folder(folder)


def _remove_entries(folder: Path, names: Sequence[str]) -> None:
    """Delete these subfolders of the early clip folder, with everything in them."""
    for name in names:
        if is_remote(folder):
            remove_many(files_below(folder / name))
        else:
            remove_folder(folder / name)


def _read_sealed(path: Path) -> bytes | None:
    """Return what follows a file's first line, or None if the file cannot be read or that line is not the SHA-256 of
    the rest.
    """
    with suppress(OSError):
        sha256, _, content = read_bytes(path).partition(b"\n")
        if sha256 == compute_sha256(content).encode():
            return content
    return None


def _locate_note(path: Path) -> Path:
    """Return the path of the note that belongs to an early clip's video."""
    return path.with_suffix(".note")


def can_extract_early(target: Target, shapes: ExportCrops | None) -> bool:
    """Return whether an export's clips can be completely extracted early.

    That requires the crops that curation chose, and a trainer that needs only the video, a plain caption and files made
    from landmarks. A crop that follows the face is not among the curated ones.
    """
    has_curated_crops = shapes is not None and shapes.matches_curation and not target.face_crop
    return has_curated_crops and target.parts - MEASURED <= {"video", "caption"} and not target.one_folder


def can_extract_videos_early(target: Target, shapes: ExportCrops | None) -> bool:
    """Return whether clips with landmarks can be extracted early except for their reference image, which an export
    worker then adds.
    """
    has_curated_crops = shapes is not None and shapes.matches_curation
    return (
        has_curated_crops
        and bool(target.parts & MEASURED)
        and target.parts - MEASURED == {"video", "caption", "reference"}
    )


def early_clip_path(root: Path, meta: Mapping[str, Any], checksum: str | None, options: object) -> Path:
    """Return the path of an early clip's video. It is the same for a draft and for its finished sample.

    Args:
        root: The dataset's folder.
        meta: The metadata of the draft or sample.
        checksum: The ``file_checksum`` of its source.
        options: The export's options that affect the files.
    """
    draft_meta = {name: value for name, value in meta.items() if name not in _KEYS_ADDED_AFTER_DRAFT}
    name = make_cache_key([draft_meta, checksum, options])
    return root / f"{EARLY_CLIPS_FOLDER}/{name[:_SUBFOLDER_DIGITS]}/{name}.video"
