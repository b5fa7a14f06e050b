"""Recognises videos by their first bytes, where the name says nothing."""

import os
import re
from collections import defaultdict
from collections.abc import Sequence

from faceloom.curation.manifest._finding.contents import FolderContents
from faceloom.curation.manifest._finding.names import is_hidden
from faceloom.curation.manifest._listing import ListingConfig
from faceloom.curation.manifest._survey import ListingCache
from faceloom.storage._archives.names import is_archive
from faceloom.storage._file_kinds import HEAD_BYTES, VIDEO_HEADER_PATTERN
from faceloom.storage._whole_files import read_range
from faceloom.storage.location import _is_url, location

_HASH = re.compile(r"[0-9a-fA-F-]+")
_VAGUE = (".bin", ".blob", ".dat", ".data", ".video", ".unknown_video")
_SAMPLED = 64
_MOST_READ = 1000
_CLUSTER_FILES = 16_384


def has_ambiguous_suffix(name: str) -> bool:
    """Whether a file's name leaves its kind open, as ``talk`` and ``talk.bin`` do.

    Other suffixes are believed: a proxy, a backup and half a download all begin like a video.
    """
    return "." not in name or (name.lower().endswith(_VAGUE) and not is_hidden(name))


def has_video_content(path: str) -> bool:
    """Whether the file begins as a video does. Raises ``OSError``."""
    return VIDEO_HEADER_PATTERN.match(read_head(path)) is not None


def read_head(path: str, count: int = HEAD_BYTES) -> bytes:
    """The first bytes of a file; none of anything else. Raises ``OSError``."""
    can_be_read = _is_url(path) or os.path.isfile(path)  # noqa: PTH113 - a pipe would wait forever
    return read_range(location(path), 0, count) if can_be_read else b""


def find_unsuffixed_videos(
    survey: ListingCache, contents: FolderContents, listing: ListingConfig
) -> dict[str, list[str]]:
    """The names of such videos, by folder. Of very many files with similar names, a sample speaks for all if it agrees."""
    alike: defaultdict[tuple[int, bool], list[tuple[str, str]]] = defaultdict(list)
    for folder, place in contents.places.items():
        vague = (
            filter(has_ambiguous_suffix, place.names)
            if listing.as_shown
            else (each for each in place.names if "." not in each)
        )
        names = {name for name in vague if not place.is_hidden and not is_archive(name)}
        for name in sorted(names):
            if not _is_first_part(survey, folder, name, names):
                alike[len(name), _HASH.fullmatch(name) is not None].append((folder, name))
    found = defaultdict(list)
    for files in alike.values():
        sample = files[:: len(files) // _SAMPLED] if len(files) > _MOST_READ else files
        videos = _choose_videos(survey, sample)
        if videos and sample is not files:
            videos = files if videos == sample else _choose_videos(survey, files)
        for folder, name in videos:
            found[folder].append(name)
    return found


def _is_first_part(survey: ListingCache, folder: str, name: str, names: set[str]) -> bool:
    """``split`` names its parts xaa, xab and so on, and only the first begins as a video does."""
    return name.endswith("aa") and (then := f"{name[:-1]}b") in names and not _choose_videos(survey, [(folder, then)])


def _choose_videos(survey: ListingCache, files: Sequence[tuple[str, str]]) -> list[tuple[str, str]]:
    paths = {path: file for file in files if survey.stamp(path := "/".join(file))[0] != 0}
    versions = {path: survey.version(path) for path in paths}
    answers = survey.answers.read_cached(has_video_content, versions, "file", lambda new: len(new) >= _CLUSTER_FILES)
    return [paths[path] for path, answer in answers if answer is True]
