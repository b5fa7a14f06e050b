"""Read the names that users have for a video: paths, URLs, YouTube ids and links, and the file names of downloads.

These rules are shared by everything that looks a video up. ``lists/videos.py`` applies them to the files below a folder,
and ``joins/`` to the videos of a dataset.
"""

import os
import posixpath
import re
from collections.abc import Iterable
from typing import NamedTuple
from urllib.parse import unquote

from faceloom.curation.manifest.audio_files import UNMERGED_SUFFIX_PATTERN
from faceloom.storage.file_kinds import VIDEO_SUFFIXES
from faceloom.tables.caption_tables import normalise_source_path

YOUTUBE_ID_LENGTH = 11
_YOUTUBE_PATTERN = re.compile(
    r"([\w-]{11})|(?:https?://)?(?:\w+\.)?"
    r"(?:youtu\.be/|youtube(?:-nocookie)?\.com/(?:watch/?\?(?:.*&)?v=|shorts/|embed/|live/|v/))([\w-]{11})(?:[?&#/].*)?",
    re.ASCII,
)
"""Matches a bare YouTube id (group 1), or a link that contains one (group 2)."""
YOUTUBE_NAME = re.compile(r"(?:.*[-\[])?([\w-]{11})\]?", re.ASCII | re.DOTALL)
"""Matches a stem that ends with a YouTube id, which is group 1.

The stem is ``ID``, or the default name from yt-dlp or youtube-dl: ``TITLE [ID]`` or ``TITLE-ID``.
"""
_EXCERPT_NAME_PATTERN = re.compile(
    r"([\w-]{11})(?:_(?:\d+|NA)_(\d+\.\d{3})_(\d+\.\d{3})|(?:_\d+)+)", re.ASCII | re.IGNORECASE
)
"""Matches the stem of a segment from a download script, such as CelebV-HQ's ``ID_NUMBER`` or TalkVid's
``ID_NUMBER_START_END``. The groups are the id, and TalkVid's start and end.
"""
_INVISIBLE = "\xad\u200b\u200c\u200d\u200e\u200f\u202a\u202b\u202c\u202d\u202e\u2060\u2066\u2067\u2068\u2069\ufeff"
"""Characters that copying from a web page or joining files leaves in a name, and that no editor shows."""
_VISIBLE_FORMS = str.maketrans("\xa0", " ", _INVISIBLE)
_SPAN_TOLERANCE_S = 0.002


class YoutubeFile(NamedTuple):
    """What the name of a file says about the YouTube video in it.

    Attributes:
        follows_dash: The name is ``TITLE-ID``, which any name with a last word of eleven characters resembles.
        is_unmerged: The file is one of the streams that yt-dlp merges, such as ``ID.f137.mp4``.
        is_excerpt: The file holds only a part of the video.
        span_s: The start and the end of that part, if the name has them.
    """

    youtube_id: str
    follows_dash: bool = False
    is_unmerged: bool = False
    is_excerpt: bool = False
    span_s: tuple[float, float] | None = None

    def has_span(self, start_s: float, end_s: float | None) -> bool:
        """Return whether the name says that the file holds exactly this time span of the video."""
        if self.span_s is None or end_s is None:
            return False
        return max(abs(self.span_s[0] - start_s), abs(self.span_s[1] - end_s)) < _SPAN_TOLERANCE_S


def strip_name(text: str) -> str:
    """Return a name without the spaces and invisible characters around it, such as a byte order mark."""
    return text.strip() if text.isascii() else text.strip().strip(f"{_INVISIBLE} \t\xa0")


def remove_invisible(text: str) -> str:
    """Return a text without invisible characters, and with ordinary spaces in place of non-breaking ones."""
    return text if text.isascii() else text.translate(_VISIBLE_FORMS)


def normalise_name(text: str) -> str:
    """Spell a user's name for a video as source keys do. A YouTube link becomes its id."""
    text = normalise_source_path(strip_name(text))
    return ("youtu" in text and parse_youtube_id(text)) or text


def expand_name(name: str, folder: str) -> str:
    """Return the path that a normalised name stands for, or the name itself if it has no other spelling.

    A URL loses its query and its escapes, ``~`` becomes the home folder, and ``..`` is relative to the given folder.
    """
    if "://" in name:
        return normalise_source_path(unquote(name.partition("?")[0].removeprefix("file://")))
    if name.startswith("~/"):
        return normalise_source_path(os.path.expanduser(name))  # noqa: PTH111 - a path object raises without a home
    return posixpath.normpath(f"{folder}/{name}") if name.startswith("../") else name


def strip_video_suffix(name: str) -> str:
    """Return a name without its extension if that is a video's."""
    stem, dot, extension = name.rpartition(".")
    return stem if dot + extension.lower() in VIDEO_SUFFIXES else name


def loosen_name(name: str) -> str:
    """Return a name case-folded, without invisible characters, and without its extension if that is a video's."""
    # This runs several times for each row of a table, so the usual case calls no other function.
    name = (name if name.isascii() else remove_invisible(name)).casefold()
    stem, dot, extension = name.rpartition(".")
    return stem if dot + extension in VIDEO_SUFFIXES else name


def parse_youtube_id(text: str) -> str | None:
    """Return the id if the text is a YouTube link or has the form of an id, and None otherwise."""
    id_match = _YOUTUBE_PATTERN.fullmatch(remove_invisible(text))
    return (id_match[1] or id_match[2]) if id_match else None


def parse_youtube_stem(stem: str) -> YoutubeFile | None:
    """Return what a file name without its extension says about a YouTube video, or None if it has nothing like an id."""
    if excerpt_match := _EXCERPT_NAME_PATTERN.fullmatch(stem):
        span_s = (float(excerpt_match[2]), float(excerpt_match[3])) if excerpt_match[2] else None
        return YoutubeFile(excerpt_match[1], is_excerpt=True, span_s=span_s)
    for name in (stem, UNMERGED_SUFFIX_PATTERN.sub("", stem)) if ".f" in stem else (stem,):
        if id_match := YOUTUBE_NAME.fullmatch(name):
            return YoutubeFile(id_match[1], len(name) > YOUTUBE_ID_LENGTH and name[-1] != "]", name != stem)
    return None


def parse_youtube_path(path: str) -> YoutubeFile | None:
    """Return what the file name at the end of a normalised path says about a YouTube video."""
    return parse_youtube_stem(strip_video_suffix(remove_invisible(path.rpartition("/")[2])))


def choose_whole_videos[T](files: Iterable[tuple[T, YoutubeFile]]) -> list[T]:
    """Return those of the files with one id that the id stands for: the merged videos, or else the unmerged streams."""
    whole_files = [(item, file) for item, file in files if not file.is_excerpt]
    return [item for item, file in whole_files if not file.is_unmerged] or [item for item, _ in whole_files]


def has_mixed_case(youtube_id: str) -> bool:
    """Return whether a text mixes letter cases, as nearly every real id does, unlike words such as ``Interview01``."""
    tail = youtube_id[1:]
    return tail != tail.lower() and youtube_id != youtube_id.upper()
