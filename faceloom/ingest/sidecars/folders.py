"""Find and read sidecar files: the captions, download details and subtitles that are named after a video.

Each folder is listed once, and no video is opened. A sidecar's *kind* is ``.txt``, ``.info.json``, or ``.srt`` for
subtitles in any format.

A *companion* is a ``._NAME`` file, in which macOS stores metadata.
"""

import re
import stat
from bisect import bisect_left
from collections.abc import Sequence
from pathlib import Path

from faceloom.curation.manifest.audio_files import UNMERGED_SUFFIX_PATTERN
from faceloom.curation.manifest.folders.archives import is_read_as_folder
from faceloom.curation.manifest.folders.names import escape_non_utf8, is_companion, normalise_nfc
from faceloom.curation.manifest.folders.walk import walk_footage
from faceloom.curation.manifest.listing_config import ListingConfig
from faceloom.curation.manifest.survey import get_listing_cache
from faceloom.ingest.sidecars.corpora import DetectedCorpus, find_corpora
from faceloom.ingest.tree import absolute
from faceloom.storage.file_kinds import is_video
from faceloom.storage.location import location
from faceloom.storage.transfers import current, read_bytes
from faceloom.storage.urls import is_remote
from faceloom.video.playlists.names import split_fps_suffix

CAPTION = ".txt"
"""The suffix of a caption file."""
INFO_JSON_SUFFIX = ".info.json"
SUBTITLE_SUFFIXES = (".srt", ".vtt", ".ass", ".ssa", ".sbv", ".ttml", ".lrc", ".srv3", ".json3")
_SIDECAR_SUFFIX_PATTERN = re.compile(
    rf"(?:\.txt|\.info\.json|(?:\.[a-z]{{2,3}}(?:-[\w-]+)?)?(?:{'|'.join(map(re.escape, SUBTITLE_SUFFIXES))}))$",
    re.IGNORECASE,
)
"""Matches the suffix of a sidecar. For subtitles, that includes an optional language code, as in ``.en-US.vtt``."""
_CHAPTER_NUMBER_PATTERN = re.compile(r" - [0-9]{3,} ")
"""Matches the chapter number that yt-dlp inserts: a chapter of ``TITLE [ID]`` is named ``TITLE - 001 CHAPTER [ID]``."""
_VIDEO_ID_PATTERN = re.compile(r" \[[^\[\]]+\]$")
"""Matches the ``[ID]`` at the end of a stem from yt-dlp."""
_VIDEO2DATASET_JSON_PATTERN = re.compile(r"[0-9]{5,}(?:_[0-9]+)?\.json")
"""Recognises video2dataset's metadata by name, because the ``.json`` files of other datasets are large annotations."""


