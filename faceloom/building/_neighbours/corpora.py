"""Recognises the corpora that ``faceloom ingest`` knows, by the names that a walk of the footage has already found."""

import os
import posixpath
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain, count
from pathlib import Path
from typing import NamedTuple

from faceloom.curation.manifest._finding.contents import FolderFiles
from faceloom.curation.manifest._finding.names import escape_non_utf8
from faceloom.curation.manifest._survey import _iter_path_and_parents
from faceloom.curation.manifest.adapters import dfew, hdtf, nersemble, panda70m, ravdess
from faceloom.curation.manifest.adapters.table import DFEW, HDTF, NERSEMBLE, PANDA70M, RAVDESS, Dataset
from faceloom.errors import UserError
from faceloom.host._commands import format_command
from faceloom.storage._archives.names import split_member_path
from faceloom.storage.location import _is_url, location

Places = Mapping[str, FolderFiles]
_OF_NERSEMBLE = re.compile(r"(.*)/\d{3}/sequences/[^/]+/images", re.DOTALL)
_OF_DFEW = re.compile(r"(.*)/Clip/original(?:/.*)?", re.DOTALL)
_HDTF_TIMES = frozenset(f"{subset}_{hdtf._TIMES_TABLE}.txt" for subset in hdtf._SUBSETS)
_MOST_TABLES = 3
_HEADER_BYTES = 1024


class DetectedCorpus(NamedTuple):
    """A ``dataset`` in the folder ``root``. The paths of its ``tables``, from there, match that pattern."""

    dataset: Dataset
    root: str
    tables: re.Pattern[str]

    def has_table(self, path: str) -> bool:
        """Whether ``ingest`` reads this file."""
        return path.startswith(f"{self.root}/") and bool(self.tables.fullmatch(path, len(self.root) + 1))


def find_corpora(places: Places) -> list[DetectedCorpus]:
    """Find the corpora in the folders of a walk. Lists no folder, and makes a few requests for each corpus at most."""
    shown = {folder: place for folder, place in places.items() if not place.is_hidden}
    return [
        DetectedCorpus(dataset, root, re.compile(tables, re.DOTALL))
        for dataset, find_roots, tables in _LAYOUTS
        for root in sorted(find_roots(shown))
    ]


def advise_ingest(corpora: Sequence[DetectedCorpus]) -> Iterator[str]:
    """Yield a note with the command for each corpus."""
    outs: set[str] = set()
    for number, (dataset, root, _) in enumerate(corpora):
        names = chain([dataset.name], (f"{dataset.name}-{each}" for each in count(2)))
        name = next(each for each in names if each not in outs and not os.path.lexists(f"{each}.parquet"))
        outs.add(name)
        # Two downloads of Panda-70M number their clips alike.
        own_name = ["--dataset", name] if any(each.dataset is dataset for each in corpora[:number]) else []
        first, given = ("copy or unpack it to a local DIR, and ", "DIR") if _is_url(f"{root}/") else ("", Path(root))
        yield (
            f"note: {escape_non_utf8(root)} looks like the corpus {dataset.name}, but is read as plain videos; for the corpus's own "
            f"clips, labels and licence, {first}build the manifest that this writes:"
        )
        yield f"  {format_command('ingest', dataset.name, '--root', given, '--out', f'{name}.parquet', *own_name)}"
    if len(corpora) > 1:
        yield f"  {format_command('build', *sorted(f'{name}.parquet' for name in outs), '--out', 'NEW')}"


def _list_videos(place: FolderFiles) -> Iterator[str]:
    return (name for name, _ in place.list_videos())


def _find_hdtf(places: Places) -> set[str]:
    """The nearest folder that has both a table of spans and videos."""
    tables = [folder for folder, place in places.items() if not _HDTF_TIMES.isdisjoint(place.names)]
    filmed = (folder for folder, place in places.items() if any(_list_videos(place))) if tables else ()
    above = {each for folder in filmed for each in _iter_path_and_parents(folder)}
    roots = {
        root
        for folder in tables
        if (root := next((each for each in _iter_path_and_parents(folder) if each in above), None))
    }
    return {
        root for root in roots if roots.isdisjoint(list(_iter_path_and_parents(root))[1:])
    }  # two repositories have the tables


def _find_dfew(places: Places) -> set[str]:
    roots = {found[1] for folder in places if (found := _OF_DFEW.fullmatch(folder))}
    labels = (dfew._WORKBOOK, "EmoLabel_DataSplit")
    return {root for root in roots if any(_exists(f"{root}/{name}") for name in labels)}


def _find_ravdess(places: Places) -> set[str]:
    """The folder above all that hold nothing but takes."""
    folders = [
        posixpath.dirname(member[0]) if (member := split_member_path(folder)) else folder
        for folder, place in places.items()
        if all(ravdess._FILE_NAME_PATTERN.fullmatch(name.removesuffix(".mp4")) for name in _list_videos(place))
        if any(name.startswith("01-") for name in _list_videos(place))
    ]
    return {os.path.commonprefix([f"{each}/" for each in folders]).rpartition("/")[0]} - {""}  # noqa: RUF071 - URLs


def _find_nersemble(places: Places) -> set[str]:
    return {
        found[1]
        for folder, place in places.items()
        if (found := _OF_NERSEMBLE.fullmatch(folder))
        if any(nersemble._parse_video_key(f"{folder[len(found[1]) + 1 :]}/{name}") for name in _list_videos(place))
    }


def _find_panda70m(places: Places) -> set[str]:
    """Every output of video2dataset has such shards, so the table beside them decides."""
    roots = {
        posixpath.dirname(folder)
        for folder, place in places.items()
        if panda70m._SHARD_PATTERN.fullmatch(posixpath.basename(folder))
        if any(map(panda70m._VIDEO_NAME_PATTERN.fullmatch, place.names))
    }
    tables = {root: [name for name in places[root].names if name.endswith(".csv")] for root in roots & places.keys()}
    return {root for root in tables if any(_is_of_panda70m(f"{root}/{name}") for name in tables[root][:_MOST_TABLES])}


def _is_of_panda70m(table: str) -> bool:
    with suppress(OSError, UserError), location(table).open("rb") as file:
        header = file.read(_HEADER_BYTES).decode(errors="replace").partition("\n")[0]
        return {*panda70m._REQUIRED_COLUMNS, "matching_score"} <= {*re.findall(r"\w+", header)}
    return False


def _exists(path: str) -> bool:
    with suppress(OSError, UserError):
        return location(path).exists()
    return False


_LAYOUTS: tuple[tuple[Dataset, Callable[[Places], set[str]], str], ...] = (
    (HDTF, _find_hdtf, rf"(?:.*/)?{hdtf._TABLE_NAME_PATTERN.pattern}"),
    (DFEW, _find_dfew, f"{dfew._SPLIT_FILE_PATTERN.pattern}|{re.escape(dfew._WORKBOOK)}"),
    (RAVDESS, _find_ravdess, ""),
    (PANDA70M, _find_panda70m, r"[^/]+\.csv"),
    (NERSEMBLE, _find_nersemble, rf"\d{{3}}/calibration/{nersemble._CALIBRATION_FILE}|{nersemble._SEQUENCES_FILE}"),
)
