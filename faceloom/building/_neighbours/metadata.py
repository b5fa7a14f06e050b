"""Finds the tables among the footage that give its videos captions, such as ``metadata.csv``, and reads them."""

import posixpath
import re
from collections import Counter
from collections.abc import Callable, Iterable
from functools import cache, cached_property
from typing import NamedTuple

from faceloom._text.captions import SEVERAL_CAPTIONS_NOTE, find_captions, rank_headings
from faceloom.building._neighbours.folders import INFO_JSON_SUFFIX, FootageFolders, split_video_path
from faceloom.building._neighbours.unused import UnusedFiles
from faceloom.curation.manifest._finding.archives import unpack_path
from faceloom.curation.manifest._finding.names import is_video, normalise_nfc
from faceloom.curation.manifest._lists.elsewhere import _TABLE_FOLDER_PATTERN, MisplacedFileFinder
from faceloom.curation.manifest._lists.headings import has_only_time_words, parse_time_heading, parse_time_unit
from faceloom.curation.manifest._survey import FolderListing, _iter_path_and_parents
from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.inputs._caption_tables import CaptionTable, crosses_splits, normalise_source_path
from faceloom.inputs._json_rows import OutOfMemory
from faceloom.inputs._paired_lines import CAPTION_LIST_FILES, VIDEO_LIST_FILES, UnequalLines, find_paired_file
from faceloom.inputs.tables import NoHeader, _download_if_remote, plain
from faceloom.storage._archives.names import split_member_path
from faceloom.storage.location import _is_url, location

_SUFFIXES = (".csv", ".tsv", ".jsonl", ".ndjson", ".json", ".parquet", ".xlsx")
_USUAL = re.compile(r"(?:metadata|captions?|prompts?)\.\w+|.*\.txt", re.IGNORECASE)
_MOST_TABLES = 64
"""With one suffix and unusual names. More are annotations of single videos or shards, and would cost a request each."""
_MOST_DOCUMENTS = 1024
"""The same for JSON of any name."""
_MOST_MIB = 2048
_MOST_JSON_MIB = 256
_AS_LIST = "give the table in place of the folder"


class TableCaption(NamedTuple):
    """A video's caption."""

    table: str
    text: str


