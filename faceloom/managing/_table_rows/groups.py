"""Decide whether a video is in the dataset, the folder or with the person that a row of a user's table states.

Such a dataset, folder or person is called a *group*. Tables have their own words for groups: a column may say ``HDTF``
where the dataset is called ``videos``, and a path may be that of another machine. So a word that does not fit a video
*excludes* it only if there is evidence that the table and the dataset use the same words:

- the word fits another video, or
- another word of the same column fits this video, or
- the word differs from one of this video's only in its digits, as ``Actor_03`` does from ``Actor_01``.

Otherwise the word is *unconfirmed*: the video stays a candidate, and the user is told.

A video is identified by the index of its first row in the *ledger*, the table of per-clip results. Its *root* is the
folder to which its source key is relative. A *label* is the name of a group after :func:`fold_label`.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property, lru_cache

from faceloom.inputs._caption_tables import normalise_source_path
from faceloom.inputs.tables import plain
from faceloom.managing._table_rows.entries import GroupCell, GroupKind, UserTableRow
from faceloom.managing._table_rows.video_index import VideoIndex, VideoPlace

ABSOLUTE_PATH_PATTERN = re.compile(r"/|\w+:/")
"""Matches the start of an absolute path or a URL, after backslashes have become slashes."""
_COMMON_FOLDERS = {
    *("videos", "video", "clips", "data", "dataset", "datasets", "raw", "footage", "media", "files", "mp4"),
    *("download", "downloads", "input", "output"),
}
"""The labels of folders that any corpus may have, and that therefore say nothing about which one a path is from."""


@dataclass(eq=False)
class Candidates:
    """The videos that a name may mean.

    A name such as ``001.mp4`` may fit a large part of a corpus and occur in as many rows. So each division of the videos
    by a column is computed once, and kept here.
    """

    videos: list[int]
    by_label: dict[str, dict[str | None, "Candidates"]] = field(default_factory=dict)
    """For each heading, the videos that each of its labels fits. Those that none fits are under None."""
    by_shape: dict[tuple[GroupKind, str], "Candidates"] = field(default_factory=dict)
    """For each kind of group and result of :func:`_mask_digits`, the videos that have no label of that shape."""


class GroupFilter:
    """Narrows candidates by the groups that the entries of one table state.

    Args:
        people_by_video: The labels of the people that the ledger names for each video. Videos without any are omitted.
    """

    def __init__(
        self,
        entries: Sequence[UserTableRow],
        index: VideoIndex,
        people_by_video: Mapping[int, set[str]],
    ) -> None:
        self._entries = entries
        self._index = index
        self._people_by_video = people_by_video
        self._path_verdicts: dict[tuple[object, ...], bool | None] = {}

    def filter_by_cell(
        self, candidates: Candidates, cell: GroupCell, *, trusts_folders: bool
    ) -> tuple[Candidates, bool]:
        """Return the candidates that a cell does not exclude, and whether it is confirmed for them.

        Args:
            trusts_folders: Whether a video's folders can exclude it. Otherwise only the people in the ledger can.
        """
        labels = _list_cell_labels(cell)
        is_confirmed = False

        # Most names fit one video, and dividing that is a waste if it is in the group.
        if len(candidates.videos) == 1 and self._list_video_labels(candidates.videos[0], cell.kind).issuperset(labels):
            return candidates, bool(labels)

        # A cell may hold several folders. Go outwards, because the outer ones of an absolute path may be another machine's.
        for position, label in enumerate(reversed(labels)):
            by_label = self._divide(candidates, cell)
            if label in by_label:
                candidates = by_label[label]
                is_confirmed = True
            elif position and ABSOLUTE_PATH_PATTERN.match(normalise_source_path(cell.text)):
                break
            elif not trusts_folders and not (cell.kind == "person" and self._have_people(candidates)):
                continue
            elif label in self._known_labels[cell.kind] or None not in by_label:
                return Candidates([]), False
            else:
                candidates = self._drop_siblings(by_label[None], cell.kind, label)
        return candidates, is_confirmed

    def check_path(self, folder: str, video: int) -> bool | None:
        """Return whether the folder of an absolute path is where a video comes from, or None if that is unconfirmed.

        The folders that are part of the video's key have been compared already, so this compares the roots.
        """
        place = self._index.get_place(video)
        if folder == place.path_folder:
            return True
        key = _list_root_labels(folder, place.key_folder), _list_own_roots(place)
        if key not in self._path_verdicts:
            self._path_verdicts[key] = self._compare_roots(*key)

        # The folders of a key have confirmed the path already.
        return True if self._path_verdicts[key] is None and place.key_folder else self._path_verdicts[key]

    def _compare_roots(self, stated_root: tuple[str, ...], own_roots: Sequence[tuple[str, ...]]) -> bool | None:
        """Return whether the root in a table's path is one of a video's own, or None if that is unconfirmed."""
        num_shared = max(_count_shared_ending(stated_root, own_root) for own_root in own_roots)
        if num_shared < len(stated_root) and stated_root[-num_shared - 1 :] in self._root_endings:
            return False  # The path agrees for longer with the root of other videos.
        own_labels = {own_root[-1] for own_root in own_roots if own_root}
        if num_shared or not own_labels.isdisjoint(stated_root):
            return True
        if not self._datasets.isdisjoint(stated_root):
            return False

        # If other rows have the video's root beside this one, as with /old/jan and /old/feb, these are two corpora. Paths
        # without a common parent may just be two disks whose files were brought together.
        min_parent_length = 1 if len(stated_root) > 1 else 0
        parents = (stated_root[:length] for length in range(min_parent_length, len(stated_root)))
        if any((*parent, label) in self._stated_folders for parent in parents for label in own_labels):
            return False

        # A path of only common folders makes no claim.
        return None if stated_root else True

    def _divide(self, candidates: Candidates, cell: GroupCell) -> dict[str | None, Candidates]:
        """Return the candidates that each label in the cell's column fits, and under None those that none fits."""
        if cell.heading not in candidates.by_label:
            videos_by_label = defaultdict[str | None, list[int]](list)
            for video in candidates.videos:
                fitting_labels = self._list_video_labels(video, cell.kind) & self._stated_labels[cell.heading]
                for label in fitting_labels or [None]:
                    videos_by_label[label].append(video)
            candidates.by_label[cell.heading] = {label: Candidates(videos) for label, videos in videos_by_label.items()}
        return candidates.by_label[cell.heading]

    def _drop_siblings(self, candidates: Candidates, kind: GroupKind, label: str) -> Candidates:
        """Return the candidates without those whose dataset, key folder or person differs from a label only in digits."""
        shape = _mask_digits(label)
        if shape in (label, "#"):  # Without digits there is no sibling, and a bare number may count anything.
            return candidates
        if (kind, shape) not in candidates.by_shape:
            videos = [
                video
                for video in candidates.videos
                if shape not in map(_mask_digits, self._list_near_labels(video, kind))
            ]
            candidates.by_shape[kind, shape] = Candidates(videos)
        return candidates.by_shape[kind, shape]

    def _list_near_labels(self, video: int, kind: GroupKind) -> set[str]:
        """Return the labels of a video's people, if it has any and they are asked for, or else of its dataset and key."""
        if kind == "person" and video in self._people_by_video:
            return self._people_by_video[video]
        return _list_place_labels(self._index.get_place(video), "person")

    def _list_video_labels(self, video: int, kind: GroupKind) -> set[str]:
        """Return the labels by which a column of this kind may describe a video."""
        place = self._index.get_place(video)
        labels = _list_place_labels(place, kind)

        # A folder does not count if it has the name of another dataset or person in the ledger.
        if kind == "dataset":
            return (labels - self._datasets) | {fold_label(place.dataset)}
        if kind == "person" and video in self._people_by_video:
            return (labels - self._people) | self._people_by_video[video]
        return labels

    def _have_people(self, candidates: Candidates) -> bool:
        """Return whether the ledger names a person for each of the candidates."""
        return bool(self._people_by_video) and all(video in self._people_by_video for video in candidates.videos)

    @cached_property
    def _stated_labels(self) -> dict[str, set[str]]:
        """The labels that occur in each column of the table."""
        labels_by_heading = defaultdict[str, set[str]](set)
        for cell in {cell for entry in self._entries for cell in entry.context.groups}:
            labels_by_heading[cell.heading].update(_list_cell_labels(cell))
        return labels_by_heading

    @cached_property
    def _stated_folders(self) -> set[tuple[str, ...]]:
        """The folders of the table's absolute paths, and all their parents, as labels without the common ones."""
        names = (normalise_source_path(name) for entry in self._entries for name in entry.names.values())
        folders = {name.rpartition("/")[0] for name in names if ABSOLUTE_PATH_PATTERN.match(name)}
        return {labels[: length + 1] for labels in map(_list_telling_labels, folders) for length in range(len(labels))}

    @cached_property
    def _datasets(self) -> set[str]:
        """The labels of the ledger's datasets."""
        return set(map(fold_label, self._index.datasets))

    @cached_property
    def _people(self) -> set[str]:
        """The labels of the ledger's people."""
        return set[str]().union(*self._people_by_video.values())

    @cached_property
    def _known_labels(self) -> dict[GroupKind, set[str]]:
        """For each kind of group, the labels that fit any video."""
        near_labels = _collect_labels(
            folder for place in self._index.places for folder in (place.dataset, place.key_folder)
        )
        all_labels = near_labels | self._datasets | _collect_labels(place.path_folder for place in self._index.places)
        return {"dataset": all_labels, "folder": all_labels, "person": near_labels | self._people}

    @cached_property
    def _root_endings(self) -> set[tuple[str, ...]]:
        """Every ending of the roots of all videos, as labels."""
        folders = {
            folder
            for place in self._index.places
            for folder in (place.dataset, _strip_key_folders(place.path_folder, place.key_folder))
        }
        roots = set(map(_list_telling_labels, folders))
        return {root[start:] for root in roots for start in range(len(root))}


