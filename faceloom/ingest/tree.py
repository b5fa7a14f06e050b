"""Walk a dataset's folder once for an adapter, and sort its files into videos, annotation files and everything else.

Files are identified by their *key*, a normalised relative path that :class:`Tree` describes. An archive is read like a
folder: ``talks.zip!`` is its root, and ``talks.zip!/a.mp4`` is one of its *members*.
"""

import os
import re
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from faceloom.curation.manifest.audio_files import is_audio
from faceloom.curation.manifest.entries import Ignored, LeftOut
from faceloom.curation.manifest.folders.archives import is_read_as_folder
from faceloom.curation.manifest.folders.names import UNLISTED_REASON, escape_non_utf8, is_companion, normalise_nfc
from faceloom.curation.manifest.folders.walk import skip_none, walk_footage
from faceloom.curation.manifest.survey import get_listing_cache
from faceloom.errors import UserError
from faceloom.storage.archives.names import split_member_path
from faceloom.storage.file_kinds import is_video
from faceloom.storage.location import location
from faceloom.storage.urls import is_remote
from faceloom.tables.delimited import is_text

_NEEDS_PATH_JOIN_PATTERN = re.compile(r"/\.{0,2}/|:[:/]")
"""Finds what a path object may normalise or take for a protocol, so that joining strings would give a different result."""

COMPANION = "a macOS metadata file (._NAME), which contains no video"
"""The reason that is reported for the ``._NAME`` metadata files of macOS."""


@dataclass(frozen=True)
class Tree:
    """The files below a dataset's folder, identified by their keys.

    A key is the path relative to the root, with ``/`` and in Unicode's composed form (NFC), so that a copy made on
    macOS keeps its keys. The member ``a.mp4`` of ``talks.zip`` has the key ``talks/a.mp4``. A folder may hold millions
    of files, so each is normally stored as just one string.

    Attributes:
        root: The absolute path of the folder, or ``ARCHIVE!`` for an archive.
        videos: The sorted keys of the videos and other sources, such as playlists.
        annotations: The sorted keys of the annotation files.
        passed_over: The report entries for what was left out or ignored.
    """

    root: Path
    videos: tuple[str, ...]
    annotations: tuple[str, ...]
    passed_over: tuple[LeftOut | Ignored, ...]
    renamed: Mapping[str, str]
    """Maps a key to the file's real relative path, where the two differ."""
    audio: tuple[str, ...] = ()
    """The keys of the audio files. They are also counted as ignored."""
    notes: tuple[str, ...] = ()
    """Messages for the user from the walk, for example about archives that were not read."""

    def path(self, key: str) -> Path:
        """Return the real location of the file with this key."""
        return location(self.locate(key))

    def locate(self, key: str) -> str:
        """Return the real location of the file with this key, as a string."""
        relative_path = self.renamed.get(key, key)

        # Join strings where that gives the same result as joining paths, which is far slower. The path of an archive's
        # member is always joined as a string.
        is_plain = self._root_prefix.startswith(("/", "s3://")) and not _NEEDS_PATH_JOIN_PATTERN.search(
            f"/{relative_path}/"
        )
        return (
            self._root_prefix + relative_path if is_plain or "!/" in relative_path else str(self.root / relative_path)
        )

    @cached_property
    def _root_prefix(self) -> str:
        """The root as a string with a trailing slash. Joining strings is far faster than joining paths."""
        return f"{str(self.root).rstrip('/')}/"


def absolute(path: Path) -> Path:
    """Make a local path absolute and remove its ``..``, without resolving links.

    For a path into an archive, this applies to the archive's own path. A remote path is returned unchanged.
    """
    if archive_and_member := split_member_path(str(path)):
        return location(f"{absolute(location(archive_and_member[0]))}!/{archive_and_member[1]}")
    return path if is_remote(path) else Path(os.path.normpath(path.absolute()))


def folder_of(root: Path) -> Path:
    """Return ``root`` as an absolute path. Raise :class:`UserError` if it is not a folder."""
    root = absolute(root)
    # To answer is_dir, s3fs would list the whole folder.
    is_prefix = str(root).startswith(("s3://", "s3a://")) and root.exists() and not root.is_file()
    if not (is_prefix or root.is_dir()):
        state = "is not a folder" if root.exists() else "does not exist"
        raise UserError(f"{root} {state}; pass the folder that contains the videos to --root")
    return root


def _resolve_root(root: Path) -> Path:
    """Return the absolute path of a folder, or ``ARCHIVE!`` for an archive. Raise :class:`UserError` for anything else."""
    is_archive_file = is_read_as_folder(root) and root.is_file()
    return location(f"{absolute(root)}!") if is_archive_file else folder_of(root)