class MetadataCaptions:
    """The ``captions`` that tables other than ``own`` give, by the path of the video.

    ``off`` is a reason to name the tables without opening them.
    Raises :class:`UserError` if the lines of ``videos.txt`` and its captions do not pair up.
    """

    def __init__(
        self,
        folders: FootageFolders,
        unused: UnusedFiles,
        list_videos: Callable[[], Iterable[str]],
        own: str,
        off: str | None,
        *,
        by_form: bool,
    ) -> None:
        self._folders = folders
        self._unused = unused
        self._list_videos = list_videos
        self._by_form = by_form
        self._elsewhere = cache(lambda folder: MisplacedFileFinder(location(folder)))
        self.captions: dict[str, TableCaption] = {}
        self.is_partial = False
        """Whether a table cannot be read now."""
        for path in (path for path in self._list_tables() if path != own):
            if off:
                unused.mark_refused(path, off)
                continue
            local = path
            try:
                most = _MOST_JSON_MIB if path.lower().endswith(".json") else _MOST_MIB
                if not (size := folders.survey.stamp(path)[0]) or size > most << 20:
                    unused.mark_refused(path, f"it has more than {most} MiB; {_AS_LIST}" if size > 0 else "it is empty")
                    continue
                local = str(copy := _download_if_remote(location(path)))
                if partner := find_paired_file(copy):
                    unused.mark_used(f"{posixpath.dirname(path)}/{partner.name}")
                self._read(path, CaptionTable(copy, given=False, by_form=by_form))
            except (UserError, OSError) as error:
                named = error.videos if folders.root and isinstance(error, UnequalLines) else ()
                if any(self._find(path, name) for name in named):
                    raise UserError(str(error).replace(local, path)) from None
                may_be_other = isinstance(error, NoHeader) or path.lower().endswith(".json")
                if _is_usual(path) or not may_be_other or isinstance(error, OutOfMemory):
                    unused.mark_refused(path, str(error).replace(f"{local}, ", "").replace(local, "it"))
                    self.is_partial |= not isinstance(error, NoHeader)

    def _list_tables(self) -> list[str]:
        """Those with usual names first, and of these the nearest. Outside the footage, only such ones count."""
        root = self._folders.root
        survey = self._folders.survey
        inside = [path for path in self._unused.list_files() if self._is_table(path)]
        counts = Counter(path.rpartition(".")[2] for path in inside if not _is_usual(path))
        tables = {path for path in inside if _is_usual(path) or counts[path.rpartition(".")[2]] <= _MOST_TABLES}
        near = {root} if root else {posixpath.dirname(video) for video in self._list_videos()}
        above = {posixpath.dirname(member[0] if (member := split_member_path(each)) else each) for each in near}
        for folder in {each for each in above if not _is_url(each)} | near - {root}:
            paths = (f"{folder}/{name}" for name in (survey.list_folder(folder) or FolderListing()).names)
            tables.update(path for path in paths if _is_usual(path) and self._is_table(path))
        if len(documents := {path for path in tables if path.endswith(".json")}) > _MOST_DOCUMENTS:
            tables -= documents
        return sorted(tables, key=lambda path: (not _is_usual(path), -path.count("/"), path))

    def _is_table(self, path: str) -> bool:
        """By its name, which is not that of a video. A Parquet file with videos was opened as an archive."""
        folder, _, name = path.rpartition("/")
        if name.lower() in VIDEO_LIST_FILES:
            return any(
                each.lower() in CAPTION_LIST_FILES
                for each in (self._folders.survey.list_folder(folder) or FolderListing()).names
            )
        if (
            not name.lower().endswith(_SUFFIXES)
            or name.endswith(INFO_JSON_SUFFIX)
            or path in self._folders.survey.problems
        ):
            return False
        stem = split_video_path(path)[2]
        return _is_usual(path) or self._stems.isdisjoint(map(hash, (stem, stem.rpartition(".")[0])))

    def _read(self, path: str, table: CaptionTable) -> None:
        found: dict[str, str] = {}
        several = set[str]()
        fits = dict[str, int]()
        missing = 0
        for row in table.rows if table.captions else ():
            if texts := find_captions(row.cells, table.captions, by_form=self._by_form):
                video, fit = self._match(path, dict(table.list_names(row)))
                if not video or fit < fits.setdefault(video, fit):
                    missing += 1
                    continue
                if fit > fits[video]:  # the earlier row meant a namesake
                    found[video], fits[video], missing = texts[0], fit, missing + 1
                if {found.setdefault(video, texts[0])} != {*texts}:
                    several.add(video)
        has_times = any(_is_time(each) for each in table.headings if each not in table.files)
        others = f"{', '.join(map(repr, table.passed_over))}; to choose a column, call it caption"
        if not table.captions:
            self._unused.mark_refused(path, f"no captions are recognised in {others}")
        elif has_times and several:
            self._unused.mark_refused(path, f"its captions are for parts of videos; {_AS_LIST}")
        elif not found:
            self._unused.mark_refused(
                path, "no row with a caption names one of the videos; write paths from its folder"
            )
        else:
            lost = sum(self.captions.setdefault(v, TableCaption(path, text)).text != text for v, text in found.items())
            self._unused.mark_used(path)
            for applies, note in (
                (several, SEVERAL_CAPTIONS_NOTE),
                (has_times, f"its times are not read, so each caption is for a whole video; otherwise {_AS_LIST}"),
                (table.passed_over, f"the captions are from {table.captions[0]!r}, not from {others}"),
                (missing, f"not used: {pluralize(missing, 'row', grouped=True)} whose name fits no video, or several"),
                (lost, "its captions are not used where another table has one; keep one table"),
            ):
                if applies:
                    self._unused.add_note(path, note)

    def _match(self, table: str, cells: dict[str, str]) -> tuple[str | None, int]:
        """The video of a row with these names, and in how many parts at their end the two paths agree."""
        # Beside the name of a file that is gone, the row's number or a source would find another one.
        names = [*cells.values()]
        if {*map(plain, cells)} - {"id", "source", "name"}:
            names = [name for heading, name in cells.items() if not (plain(heading) == "id" and name.isdigit())]
        for name in [*filter(is_video, names)][:1] or names:
            if video := self._find(table, name):
                ends = [each.split("/")[::-1] for each in (normalise_source_path(name), _spell(video))]
                return video, len(posixpath.commonprefix(ends))
        return None, 0

    def _find(self, table: str, written: str) -> str | None:
        """The listed video that a row of ``table`` means."""
        name = normalise_source_path(written)
        folder = posixpath.dirname(table)
        root = self._folders.root
        last = posixpath.basename(name)
        if hash(last) not in self._stems and hash(last.rpartition(".")[0]) not in self._stems:
            return None
        parts = name.split("/")
        is_absolute = bool(re.match(r"[/~]|\w+:/", name))
        # A path of the publisher's machine, or one that begins above the table.
        tails = (at for at in range(1, len(parts)) if is_absolute or folder.endswith(f"/{parts[at - 1]}"))
        is_inside = root is not None and table.startswith(f"{root}/")
        # Each folder may have its own metadata.csv, also one whose videos were not downloaded.
        above = posixpath.basename(folder)
        is_own = (
            name == last
            and "/metadata." in table
            and not (_TABLE_FOLDER_PATTERN.fullmatch(above) or rank_headings([above]))
        )
        bases = [folder, root] if root and is_inside and not is_own and folder not in self._with_videos else [folder]
        for tail in (name, *("/".join(parts[at:]) for at in tails)):
            for path in (tail, *(f"{base}/{tail}" for base in bases)):
                if video := self._videos.get(_spell(path)):
                    return video
        if root is None or not is_inside:
            return None
        try:
            video = self._videos.get(_spell(self._elsewhere(bases[-1]).find(location(f"{bases[-1]}/{name}")) or ""))
        except ValueError:  # it fits several
            return None
        return None if video and crosses_splits(table.removeprefix(root), name, video.removeprefix(root)) else video

    @cached_property
    def _stems(self) -> set[int]:
        """Hashes of the videos' stems and keys."""
        stems = (split_video_path(video)[2] for video in self._list_videos())
        return {hash(each) for stem in stems for each in (stem, stem.rpartition(".")[0]) if each}

    @cached_property
    def _videos(self) -> dict[str, str | None]:
        """By their paths, and by those that they would have if they were unpacked; None if several would."""
        listed = {_spell(video): video for video in self._list_videos()}
        unpacked = dict[str, str | None]()
        for video in filter(split_member_path, listed.values()):
            path = _spell(unpack_path(video))
            unpacked[path] = None if path in unpacked else video
        return unpacked | listed

    @cached_property
    def _with_videos(self) -> set[str]:
        folders = {posixpath.dirname(video) for video in self._list_videos()}
        return {above for folder in folders for above in _iter_path_and_parents(folder)}


def _spell(path: str) -> str:
    return normalise_nfc(posixpath.normpath(path))


def _is_time(heading: str) -> bool:
    column = parse_time_heading(heading)
    return column.part != "duration" if column else has_only_time_words(heading) and not parse_time_unit(heading)


def _is_usual(path: str) -> bool:
    return bool(_USUAL.fullmatch(path.rpartition("/")[2]))
