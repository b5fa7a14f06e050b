"""Find tables of captions among the footage, such as ``metadata.csv``, and match their rows to the videos.

A table has a *conventional name* if it is called ``metadata``, ``caption(s)`` or ``prompt(s)``, or is a ``.txt`` list
such as ``videos.txt``. Such tables take precedence, and are also looked for next to the footage. If such a table has
captions that cannot be used, that is an error for each video that would get a generated caption instead.

``folders.root`` is the path of the footage if that is a folder or an archive, and None if it is a single video or a
list of videos. ``folders.survey`` caches the listings of folders and archives. A :class:`CaptionTable` sorts its
headings into ``files`` (the columns that may name a video), ``captions`` (those to take captions from, best first) and
``passed_over`` (others that may hold captions).
"""

import posixpath
import re
from collections import Counter
from collections.abc import Callable, Container, Iterable
from functools import cache, cached_property
from pathlib import Path
from typing import NamedTuple

from faceloom.curation.manifest.folders.archives import unpack_path
from faceloom.curation.manifest.folders.names import normalise_nfc
from faceloom.curation.manifest.survey import FolderListing, iter_path_and_parents
from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.ingest.lists.headings import has_only_time_words, parse_time_heading, parse_time_unit
from faceloom.ingest.lists.misplaced_files import TABLE_FOLDER_PATTERN, MisplacedFileFinder
from faceloom.ingest.names import YoutubeFile, choose_whole_videos, has_mixed_case, parse_youtube_id, parse_youtube_path
from faceloom.ingest.sidecars.folders import INFO_JSON_SUFFIX, FootageFolders, split_video_path
from faceloom.ingest.sidecars.unused_files import UnusedFiles
from faceloom.storage.archives.names import split_member_path
from faceloom.storage.file_kinds import is_video
from faceloom.storage.location import location
from faceloom.storage.urls import is_url
from faceloom.tables.caption_tables import (
    CaptionTable,
    crosses_splits,
    has_caption_column,
    has_caption_heading,
    normalise_source_path,
)
from faceloom.tables.json_rows import KEY_HEADING, NotOneTable, OutOfMemory
from faceloom.tables.paired_lines import CAPTION_LIST_FILES, VIDEO_LIST_FILES, UnequalLines, find_paired_file
from faceloom.tables.tables import NoHeader, download_if_remote
from faceloom.text.captions import SEVERAL_CAPTIONS_NOTE, find_captions, rank_headings
from faceloom.text.cells import plain

_TABLE_SUFFIXES = (".csv", ".tsv", ".jsonl", ".ndjson", ".json", ".parquet", ".xlsx")
_CONVENTIONAL_NAME_PATTERN = re.compile(r"(?:metadata|captions?|prompts?)\.\w+|.*\.txt", re.IGNORECASE)
_MAX_UNCONVENTIONAL_TABLES = 64
"""If more files with one suffix have unconventional names, none of them is read.

They are then annotations of single videos or shards, and each would cost a request.
"""
_MAX_JSON_TABLES = 1024
"""If there are more ``.json`` tables, whatever their names, they are taken for per-video annotations and none is read."""
_MAX_TABLE_MIB = 2048
_MAX_JSON_MIB = 256
_VAGUE_NAME_HEADINGS = frozenset({"id", "source", "name"})
"""The normalised headings of columns that may name something other than a file."""
_TABLE_AS_FOOTAGE_ADVICE = "pass the table instead of the folder"


class TableCaption(NamedTuple):
    """A video's caption, and the path of the table that it came from."""

    table: str
    text: str


class _TableProblem(NamedTuple):
    """Why a table gives no captions, and whether it may have some that were meant for the listed videos."""

    reason: str
    loses_captions: bool
    videos: Container[str] | None = None
    """The videos that the table has captions for, or None if they are not known."""