@lru_cache(1 << 16)
def fold_label(text: str) -> str:
    """Normalise the name of a group. Letter case, punctuation and leading zeros do not count, nor pandas' ``.0``."""
    return plain(re.sub(r"(?<!\d)0+(?=\d)", "", text.removesuffix(".0")))


def _split_labels(folder: str) -> list[str]:
    """Return the label of each folder in a path, the outermost first."""
    return [label for name in folder.split("/") if (label := fold_label(name))]


def _collect_labels(folders: Iterable[str]) -> set[str]:
    """Return the labels of all folders in some paths."""
    return {label for folder in set(folders) for label in _split_labels(folder)}


@lru_cache(1 << 16)
def _list_cell_labels(cell: GroupCell) -> list[str]:
    """Return the labels in a cell. Only a folder may have several, and its common ones then do not count."""
    labels = _split_labels(normalise_source_path(cell.text)) if cell.kind == "folder" else [fold_label(cell.text)]
    return [label for label in labels if label and (len(labels) == 1 or label not in _COMMON_FOLDERS)]


@lru_cache(1 << 16)
def _list_place_labels(place: VideoPlace, kind: GroupKind) -> set[str]:
    """Return the labels of a place. The folders above the root are not taken for people, since one is the user's home."""
    return _collect_labels([place.dataset, place.key_folder, "" if kind == "person" else place.path_folder])


