"""Recognise public corpora that ``faceloom ingest`` supports, so that a build can recommend that command.

Detection mostly uses the file names that the walk of the footage folder has already found.
"""

import os
import posixpath
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain, count
from pathlib import Path
from typing import NamedTuple

from faceloom.curation.manifest.folders.contents import FolderFiles
from faceloom.curation.manifest.folders.names import escape_non_utf8
from faceloom.curation.manifest.survey import iter_path_and_parents
from faceloom.errors import UserError
from faceloom.host.messages.commands import format_command
from faceloom.ingest.corpora import dfew, hdtf, nersemble, panda70m, ravdess
from faceloom.ingest.corpora.table import DFEW, HDTF, NERSEMBLE, PANDA70M, RAVDESS, Dataset
from faceloom.storage.archives.names import split_member_path
from faceloom.storage.location import location
from faceloom.storage.urls import is_url

Places = Mapping[str, FolderFiles]
"""The files of each folder of a walk, by the folder's path."""
_NERSEMBLE_FOLDER_PATTERN = re.compile(r"(.*)/\d{3}/sequences/[^/]+/images", re.DOTALL)
_DFEW_FOLDER_PATTERN = re.compile(r"(.*)/Clip/original(?:/.*)?", re.DOTALL)
_HDTF_TIME_TABLES = frozenset(f"{subset}_{hdtf.TIMES_TABLE}.txt" for subset in hdtf.SUBSETS)
_MAX_TABLES_CHECKED = 3
"""How many CSV files in one folder are opened to look for the header of Panda-70M."""
_HEADER_BYTES = 1024


class DetectedCorpus(NamedTuple):
    """A known corpus that was found among the footage.

    Attributes:
        root: The corpus's top folder.
        tables: Matches the paths of the corpus's annotation tables, relative to ``root``.
    """

    dataset: Dataset
    root: str
    tables: re.Pattern[str]

    def has_table(self, path: str) -> bool:
        """Return whether a file is one of the tables that ``faceloom ingest`` reads for this corpus."""
        return path.startswith(f"{self.root}/") and bool(self.tables.fullmatch(path, len(self.root) + 1))


def find_corpora(places: Places) -> list[DetectedCorpus]:
    """Find the known corpora in the folders of a walk. This lists no folder, and makes at most a few requests per corpus."""
    visible_places = {folder: place for folder, place in places.items() if not place.is_hidden}
    return [
        DetectedCorpus(dataset, root, re.compile(tables, re.DOTALL))
        for dataset, find_roots, tables in _LAYOUTS
        for root in sorted(find_roots(visible_places))
    ]


def advise_ingest(corpora: Sequence[DetectedCorpus]) -> Iterator[str]:
    """Yield the lines that recommend an ``ingest`` command for each corpus, and a ``build`` command if there are several."""
    manifest_names: set[str] = set()
    for index, (dataset, root, _) in enumerate(corpora):
        candidate_names = chain([dataset.name], (f"{dataset.name}-{suffix}" for suffix in count(2)))
        name = next(
            candidate
            for candidate in candidate_names
            if candidate not in manifest_names and not os.path.lexists(f"{candidate}.parquet")
        )
        manifest_names.add(name)
        # Two downloads of Panda-70M use the same segment numbers, so a repeated corpus needs its own dataset name.
        name_args = ["--dataset", name] if any(earlier.dataset is dataset for earlier in corpora[:index]) else []
        preparation, root_arg = (
            ("copy or unpack it to a local DIR, and ", "DIR") if is_url(f"{root}/") else ("", Path(root))
        )
        yield (
            f"note: {escape_non_utf8(root)} looks like the public dataset {dataset.name}, but is read as plain "
            f"videos; to use its own segments, labels and licence, {preparation}build from the manifest that this "
            "command writes:"
        )
        yield f"  {format_command('ingest', dataset.name, '--root', root_arg, '--out', f'{name}.parquet', *name_args)}"
    if len(corpora) > 1:
        yield f"  {format_command('build', *sorted(f'{name}.parquet' for name in manifest_names), '--out', 'NEW')}"


def _iter_video_names(place: FolderFiles) -> Iterator[str]:
    """Yield the names of the videos in one folder."""
    return (name for name, _ in place.list_videos())


