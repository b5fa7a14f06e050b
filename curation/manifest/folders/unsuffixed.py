"""Recognise videos by their first bytes when their names have no suffix, or only a generic one such as ``.bin``."""

import os
import re
from collections import defaultdict
from collections.abc import Sequence

from faceloom.curation.manifest.folders.contents import FolderContents
from faceloom.curation.manifest.folders.names import is_hidden
from faceloom.curation.manifest.survey import ListingCache
from faceloom.storage.archives.names import is_archive
from faceloom.storage.file_kinds import HEAD_BYTES, VIDEO_HEADER_PATTERN
from faceloom.storage.location import location
from faceloom.storage.urls import is_url
from faceloom.storage.whole_files import read_range

_HASH_NAME_PATTERN = re.compile(r"[0-9a-fA-F-]+")
"""Matches names that look like a hash or a UUID."""
_AMBIGUOUS_SUFFIXES = (".bin", ".blob", ".dat", ".data", ".video", ".unknown_video")
_SAMPLE_SIZE = 64
"""About this many files are read from a large group of similar names."""
_MAX_UNSAMPLED_FILES = 1000
"""A group of similar names is read in full if it has at most this many files."""
_MIN_FILES_FOR_CLUSTER = 16_384
"""From this many unread files on, a running cluster reads them."""


def has_ambiguous_suffix(name: str) -> bool:
    """Return whether a file's name leaves its type open, as ``talk`` and ``talk.bin`` do.

    Files with other suffixes are judged by name alone, because by their first bytes, an editor's proxy, a backup and a
    partial download would all look like footage.
    """
    return "." not in name or (name.lower().endswith(_AMBIGUOUS_SUFFIXES) and not is_hidden(name))


def has_video_content(path: str) -> bool:
    """Return whether a file starts with a video header. Raise ``OSError`` if it cannot be read."""
    return VIDEO_HEADER_PATTERN.match(read_head(path)) is not None


def read_head(path: str, count: int = HEAD_BYTES) -> bytes:
    """Return the first ``count`` bytes of a file, or b"" for a local path that is not a regular file.

    Raises:
        OSError: If the file cannot be read.
    """
    can_be_read = is_url(path) or os.path.isfile(path)  # noqa: PTH113 - a pipe would wait forever
    return read_range(location(path), 0, count) if can_be_read else b""


def find_unsuffixed_videos(listing_cache: ListingCache, contents: FolderContents) -> dict[str, list[str]]:
    """Return, by folder, the names of the files that start like a video although their names do not say so.

    Files without a suffix, or with a generic one, are checked. Of very many files with similar names, only a sample is
    read. If all or none of the sample are videos, that is assumed for the rest.
    """
    # Names count as similar if they have the same length, and either all or none of them look like a hash.
    files_by_name_shape: defaultdict[tuple[int, bool], list[tuple[str, str]]] = defaultdict(list)
    for folder, folder_files in contents.files_by_folder.items():
        ambiguous_names = filter(has_ambiguous_suffix, folder_files.names)
        names = {name for name in ambiguous_names if not folder_files.is_hidden and not is_archive(name)}
        for name in sorted(names):
            if not _is_first_part(listing_cache, folder, name, names):
                files_by_name_shape[len(name), _HASH_NAME_PATTERN.fullmatch(name) is not None].append((folder, name))

    videos_by_folder = defaultdict(list)

    # A sample with both videos and other files says nothing about the rest, so the whole group is then read.
    for files in files_by_name_shape.values():
        sample = files[:: len(files) // _SAMPLE_SIZE] if len(files) > _MAX_UNSAMPLED_FILES else files
        videos = _choose_videos(listing_cache, sample)
        if videos and sample is not files:
            videos = files if videos == sample else _choose_videos(listing_cache, files)
        for folder, name in videos:
            videos_by_folder[folder].append(name)
    return videos_by_folder


def _is_first_part(listing_cache: ListingCache, folder: str, name: str, names: set[str]) -> bool:
    """Return whether a file looks like the first part of a video that the ``split`` command has divided.

    That command names its parts xaa, xab and so on, and only the first one starts like a video.
    """
    return (
        name.endswith("aa")
        and (next_name := f"{name[:-1]}b") in names
        and not _choose_videos(listing_cache, [(folder, next_name)])
    )


def _choose_videos(listing_cache: ListingCache, files: Sequence[tuple[str, str]]) -> list[tuple[str, str]]:
    """Return the ``(folder, name)`` pairs whose files start with a video header. Unreadable files are omitted."""
    # A stamp is ``(size, version)``, so this skips empty files. The answers for unchanged files come from an earlier
    # build's cache, and the last argument says when reading the others is worth a cluster.
    files_by_path = {path: file for file in files if listing_cache.stamp(path := "/".join(file))[0] != 0}
    versions = {path: listing_cache.version(path) for path in files_by_path}
    answers = listing_cache.answers.read_cached(
        has_video_content, versions, "file", lambda unread_paths: len(unread_paths) >= _MIN_FILES_FOR_CLUSTER
    )
    return [files_by_path[path] for path, answer in answers if answer is True]
