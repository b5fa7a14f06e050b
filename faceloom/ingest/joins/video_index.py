"""Index the videos of a ledger by the names that a user's table may have for them.

The *ledger* is a dataset's table of per-clip results, and a video is identified by the index of its first row there. A
*source key* is the video's name in the ledger. A *loose* name is the result of :func:`loosen_name`.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import cached_property
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.storage.file_kinds import VIDEO_SUFFIXES
from faceloom.tables.caption_tables import normalise_source_path

NUMBER_PATTERN = re.compile(r"(0*)([0-9]+)(?:\.0)?")
"""Matches a name that is a whole number, also as pandas writes a float. The groups are its leading zeros and the rest."""


class VideoPlace(NamedTuple):
    """Where a video lies. The videos of one folder have the same place.

    Attributes:
        key_folder: The folder of its source key, which may be empty.
        path_folder: The folder of its path.
    """

    dataset: str
    key_folder: str
    path_folder: str


class VideoIndex:
    """Lookup tables for the videos whose file name occurs in a table. To stay small, they omit all others.

    Args:
        videos: The index of each video's first ledger row.
        sources: The ``dataset``, ``source_key`` and ``path`` of each of these videos, as strings without nulls.
        table_names: The names in the user's table.

    Attributes:
        names: For each indexed video: its source key, the key prefixed with its dataset, and its path.
        by_key: The videos with each loose source key.
        by_end: The videos whose path or ``dataset/key`` ends with a loose name from the table, or with its file name.
        by_number: The videos whose file name is a number, by that number without leading zeros.
    """

    def __init__(self, videos: NDArray[np.int64], sources: pa.Table, table_names: Iterable[str]) -> None:
        self._sources = sources
        self.names: dict[int, tuple[str, str, str]] = {}
        self.by_key = defaultdict[str, list[int]](list)
        self.by_end = defaultdict[str, list[int]](list)
        self.by_number = defaultdict[str, list[int]](list)
        endings = {loosen_name(normalise_source_path(name)) for name in table_names}
        endings |= {ending.rstrip("/").rpartition("/")[2] for ending in endings}
        numbers = {number_match[2] for ending in endings if (number_match := NUMBER_PATTERN.fullmatch(ending))}
        depths = {ending.count("/") + 1 for ending in endings}

        may_be_named = pc.or_(*(_may_be_named(sources[name], endings, numbers) for name in ("source_key", "path")))
        rows = zip(*sources.filter(may_be_named).to_pydict().values(), strict=True)
        for video, (dataset, raw_key, raw_path) in zip(videos[np.asarray(may_be_named)].tolist(), rows, strict=True):
            key = normalise_source_path(raw_key)
            qualified_key = normalise_source_path(f"{dataset}/{raw_key}")
            path = normalise_source_path(raw_path)
            self.names[video] = key, qualified_key, path
            self.by_key[loose_key := loosen_name(key)].append(video)
            if numbers and (stem := loose_key.rpartition("/")[2]).isdigit():
                self.by_number[stem.lstrip("0") or "0"].append(video)
            for ending in endings.intersection(_iter_endings((qualified_key, path), depths)):
                self.by_end[ending].append(video)

    @cached_property
    def max_key_segments(self) -> int:
        """The greatest number of path segments in the key of an indexed video."""
        return max((key.count("/") + 1 for key in self.by_key), default=0)

    def get_place(self, video: int) -> VideoPlace:
        """Return the place of an indexed video."""
        key, qualified_key, path = self.names[video]
        return VideoPlace(qualified_key.removesuffix(f"/{key}"), key.rpartition("/")[0], path.rpartition("/")[0])

    @cached_property
    def places(self) -> list[VideoPlace]:
        """The distinct places of all videos, indexed or not."""
        folders = [_split_off_files(self._sources[name])[0] for name in ("source_key", "path")]
        places = pa.table([self._sources["dataset"], *folders], VideoPlace._fields)
        columns = places.group_by(VideoPlace._fields).aggregate([]).to_pydict()
        return list(map(VideoPlace, *(map(normalise_source_path, columns[name]) for name in VideoPlace._fields)))

    @cached_property
    def key_folders(self) -> set[str]:
        """The case-folded names of all folders in the source keys."""
        folders = _split_off_files(self._sources["source_key"])[0].unique().to_pylist()
        return {name for folder in folders for name in normalise_source_path(folder).casefold().split("/") if name}

    @cached_property
    def group_names(self) -> set[str]:
        """The case-folded names of the datasets, and of all folders in the source keys."""
        return self.key_folders | {dataset.casefold() for dataset in self.datasets}

    @cached_property
    def has_repeated_keys(self) -> bool:
        """Whether several videos, indexed or not, have the same source key."""
        return len(self._sources["source_key"].unique()) < len(self._sources)

    @cached_property
    def datasets(self) -> list[str]:
        """The names of the ledger's datasets."""
        return list(map(normalise_source_path, self._sources["dataset"].unique().to_pylist()))


def loosen_name(name: str) -> str:
    """Return ``name`` case-folded, and without its extension if that is a video's."""
    stem, dot, extension = (name := name.casefold()).rpartition(".")
    return stem if dot + extension in VIDEO_SUFFIXES else name


def _iter_endings(paths: Iterable[str], depths: Iterable[int]) -> Iterator[str]:
    """Yield the loose endings of some paths that have these numbers of segments. A shorter path is yielded whole."""
    for path in paths:
        segments = loosen_name(path).split("/")
        for depth in depths:
            yield "/".join(segments[-depth:])


def _split_off_files(paths: pa.ChunkedArray) -> tuple[pa.ChunkedArray, pa.ChunkedArray]:
    """Return the folder, which may be empty, and the file name of each path."""
    paths = pc.binary_join_element_wise("", pc.replace_substring(paths, "\\", "/"), "/")
    pairs = pc.split_pattern(paths, "/", max_splits=1, reverse=True)
    return pc.utf8_slice_codeunits(pc.list_element(pairs, 0), 1), pc.list_element(pairs, 1)


def _may_be_named(paths: pa.ChunkedArray, endings: set[str], numbers: set[str]) -> pa.ChunkedArray:
    """Return a mask that includes each path whose loose file name is one of the endings, or a number with leading zeros.

    This spares most videos the slow loop in Python. Arrow folds case in another way, so names beyond ASCII always pass.
    """
    files = pc.ascii_lower(pc.utf8_trim(_split_off_files(paths)[1], '"'))
    stems = pc.list_element(pc.split_pattern(files, ".", max_splits=1, reverse=True), 0)
    known_endings = pa.array([ending for ending in endings if ending.isascii() and "/" not in ending], pa.string())
    known_numbers = pa.array([number.lstrip("0") for number in numbers], pa.string())
    mask = pc.invert(pc.string_is_ascii(files))
    for names, known in ((files, known_endings), (stems, known_endings), (pc.utf8_ltrim(stems, "0"), known_numbers)):
        mask = pc.or_(mask, pc.is_in(names, known))
    return mask