class MetadataCaptions:
    """The captions from the tables among the footage. The constructor finds and reads the tables.

    Args:
        unused: Receives the tables that are used or refused, and the notes on them.
        list_videos: Returns the paths of the listed videos.
        footage_path: The path that the user passed as the footage. If it is a table, it is skipped.
        refusal: If set, no table is opened, and each is refused with this reason.

    Attributes:
        captions: The caption of each video that has one, by the video's path.
        unusable: The problem of each table with a conventional name whose captions cannot be used, by its path.
    """

    def __init__(
        self,
        folders: FootageFolders,
        unused: UnusedFiles,
        list_videos: Callable[[], Iterable[str]],
        footage_path: str,
        refusal: str | None,
    ) -> None:
        self._folders = folders
        self._unused = unused
        self._list_videos = list_videos
        self._get_file_finder = cache(lambda folder: MisplacedFileFinder(location(folder)))
        self.captions: dict[str, TableCaption] = {}
        self.unusable: dict[str, _TableProblem] = {}
        self.is_partial = False
        """Whether some table cannot be read at present, so that ``captions`` may be incomplete."""
        for path in (path for path in self._list_tables() if path != footage_path):
            if refusal:
                unused.mark_refused(path, refusal)
            elif problem := self._use_table(path):
                if problem.loses_captions and _has_conventional_name(path):
                    self.unusable[path] = problem
                unused.mark_refused(path, problem.reason)

    def refuse_lost_caption(self, video: str) -> None:
        """Raise :class:`UserError` if one of the ``unusable`` tables may have a caption for this video."""
        for path, problem in self.unusable.items():
            if problem.videos is None or video in problem.videos:
                raise UserError(
                    f"the captions in {path} cannot be used: {problem.reason}. To do without them, rename the "
                    "file, or begin a new build with --set beside.metadata=false"
                )

    def _use_table(self, path: str) -> _TableProblem | None:
        """Add the captions of one file to ``captions``, or return why it gives none, if that is worth reporting."""
        is_json = path.lower().endswith(".json")
        max_mib = _MAX_JSON_MIB if is_json else _MAX_TABLE_MIB
        local_copy = None
        try:
            # The stamp of a file is its size and version.
            if not (size := self._folders.survey.stamp(path)[0]):
                return _TableProblem("it is empty", loses_captions=False)
            if size > max_mib << 20:
                # To read the header of a JSON document or a remote file, all of it would have to be loaded.
                loses_captions = self._is_inside(path) or (
                    not (is_json or is_url(path)) and has_caption_column(Path(path), if_unreadable=False)
                )
                return _TableProblem(f"it is larger than {max_mib} MiB; {_TABLE_AS_FOOTAGE_ADVICE}", loses_captions)
            local_copy = download_if_remote(location(path))

            # A list such as `videos.txt` is read together with its list of captions, line by line. With `given=False`,
            # below, a column must really look like captions, because the user has not named this table.
            if paired_file := find_paired_file(local_copy):
                self._unused.mark_used(f"{posixpath.dirname(path)}/{paired_file.name}")
            return self._read_table(path, CaptionTable(local_copy, given=False))
        except (UserError, OSError) as error:
            # Do not report the error of a file that may never have been meant as a table of captions.
            may_not_be_table = isinstance(error, NoHeader) or is_json
            if may_not_be_table and not _has_conventional_name(path) and not isinstance(error, OutOfMemory):
                return None

            # A table without the required columns (NoHeader) has no captions that could be missing now.
            self.is_partial |= not isinstance(error, NoHeader)
            local_path = str(local_copy or path)
            reason = str(error).replace(f"{local_path}, ", "").replace(local_path, "it")
            return _TableProblem(reason, self._hides_captions(path, local_copy, error))

    def _hides_captions(self, path: str, local_copy: Path | None, error: Exception) -> bool:
        """Return whether a table that raised an error may have captions for the listed videos."""
        if isinstance(error, UnequalLines):
            return self._folders.root is not None and any(self._resolve_video(path, name) for name in error.videos)

        # A file outside the footage may be about anything, so its header must announce both videos and captions.
        if not self._is_inside(path):
            if local_copy is None or isinstance(error, NoHeader | NotOneTable):
                return False
            return has_caption_column(local_copy, if_unreadable=False)
        return local_copy is None or _is_named_for_captions(path) or has_caption_column(local_copy, if_unreadable=True)

    def _is_inside(self, path: str) -> bool:
        """Return whether a file is within the folder or the archive that was passed as the footage."""
        return self._folders.root is not None and path.startswith(f"{self._folders.root}/")

    def _list_tables(self) -> list[str]:
        """Return the paths of the tables to read: conventional names first, and within each group the deepest first.

        Outside the footage's folder, only conventional names count.
        """
        root = self._folders.root
        survey = self._folders.survey
        inner_tables = [path for path in self._unused.list_files() if self._is_table(path)]
        counts_by_suffix = Counter(path.rpartition(".")[2] for path in inner_tables if not _has_conventional_name(path))
        tables = {
            path
            for path in inner_tables
            if _has_conventional_name(path) or counts_by_suffix[path.rpartition(".")[2]] <= _MAX_UNCONVENTIONAL_TABLES
        }

        # Also look in the folders of a list's videos, and one level above the footage unless that is remote.
        footage_folders = {root} if root else {posixpath.dirname(video) for video in self._list_videos()}
        parent_folders = {
            posixpath.dirname(member[0] if (member := split_member_path(footage_folder)) else footage_folder)
            for footage_folder in footage_folders
        }
        for folder in {parent for parent in parent_folders if not is_url(parent)} | footage_folders - {root}:
            paths = (posixpath.join(folder, name) for name in (survey.list_folder(folder) or FolderListing()).names)
            tables.update(path for path in paths if _has_conventional_name(path) and self._is_table(path))
        if len(json_tables := {path for path in tables if path.endswith(".json")}) > _MAX_JSON_TABLES:
            tables -= json_tables
        return sorted(tables, key=lambda path: (not _has_conventional_name(path), -path.count("/"), path))

    def _is_table(self, path: str) -> bool:
        """Return whether a file may be a table of captions, judging by its name.

        A file that is named after a video is a sidecar, and a Parquet file that holds videos has been opened as an
        archive. Neither is a table. A list such as ``videos.txt`` counts only with a list of captions next to it.
        """
        folder, _, name = path.rpartition("/")
        if name.lower() in VIDEO_LIST_FILES:
            return any(
                sibling.lower() in CAPTION_LIST_FILES
                for sibling in (self._folders.survey.list_folder(folder) or FolderListing()).names
            )

        # `survey.problems` has an entry for every file that was opened as an archive, even without a problem.
        if (
            not name.lower().endswith(_TABLE_SUFFIXES)
            or name.endswith(INFO_JSON_SUFFIX)
            or path in self._folders.survey.problems
        ):
            return False
        stem = split_video_path(path)[2]
        return _has_conventional_name(path) or self._stem_hashes.isdisjoint(map(hash, (stem, stem.rpartition(".")[0])))

    def _read_table(self, path: str, table: CaptionTable) -> _TableProblem | None:
        """Add the captions of one table to ``captions`` and record its notes, or return why it cannot be used."""
        other_columns_advice = f"{', '.join(map(repr, table.passed_over))}; to select a column, rename it to caption"
        if not table.captions:
            # A column such as `text` may hold captions or transcripts, and only the user can say which.
            is_meant_as_captions = _is_named_for_captions(path) or has_caption_heading(table.headings)
            names_videos = (self._match_row(path, dict(table.list_names(row)))[0] for row in table.rows)
            return _TableProblem(
                f"no captions were recognised in {other_columns_advice}, or to transcript if it holds speech",
                loses_captions=is_meant_as_captions and any(names_videos),
            )

        # Match the rows to the videos. A row's score is the number of trailing path components that agree, and each
        # video gets the first caption among its best rows.
        caption_by_video: dict[str, str] = {}
        videos_with_several = set[str]()
        best_scores = dict[str, int]()
        num_unmatched = 0
        names_video_files = False
        for row in table.rows:
            if texts := find_captions(row.cells, table.captions):
                names = dict(table.list_names(row))
                names_video_files = names_video_files or any(map(is_video, names.values()))
                video, score = self._match_row(path, names)
                if not video or score < best_scores.setdefault(video, score):
                    num_unmatched += 1
                    continue
                # This row matches more of the path, so the earlier row meant another video of the same name.
                if score > best_scores[video]:
                    caption_by_video[video] = texts[0]
                    best_scores[video] = score
                    num_unmatched += 1
                if {caption_by_video.setdefault(video, texts[0])} != {*texts}:
                    videos_with_several.add(video)

        # Use or refuse the table as a whole. With time columns and several captions for one video, its rows describe
        # segments of videos.
        has_times = any(_is_time_heading(heading) for heading in table.headings if heading not in table.files)
        if has_times and videos_with_several:
            return _TableProblem(
                f"its captions describe segments of videos; {_TABLE_AS_FOOTAGE_ADVICE}",
                loses_captions=True,
                videos=set(caption_by_video),
            )
        if not caption_by_video:
            # A table that is outside the footage, or in a folder without videos, may be about other videos. One
            # with only a vague column of names may describe the corpus itself. So may a JSON object, whose keys are read
            # as such a column, unless they are the names of video files.
            has_only_keys = path.lower().endswith(".json") and table.files in (["video"], [KEY_HEADING])
            is_about_videos = _is_named_for_captions(path) or (
                names_video_files if has_only_keys else not {*map(plain, table.files)} <= _VAGUE_NAME_HEADINGS
            )
            is_among_videos = self._is_inside(path) and posixpath.dirname(path) in self._folders_with_videos
            return _TableProblem(
                "none of its rows with a caption names one of the videos; use paths relative to the table's folder",
                loses_captions=num_unmatched > 0 and is_about_videos and is_among_videos,
            )

        # This also stores the captions. A video that has one from an earlier table keeps it.
        num_outranked = sum(
            self.captions.setdefault(video, TableCaption(path, text)).text != text
            for video, text in caption_by_video.items()
        )
        self._unused.mark_used(path)
        for applies, note in (
            (videos_with_several, SEVERAL_CAPTIONS_NOTE),
            (
                has_times,
                "its time columns are ignored, so each caption applies to a whole video; to use the times, "
                f"{_TABLE_AS_FOOTAGE_ADVICE}",
            ),
            (table.passed_over, f"the captions are from {table.captions[0]!r}, not from {other_columns_advice}"),
            (
                num_unmatched,
                f"ignored {pluralize(num_unmatched, 'row', grouped=True)} whose file name matches no video, or "
                "more than one",
            ),
            (num_outranked, "its captions are ignored for videos that have one in another table; keep only one table"),
        ):
            if applies:
                self._unused.add_note(path, note)
        return None

    def _match_row(self, table: str, cells: dict[str, str]) -> tuple[str | None, int]:
        """Find the video that a row refers to.

        Args:
            table: The path of the table.
            cells: The row's cells that may name a file, by heading.

        Returns:
            The video's path, and the number of trailing path components that agree with the row. ``(None, 0)`` if there
            is no match.
        """
        # If a row names a file that is gone, its row number or its source could match another video by accident. So use
        # only the first video file name if there is one, and ignore numeric ids next to a file column.
        names = [*cells.values()]
        if {*map(plain, cells)} - _VAGUE_NAME_HEADINGS:
            names = [name for heading, name in cells.items() if not (plain(heading) == "id" and name.isdigit())]
        for name in [*filter(is_video, names)][:1] or names:
            if video := self._resolve_video(table, name):
                reversed_paths = [
                    path.split("/")[::-1] for path in (normalise_source_path(name), _normalise_path(video))
                ]
                return video, len(posixpath.commonprefix(reversed_paths))
        return None, 0

    def _resolve_video(self, table: str, written_path: str) -> str | None:
        """Return the listed video that a path written in a table refers to, or None if there is no unambiguous match.

        The path is tried as it is and relative to the table's folder or the footage's root, then with leading folders
        removed. For a table inside the footage, the video is finally searched for in other places.
        """
        name = normalise_source_path(written_path)
        folder = posixpath.dirname(table)
        root = self._folders.root
        file_name = posixpath.basename(name)

        # Most names that match no video can be ruled out by their stem alone.
        if hash(file_name) not in self._stem_hashes and hash(file_name.rpartition(".")[0]) not in self._stem_hashes:
            return self._find_by_youtube_id(name) if self._is_inside(table) else None

        parts = name.split("/")
        is_absolute = bool(re.match(r"[/~]|\w+:/", name))
        # Leading folders may be dropped from a path of the publisher's machine, or one that begins above the table.
        tail_starts = (
            start for start in range(1, len(parts)) if is_absolute or folder.endswith(f"/{parts[start - 1]}")
        )
        is_inside = self._is_inside(table)
        # Each folder may have its own metadata.csv, even one whose videos were not downloaded. Its bare file names must
        # not match videos at the root.
        folder_name = posixpath.basename(folder)
        is_folder_local = (
            name == file_name
            and "/metadata." in table
            and not (TABLE_FOLDER_PATTERN.fullmatch(folder_name) or rank_headings([folder_name]))
        )

        # A table that is kept apart from the videos, as in `annotations/`, may also give paths from the footage's root.
        base_folders = (
            [folder, root]
            if root and is_inside and not is_folder_local and folder not in self._folders_with_videos
            else [folder]
        )
        for tail in (name, *("/".join(parts[start:]) for start in tail_starts)):
            for path in (tail, *(f"{base}/{tail}" for base in base_folders)):
                if video := self._videos_by_path.get(_normalise_path(path)):
                    return video

        if root is None or not is_inside:
            return None
        try:
            video = self._videos_by_path.get(
                _normalise_path(
                    self._get_file_finder(base_folders[-1]).find(location(f"{base_folders[-1]}/{name}")) or ""
                )
            )
        except ValueError:  # The name matches several files.
            return None

        # Each split, such as train or test, may have its own `0.mp4`, so reject a match in another split.
        return None if video and crosses_splits(table.removeprefix(root), name, video.removeprefix(root)) else video

    def _find_by_youtube_id(self, name: str) -> str | None:
        """Return the only listed video that a YouTube id or link stands for, or None."""
        youtube_id = parse_youtube_id(name)
        if youtube_id is None or (youtube_id == name and not has_mixed_case(name)):
            return None
        videos = choose_whole_videos(self._files_by_youtube_id.get(youtube_id, ()))
        return videos[0] if len(videos) == 1 else None

    @cached_property
    def _files_by_youtube_id(self) -> dict[str, list[tuple[str, YoutubeFile]]]:
        """The listed videos whose file names have a YouTube id, by that id."""
        files_by_id: dict[str, list[tuple[str, YoutubeFile]]] = {}
        for video in self._list_videos():
            if file := parse_youtube_path(video):
                files_by_id.setdefault(file.youtube_id, []).append((video, file))
        return files_by_id

    @cached_property
    def _stem_hashes(self) -> set[int]:
        """The hashes of the videos' stems, and of their keys (``k`` for ``k.video.mp4``)."""
        stems = (split_video_path(video)[2] for video in self._list_videos())
        return {hash(spelling) for stem in stems for spelling in (stem, stem.rpartition(".")[0]) if spelling}

    @cached_property
    def _videos_by_path(self) -> dict[str, str | None]:
        """The listed videos by normalised path.

        A video in an archive is also entered under the path that it would have if unpacked. That entry is None if
        several videos would have the same path.
        """
        by_listed_path = {_normalise_path(video): video for video in self._list_videos()}
        by_unpacked_path = dict[str, str | None]()
        for video in filter(split_member_path, by_listed_path.values()):
            path = _normalise_path(unpack_path(video))
            by_unpacked_path[path] = None if path in by_unpacked_path else video
        return by_unpacked_path | by_listed_path

    @cached_property
    def _folders_with_videos(self) -> set[str]:
        """The folders that contain a listed video at any depth."""
        folders = {posixpath.dirname(video) for video in self._list_videos()}
        return {ancestor for folder in folders for ancestor in iter_path_and_parents(folder)}


def _normalise_path(path: str) -> str:
    """Normalise a path's separators, dots and Unicode form for comparison."""
    return normalise_nfc(posixpath.normpath(path))


def _is_time_heading(heading: str) -> bool:
    """Return whether a column's heading denotes a position in a video, as opposed to a duration or something else."""
    column = parse_time_heading(heading)
    return column.bound != "duration" if column else has_only_time_words(heading) and not parse_time_unit(heading)


def _is_named_for_captions(path: str) -> bool:
    """Return whether a file has a conventional name other than ``metadata``, which need not hold captions."""
    return _has_conventional_name(path) and not posixpath.basename(path).lower().startswith("metadata.")


def _has_conventional_name(path: str) -> bool:
    """Return whether a file is called ``metadata``, ``caption(s)`` or ``prompt(s)``, or has the suffix ``.txt``."""
    return bool(_CONVENTIONAL_NAME_PATTERN.fullmatch(path.rpartition("/")[2]))