def _find_hdtf(places: Places) -> set[str]:
    """Return the roots of HDTF: for each table of time spans, the nearest folder at or above it with videos."""
    table_folders = [folder for folder, place in places.items() if not _HDTF_TIME_TABLES.isdisjoint(place.names)]
    video_folders = (
        (folder for folder, place in places.items() if any(_iter_video_names(place))) if table_folders else ()
    )
    folders_with_videos = {ancestor for folder in video_folders for ancestor in iter_path_and_parents(folder)}
    roots = {
        root
        for folder in table_folders
        if (
            root := next(
                (ancestor for ancestor in iter_path_and_parents(folder) if ancestor in folders_with_videos), None
            )
        )
    }
    # Two repositories have the tables, so drop a root that lies inside another root.
    return {root for root in roots if roots.isdisjoint(list(iter_path_and_parents(root))[1:])}


def _find_dfew(places: Places) -> set[str]:
    """Return the roots of DFEW: folders with ``Clip/original`` and with its workbook or its folder of label splits."""
    roots = {match[1] for folder in places if (match := _DFEW_FOLDER_PATTERN.fullmatch(folder))}
    label_names = (dfew.WORKBOOK, "EmoLabel_DataSplit")
    return {root for root in roots if any(_exists(f"{root}/{name}") for name in label_names)}


def _find_ravdess(places: Places) -> set[str]:
    """Return the root of RAVDESS as a set of at most one folder.

    It is the common ancestor of the folders whose videos all have RAVDESS names, at least one of them with audio.
    """
    # A folder inside an archive counts as the folder that holds the archive. A name that begins with "01-" denotes a
    # take with both audio and video.
    take_folders = [
        posixpath.dirname(member[0]) if (member := split_member_path(folder)) else folder
        for folder, place in places.items()
        if all(ravdess.FILE_NAME_PATTERN.fullmatch(name.removesuffix(".mp4")) for name in _iter_video_names(place))
        if any(name.startswith("01-") for name in _iter_video_names(place))
    ]

    # The common prefix may end within a name, so truncate it at its last slash. It is empty if there are no such folders.
    return {os.path.commonprefix([f"{take_folder}/" for take_folder in take_folders]).rpartition("/")[0]} - {""}  # noqa: RUF071 - URLs


def _find_nersemble(places: Places) -> set[str]:
    """Return the roots of NeRSemble, which are recognised by the paths of its videos."""
    return {
        match[1]
        for folder, place in places.items()
        if (match := _NERSEMBLE_FOLDER_PATTERN.fullmatch(folder))
        if any(nersemble.parse_video_key(f"{folder[len(match[1]) + 1 :]}/{name}") for name in _iter_video_names(place))
    }


def _find_panda70m(places: Places) -> set[str]:
    """Return the roots of Panda-70M.

    Every output of video2dataset has the same shard folders, so the header of a CSV file next to them decides.
    """
    roots = {
        posixpath.dirname(folder)
        for folder, place in places.items()
        if panda70m.SHARD_PATTERN.fullmatch(posixpath.basename(folder))
        if any(map(panda70m.VIDEO_NAME_PATTERN.fullmatch, place.names))
    }
    tables = {root: [name for name in places[root].names if name.endswith(".csv")] for root in roots & places.keys()}
    return {
        root
        for root in tables
        if any(_has_panda70m_header(f"{root}/{name}") for name in tables[root][:_MAX_TABLES_CHECKED])
    }


def _has_panda70m_header(table: str) -> bool:
    """Return whether a CSV file has the columns of Panda-70M. An unreadable file does not."""
    with suppress(OSError, UserError), location(table).open("rb") as file:
        header = file.read(_HEADER_BYTES).decode(errors="replace").partition("\n")[0]
        return {*panda70m.REQUIRED_COLUMNS, "matching_score"} <= {*re.findall(r"\w+", header)}
    return False


def _exists(path: str) -> bool:
    """Return whether a local or remote path exists, treating errors as False."""
    with suppress(OSError, UserError):
        return location(path).exists()
    return False


_LAYOUTS: tuple[tuple[Dataset, Callable[[Places], set[str]], str], ...] = (
    (HDTF, _find_hdtf, rf"(?:.*/)?{hdtf.TABLE_NAME_PATTERN.pattern}"),
    (DFEW, _find_dfew, f"{dfew.SPLIT_FILE_PATTERN.pattern}|{re.escape(dfew.WORKBOOK)}"),
    (RAVDESS, _find_ravdess, ""),
    (PANDA70M, _find_panda70m, r"[^/]+\.csv"),
    (NERSEMBLE, _find_nersemble, rf"\d{{3}}/calibration/{nersemble.CALIBRATION_FILE}|{nersemble.SEQUENCES_FILE}"),
)
"""Each corpus, with the function that finds its roots and the pattern of its tables' relative paths."""