class FootageFolders:
    """An index of the sidecar files in the folders of the footage. Paths are strings, as in a manifest.

    If the footage is a folder or an archive, all of it is indexed at once. If it is a single file, such as a list of
    videos, each folder is listed when a video in it is first looked up.

    Attributes:
        survey: The command's cache of folder listings.
        root: The path of the footage if it is a folder or an archive, otherwise None.
        others: The sorted names of the files that are not videos, by folder. It stays empty without a ``root``.
        unlisted: The folders that could not be listed on demand.
        corpora: The known public corpora below ``root``.
    """

    def __init__(self, footage: Path, listing: ListingConfig) -> None:
        self.survey = get_listing_cache()
        self.listing = listing
        self.root: str | None = None
        self.others: dict[str, list[str]] = {}
        self.unlisted: set[str] = set()
        self.corpora: list[DetectedCorpus] = []
        self._sidecars_by_stem: dict[str, dict[tuple[str, str], list[str]]] = {}
        """For each folder, the names of irregularly named sidecars by ``(stem, kind)``.

        A sidecar whose stem matches no video is also entered under ``/`` plus its case-folded stem.
        """
        self._names_by_folder: dict[str, Sequence[str]] = {}
        self._regular_sidecars: dict[str, list[str]] = {}
        """For each folder, the sorted names that are exactly a video's stem plus a kind.

        They are kept in lists because millions of entries in ``_sidecars_by_stem`` would take gigabytes.
        """
        if not (is_file := footage.is_file()) or is_read_as_folder(footage):
            contents = walk_footage(self.survey, f"{absolute(footage)}{'!' * is_file}", listing)
            self.root = contents.root
            self.corpora = find_corpora(contents.files_by_folder)
            for folder, place in contents.files_by_folder.items():
                self._index_folder(folder, place.names)

    def find_sidecars(self, video: str, kind: str) -> list[str]:
        """Return the paths of a video's sidecars of one kind, best match first.

        A sidecar may be named after the video's full name, its stem, or its stem without yt-dlp's format id. Failing
        that, letter case is ignored, and then a chapter gets the ``.info.json`` of the whole download.

        Args:
            kind: :data:`CAPTION`, :data:`INFO_JSON_SUFFIX`, or ``".srt"`` for subtitles in any format.
        """
        # The whole footage has been indexed, and it consists of videos alone.
        if self.root is not None and not self.others:
            return []
        folder, name, stem = split_video_path(video)
        if self.root is None and folder not in self._sidecars_by_stem:
            self._index_folder(folder, self._names(folder))
        sidecars_by_stem = self._sidecars_by_stem.get(folder, {})
        regular_names = self._regular_sidecars.get(folder, [])
        if not sidecars_by_stem and not regular_names:
            return []

        def find(stem: str) -> list[str]:
            # Combine the irregular names with the one regular name, which a binary search finds.
            files = sidecars_by_stem.get((stem, kind), [])
            index = bisect_left(regular_names, file := stem + kind)
            return sorted([file, *files], reverse=True) if regular_names[index : index + 1] == [file] else files

        exact_matches = [
            file
            for spelling in dict.fromkeys((name, stem, UNMERGED_SUFFIX_PATTERN.sub("", stem)))
            for file in find(spelling)
        ]

        # No file name contains a slash, so the keys that begin with one are free to hold the case-folded stems.
        files = exact_matches or sidecars_by_stem.get((f"/{stem.casefold()}", kind), [])
        if not files and kind == INFO_JSON_SUFFIX and (video_id := _VIDEO_ID_PATTERN.search(stem)):
            # Ids such as "video" are not unique, so the title must agree, too.
            titles = (stem[: chapter_match.start()] for chapter_match in _CHAPTER_NUMBER_PATTERN.finditer(stem))
            files = [file for title in titles for file in find(title + video_id[0])]
        return [f"{folder}/{file}" for file in files]

    def list_names(self, folder: str) -> Sequence[str]:
        """Return the file names in a folder, or nothing if it holds only videos or has not been indexed yet."""
        return self._names_by_folder.get(folder, ())

    def format_path(self, path: str) -> str:
        """Format a path for a message: relative to ``root``, or as the bare file name if there is no root."""
        short_path = path.rpartition("/")[2] if self.root is None else path.removeprefix(f"{self.root}/")
        return escape_non_utf8(short_path).replace("\n", "\\n")

    def _index_folder(self, folder: str, names: Sequence[str]) -> None:
        """Add the sidecars among a folder's file names to the index."""
        video_names = set(filter(is_video, names))
        other_names = sorted(
            (name for name in names if name not in video_names and not is_companion(name)), reverse=True
        )
        sidecars_by_stem: dict[tuple[str, str], list[str]] = {}
        regular_names = []
        video_stems = {normalise_nfc(name.rpartition(".")[0]) for name in (video_names if other_names else ())}
        for name in other_names:  # The names are in descending order, so .txt comes before .TXT.
            if suffix_match := _SIDECAR_SUFFIX_PATTERN.search(name):
                stem = normalise_nfc(name[: suffix_match.start()])
                kind = suffix_match[0].lower()
                kind = kind if kind in (CAPTION, INFO_JSON_SUFFIX) else SUBTITLE_SUFFIXES[0]
                if stem in video_stems and name == stem + kind:
                    regular_names.append(name)
                else:
                    sidecars_by_stem.setdefault((stem, kind), []).append(name)
                if stem not in video_stems:  # On Windows and macOS, a trainer would find the file in any letter case.
                    sidecars_by_stem.setdefault((f"/{stem.casefold()}", kind), []).append(name)

        # video2dataset's .json stands in for a missing .info.json.
        info_json_names = {name for name in regular_names if name.endswith(INFO_JSON_SUFFIX)}
        for name in filter(_VIDEO2DATASET_JSON_PATTERN.fullmatch, other_names):
            if (stem := name.removesuffix(".json")) + INFO_JSON_SUFFIX not in info_json_names:
                sidecars_by_stem.setdefault((stem, INFO_JSON_SUFFIX), [name])

        self._sidecars_by_stem[folder] = sidecars_by_stem
        self._regular_sidecars[folder] = regular_names[::-1]
        if other_names:
            self._names_by_folder[folder] = names
        if self.root is not None and other_names:
            self.others[folder] = other_names[::-1]

    def _names(self, folder: str) -> list[str]:
        """Return a folder's file names. If listing fails, return none, and add it to ``unlisted`` unless it is on the web."""
        if folder_listing := self.survey.list_folder(folder):
            return folder_listing.names
        # A web server need not list its files, so that is no fault to report.
        if not folder.startswith(("http://", "https://")):
            self.unlisted.add(folder)
        return []


def split_video_path(path: str) -> tuple[str, str, str]:
    """Return a video's folder, name and stem, the last two in Unicode NFC.

    A sequence of numbered frames is named after the folder that holds it, and counts as lying in that folder's parent.
    """
    folder, _, name = path.rpartition("/")
    if split_fps_suffix(name):
        folder, _, name = folder.rpartition("/")
        return folder, normalise_nfc(name), normalise_nfc(name)
    return folder, normalise_nfc(name), normalise_nfc(name.rpartition(".")[0] or name)


def read_small_file(path: str, max_bytes: int) -> bytes | None:
    """Return the content of a local or remote file, or None without reading it if it is larger than ``max_bytes``.

    Raises:
        OSError: If the file cannot be read, or is local and not a regular file.
    """
    file = location(path)
    if is_remote(file):
        size = current().run(f"reading {file}", file.stat).st_size
        data = None if size > max_bytes else read_bytes(file, 0, size) if size else b""
    elif not stat.S_ISREG((status := file.stat()).st_mode):  # Reading a pipe could block forever.
        raise OSError(0, "it is not a file")
    else:
        data = None if status.st_size > max_bytes else file.read_bytes()
    return data
