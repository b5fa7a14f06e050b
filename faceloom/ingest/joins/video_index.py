"""Index the videos of a ledger by the names that a user's table may have for them.

A *loose* name is the result of :func:`loosen_name`.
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

from faceloom.curation.manifest.audio_files import UNMERGED_SUFFIX_PATTERN
from faceloom.ingest.names import (
    YOUTUBE_ID_LENGTH,
    YoutubeFile,
    loosen_name,
    parse_youtube_path,
    parse_youtube_stem,
)
from faceloom.tables.caption_tables import normalise_source_path

NUMBER_PATTERN = re.compile(r"(0*)([0-9]+)(?:\.0)?")
"""Matches a name that is a whole number, also as pandas writes a float. The groups are its leading zeros and the rest."""
_ID_SUFFIX_LENGTH = len(" []") + YOUTUBE_ID_LENGTH
"""The number of characters that yt-dlp appends to a video's title."""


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
    """Lookup tables for the videos whose file names resemble those in a table. To stay small, they omit all others.

    Args:
        videos: The index of each video's first ledger row.
        sources: The ``dataset``, ``source_key`` and ``path`` of each of these videos, as strings without nulls.
        table_names: The normalised names in the user's table.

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
        endings = set(map(loosen_name, table_names))
        endings |= {ending.rstrip("/").rpartition("/")[2] for ending in endings}
        numbers = {number_match[2] for ending in endings if (number_match := NUMBER_PATTERN.fullmatch(ending))}
        depths = {ending.count("/") + 1 for ending in endings}

        key_files, path_files = (_split_off_files(sources[name])[1] for name in ("source_key", "path"))
        may_be_named = _may_be_named(key_files, endings, numbers)
        if not path_files.equals(key_files):
            may_be_named = pc.or_(may_be_named, _may_be_named(path_files, endings, numbers))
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

    def show(self, video: int, *, with_dataset: bool = False) -> str:
        """Return the quoted key of an indexed video for a message. It includes the dataset if the key alone is ambiguous."""
        key, qualified_key, _ = self.names[video]
        return repr(qualified_key if with_dataset or len(self.by_key[loosen_name(key)]) > 1 else key)

    def list_youtube_files(self, name: str) -> list[tuple[int, YoutubeFile]]:
        """Return the videos whose file names have the same YouTube id as a normalised name from the table."""
        if (named := parse_youtube_path(name)) is None:
            return []
        files = self._files_by_id.get(named.youtube_id, [])

        # If the name is that of an excerpt, the other segments of its video are different footage. If it has the
        # form ``TITLE-ID``, another such name may merely end with the same word of eleven characters. So in both cases,
        # return only the files that have neither form.
        if named.is_excerpt or named.follows_dash:
            return [(video, file) for video, file in files if not file.is_excerpt and not file.follows_dash]
        return files

    def count_youtube_files(self, youtube_id: str) -> int:
        """Return the number of indexed videos whose file names have this YouTube id."""
        return len(self._files_by_id.get(youtube_id, ()))

    def list_similar_videos(self, file_name: str) -> list[int]:
        """Return the videos whose file names differ from a loose one only in separators, or in what yt-dlp appends."""
        return self._by_similar_name.get(_unify_separators(file_name), [])

    @cached_property
    def _files_by_id(self) -> dict[str, list[tuple[int, YoutubeFile]]]:
        files_by_id = defaultdict[str, list[tuple[int, YoutubeFile]]](list)
        for video, (key, _, path) in self.names.items():
            if file := parse_youtube_path(path) or parse_youtube_path(key):
                files_by_id[file.youtube_id].append((video, file))
        return files_by_id

    @cached_property
    def _by_similar_name(self) -> dict[str, list[int]]:
        videos_by_name = defaultdict[str, list[int]](list)
        for key, videos in self.by_key.items():
            stem = _unify_separators(UNMERGED_SUFFIX_PATTERN.sub("", key.rpartition("/")[2]))
            videos_by_name[stem] += videos
            if stem.endswith("]") and stem[-_ID_SUFFIX_LENGTH:].startswith("_["):
                videos_by_name[stem[:-_ID_SUFFIX_LENGTH]] += videos
        return videos_by_name

    @cached_property
    def max_key_segments(self) -> int:
        """The greatest number of path components in the key of an indexed video."""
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
        return list(
            map(VideoPlace, *(map(normalise_source_path, columns[name]) for name in VideoPlace._fields), strict=False)
        )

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


def _unify_separators(name: str) -> str:
    """Return a name with underscores in place of its spaces and dashes."""
    return name.replace(" ", "_").replace("-", "_")


def _iter_endings(paths: Iterable[str], depths: Iterable[int]) -> Iterator[str]:
    """Yield the loose endings of some paths that have these numbers of components. A shorter path is yielded whole."""
    for path in paths:
        components = loosen_name(path).split("/")
        for depth in depths:
            yield "/".join(components[-depth:])


def _split_off_files(paths: pa.ChunkedArray) -> tuple[pa.ChunkedArray, pa.ChunkedArray]:
    """Return the folder, which may be empty, and the file name of each path."""
    paths = pc.binary_join_element_wise("", pc.replace_substring(paths, "\\", "/"), "/")
    pairs = pc.split_pattern(paths, "/", max_splits=1, reverse=True)
    return pc.utf8_slice_codeunits(pc.list_element(pairs, 0), 1), pc.list_element(pairs, 1)


def _may_be_named(files: pa.ChunkedArray, endings: set[str], numbers: set[str]) -> pa.ChunkedArray:
    """Return a mask that includes each file name that matches or resembles one of the loose endings or the numbers.

    This spares most videos the slow loop in Python. Arrow folds case in another way, so names beyond ASCII always pass.
    """
    files = pc.ascii_lower(pc.utf8_trim(files, '"'))
    stems = pc.list_element(pc.split_pattern(files, ".", max_splits=1, reverse=True), 0)
    file_names = {ending for ending in endings if "/" not in ending}
    comparisons = [(files, file_names), (stems, file_names)]
    if numbers:
        comparisons.append((pc.utf8_ltrim(stems, "0"), {number.lstrip("0") for number in numbers}))

    if pc.any(pc.match_substring(stems, ".f")).as_py():
        stems = pc.replace_substring_regex(stems, UNMERGED_SUFFIX_PATTERN.pattern, "")
    similar_stems = pc.replace_substring(pc.replace_substring(stems, " ", "_"), "-", "_")
    similar_names = set(map(_unify_separators, file_names))
    comparisons.append((similar_stems, similar_names))
    if pc.any(pc.ends_with(stems, "]")).as_py():
        comparisons.append((pc.utf8_slice_codeunits(similar_stems, 0, -_ID_SUFFIX_LENGTH), similar_names))
    if youtube_ids := {file.youtube_id for file in map(parse_youtube_stem, file_names) if file}:
        comparisons.append((pc.utf8_slice_codeunits(stems, 0, YOUTUBE_ID_LENGTH), youtube_ids))
        comparisons.append((pc.utf8_slice_codeunits(pc.utf8_rtrim(stems, "]"), -YOUTUBE_ID_LENGTH), youtube_ids))

    mask = pc.invert(pc.string_is_ascii(files))
    for names, known_names in comparisons:
        mask = pc.or_(mask, pc.is_in(names, pa.array(filter(str.isascii, known_names), pa.string())))
    return mask