def _list_root_labels(folder: str, key_folder: str) -> tuple[str, ...]:
    """Return the labels of a folder's path, without common ones, and without as many at its end as a key's folder has."""
    return _list_telling_labels(_strip_key_folders(folder, key_folder))


def _strip_key_folders(folder: str, key_folder: str) -> str:
    """Return a folder's path without as many folders at its end as the folder of a key has."""
    return folder.rsplit("/", key_folder.count("/") + 1)[0] if key_folder else folder


@lru_cache(1 << 16)
def _list_telling_labels(folder: str) -> tuple[str, ...]:
    """Return the labels of a folder's path, without the common ones."""
    return tuple(label for label in _split_labels(folder) if label not in _COMMON_FOLDERS)


def _list_own_roots(place: VideoPlace) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the two ways to write the root of a place as labels: by its path, and by its dataset."""
    return _list_root_labels(place.path_folder, place.key_folder), _list_telling_labels(place.dataset)


def _count_shared_ending(first: Sequence[str], second: Sequence[str]) -> int:
    """Return the number of items at the end of two sequences that are equal."""
    pairs = zip(reversed(first), reversed(second), strict=False)
    return next((count for count, (left, right) in enumerate(pairs) if left != right), min(len(first), len(second)))


def _mask_digits(label: str) -> str:
    """Return a label with ``#`` in place of each number."""
    return re.sub(r"\d+", "#", label)