def read_tree(
    root: Path,
    annotation: Callable[[str], bool] = lambda _name: False,
    skip: Callable[[str], bool] = skip_none,
) -> Tree:
    """Walk a folder or an archive, and return its videos, its annotation files and a report on the rest.

    The settings of the current listing cache, which ``ingest`` sets from its options, say which kinds of footage count
    as videos. The files that macOS, Windows and NAS devices add are left out by name. Links are followed, and a folder
    that several paths lead to is listed once, under its own path if that is below ``root``. Of files with equal keys,
    only the first is listed. A remote folder is read in one recursive listing.

    Args:
        root: The folder or archive.
        annotation: Gets the name of a file that is not a video, and returns whether it is an annotation file.
        skip: Gets the name of a folder, and returns True if the folder should not be entered.

    Raises:
        UserError: If ``root`` is neither a folder nor an archive.
    """
    root = _resolve_root(root)
    listing_cache = get_listing_cache()
    contents = walk_footage(listing_cache, str(root), listing_cache.listing, skip)

    videos: list[tuple[str, str]] = []
    annotations: list[tuple[str, str]] = []
    audio_files: list[tuple[str, str]] = []
    ignored_counts: Counter[str] = Counter()
    left_out = [*contents.left_out]

    # ``files_by_folder`` maps the full path of each folder to its files. A file's key begins with its folder's
    # ``prefix``, which can differ from the real relative path, as in an archive. ``list_videos`` also yields the
    # sources without a video's suffix, such as playlists.
    for folder, folder_files in contents.files_by_folder.items():
        relative_folder = f"{folder}/"[len(contents.root) + 1 :]
        videos += (_pair_key_with_path(key, relative_folder + name) for name, key in folder_files.list_videos())
        for name in folder_files.names:
            # Videos were collected above, except for the ``._NAME`` companions of macOS, which are reported here.
            if is_video(name):
                left_out += [LeftOut(escape_non_utf8(relative_folder + name), COMPANION)] if is_companion(name) else []
                continue
            if is_audio(name) and not is_companion(name):
                audio_files.append(_pair_key_with_path(folder_files.prefix + name, relative_folder + name))
            if annotation(name) and not is_companion(name):
                annotations.append(_pair_key_with_path(folder_files.prefix + name, relative_folder + name))
            else:
                ignored_counts[os.path.splitext(name)[1].lower().rstrip(".")] += 1  # noqa: PTH122 - a Path is slow

    real_paths: dict[str, str] = {}
    video_keys = _order_keys(videos, left_out, real_paths)
    annotation_keys = _order_keys(annotations, left_out, real_paths)
    counts = (Ignored(suffix, count) for suffix, count in sorted(ignored_counts.items()))
    return Tree(
        root,
        video_keys,
        annotation_keys,
        (*left_out, *counts),
        real_paths,
        _order_keys(audio_files, [], real_paths),
        tuple(contents.notes),
    )


def _pair_key_with_path(key: str, path: str) -> tuple[str, str]:
    """Return the NFC-normalised key and the path. If they are equal, both are one string object, to save memory."""
    key = normalise_nfc(key)
    return key, key if key == path else path


def _order_keys(files: list[tuple[str, str]], left_out: list[LeftOut], real_paths: dict[str, str]) -> tuple[str, ...]:
    """Return the sorted, distinct keys of the usable files. For equal keys, a loose file wins over an archive member.

    Args:
        files: ``(key, relative path)`` pairs.
        left_out: Receives the files whose path is not UTF-8, or that repeat a non-ASCII key.
        real_paths: Receives the path of each returned key that differs from it.
    """
    keys: list[str] = []
    for key, path in sorted(files, key=lambda file: (file[0], "!/" in file[1], file[1])):
        if not is_text(path):
            left_out.append(
                LeftOut(escape_non_utf8(path), "its path is not UTF-8; rename the part that is escaped here")
            )
        elif keys[-1:] != [key]:
            keys.append(key)
            if key != path:
                real_paths[key] = path
        # A repeated ASCII key is not reported, because it is only a file that is both in an archive and unpacked.
        elif not key.isascii():
            left_out.append(
                LeftOut(
                    path, "another file has the same name in a different Unicode normalisation form; rename one of them"
                )
            )
    return tuple(keys)


def shown(path: Path, root: Path) -> str:
    """Return a path relative to ``root`` in printable form, with escapes for the bytes that are not valid UTF-8."""
    return escape_non_utf8(path.relative_to(root).as_posix())


def cannot_be_listed(folder: Path, root: Path, error: OSError) -> LeftOut:
    """Create the report entry for a folder that the file system refuses to list."""
    return LeftOut(shown(folder, root), f"{UNLISTED_REASON} ({error.strerror})")
