"""Walks a dataset's folder once, and returns its videos by key, its annotation files, and a count of everything else."""

import os
import re
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from faceloom.curation.manifest._audio_files import is_audio
from faceloom.curation.manifest._finding.archives import is_read_as_folder
from faceloom.curation.manifest._finding.names import UNLISTED_REASON, escape_non_utf8, is_video, normalise_nfc
from faceloom.curation.manifest._finding.names import is_companion as is_companion
from faceloom.curation.manifest._finding.walking import skip_none, walk_footage
from faceloom.curation.manifest._survey import get_listing_cache
from faceloom.curation.manifest.adapters.entries import Ignored, LeftOut
from faceloom.errors import UserError
from faceloom.inputs.delimited import is_text
from faceloom.storage._archives.names import split_member_path
from faceloom.storage._file_kinds import VIDEO_SUFFIXES as VIDEO_SUFFIXES
from faceloom.storage.location import is_remote, location

YOUTUBE_NAME = re.compile(r"(?:.*[-\[])?([\w-]{11})\]?", re.ASCII | re.DOTALL)
"""``ID``, or as yt-dlp and youtube-dl name a video unless told otherwise: ``TITLE [ID]``, ``TITLE-ID``."""
_NOT_AS_JOINED = re.compile(r"/\.{0,2}/|:[:/]")
"""What a path may tidy up or take for a protocol."""

COMPANION = "a companion of macOS beside the file itself (._NAME); it holds no pictures"


@dataclass(frozen=True)
class Tree:
    """The keys of a folder's videos and annotation files, each in order, and what was left out or ignored.

    A key is the path relative to the root, with ``/`` and in Unicode's composed form (NFC), so that a copy made on macOS
    keeps its keys. The member ``a.mp4`` of ``talks.zip`` has the key ``talks/a.mp4``.
    A folder may hold millions of files, so there is only one string for each.
    """

    root: Path
    videos: tuple[str, ...]
    annotations: tuple[str, ...]
    passed_over: tuple[LeftOut | Ignored, ...]
    renamed: Mapping[str, str]
    """The relative paths on disk of those keys that differ from them."""
    _audio: tuple[str, ...] = ()
    """The keys of audio files. They are also counted as ignored."""
    _notes: tuple[str, ...] = ()

    def path(self, key: str) -> Path:
        """Where the file lies."""
        return location(self._locate(key))

    def _locate(self, key: str) -> str:
        relative = self.renamed.get(key, key)
        is_plain = self._above.startswith(("/", "s3://")) and not _NOT_AS_JOINED.search(f"/{relative}/")
        return self._above + relative if is_plain or "!/" in relative else str(self.root / relative)

    @cached_property
    def _above(self) -> str:
        """Joining texts is far quicker than joining paths."""
        return f"{str(self.root).rstrip('/')}/"


def absolute(path: Path) -> Path:
    """``path`` from the root and without ``..``. Links are not resolved."""
    if inside := split_member_path(str(path)):
        return location(f"{absolute(location(inside[0]))}!/{inside[1]}")
    return path if is_remote(path) else Path(os.path.normpath(path.absolute()))


def folder_of(root: Path) -> Path:
    """``root`` as an absolute path. Raises :class:`UserError` if it is not a folder."""
    root = absolute(root)
    # To answer is_dir, s3fs would list the whole folder.
    is_prefix = str(root).startswith(("s3://", "s3a://")) and root.exists() and not root.is_file()
    if not (is_prefix or root.is_dir()):
        state = "is not a folder" if root.exists() else "does not exist"
        raise UserError(f"{root} {state}; give --root the folder that holds the videos")
    return root


def _open_folder(root: Path) -> Path:
    """As :func:`folder_of`, but an archive gives its top folder."""
    is_file = is_read_as_folder(root, get_listing_cache().listing) and root.is_file()
    return location(f"{absolute(root)}!") if is_file else folder_of(root)


def read_tree(
    root: Path,
    annotation: Callable[[str], bool] = lambda _name: False,
    skip: Callable[[str], bool] = skip_none,
) -> Tree:
    """Walk the folder or archive ``root``. Within ``ingest``, its options say which shapes of footage count as videos.

    ``annotation`` says by the name of a file that is not a video whether the file is wanted. ``skip`` says which folders not
    to enter. What macOS, Windows and NAS boxes put beside people's files is left out by name. Links are followed. A
    folder that several paths lead to is listed once, under its own path if that is below ``root``. Of files with equal keys,
    only the first is listed. A URL is read in a single listing. Raises :class:`UserError` if ``root`` is not a folder.
    """
    root = _open_folder(root)
    survey = get_listing_cache()
    contents = walk_footage(survey, str(root), survey.listing, skip)
    videos: list[tuple[str, str]] = []
    annotations: list[tuple[str, str]] = []
    audio: list[tuple[str, str]] = []
    ignored: Counter[str] = Counter()
    left_out = [*contents.left_out]
    for folder, place in contents.places.items():
        above = f"{folder}/"[len(contents.root) + 1 :]
        videos += (_pair(key, above + name) for name, key in place.list_videos())
        for name in place.names:
            if is_video(name):
                left_out += [LeftOut(escape_non_utf8(above + name), COMPANION)] if is_companion(name) else []
                continue
            if is_audio(name) and not is_companion(name):
                audio.append(_pair(place.prefix + name, above + name))
            if annotation(name) and not is_companion(name):
                annotations.append(_pair(place.prefix + name, above + name))
            else:
                ignored[os.path.splitext(name)[1].lower().rstrip(".")] += 1  # noqa: PTH122 - a Path is slow
    renamed: dict[str, str] = {}
    keys = _order_keys(videos, left_out, renamed), _order_keys(annotations, left_out, renamed)
    counts = (Ignored(suffix, count) for suffix, count in sorted(ignored.items()))
    return Tree(root, *keys, (*left_out, *counts), renamed, _order_keys(audio, [], renamed), tuple(contents.notes))


def _pair(key: str, path: str) -> tuple[str, str]:
    key = normalise_nfc(key)
    return key, key if key == path else path  # one string for both


def _order_keys(files: list[tuple[str, str]], left_out: list[LeftOut], renamed: dict[str, str]) -> tuple[str, ...]:
    """The usable keys of ``files``, which are keys with their paths. Fills in the other two arguments."""
    keys: list[str] = []
    for key, path in sorted(files, key=lambda file: (file[0], "!/" in file[1], file[1])):
        if not is_text(path):
            left_out.append(
                LeftOut(escape_non_utf8(path), "its path is not UTF-8; rename the part that is escaped here")
            )
        elif keys[-1:] != [key]:
            keys.append(key)
            if key != path:
                renamed[key] = path
        elif not key.isascii():  # or else a table is both packed and unpacked
            left_out.append(LeftOut(path, "another file has the same name in another Unicode form; rename one of them"))
    return tuple(keys)


def shown(path: Path, root: Path) -> str:
    """The path relative to ``root``, with escapes for bytes that are not UTF-8, so that it can be printed."""
    return escape_non_utf8(path.relative_to(root).as_posix())


def cannot_be_listed(folder: Path, root: Path, error: OSError) -> LeftOut:
    """The entry for a folder that the file system refuses to list."""
    return LeftOut(shown(folder, root), f"{UNLISTED_REASON} ({error.strerror})")
