"""Decide whether a video is in the dataset, the folder or with the person that a row of a user's table states.

A dataset, a folder and a named person fit a video or they do not. If the ledger names nobody for a video, a person can
only be compared with its folders, which need not be named after people. Such a person *excludes* the video only if
there is evidence that they are:

- the word fits another video, or
- another word of the same column fits this video, or
- the word differs from one of this video's only in its digits, as ``Actor_03`` does from ``Actor_01``.

Otherwise the word is *unconfirmed*: the video stays a candidate, and the user is told.

*Storage folders* (disks, machines and users' homes) change when files are moved. So one that does not fit is only
unconfirmed. The exception is a storage folder that may be needed to tell corpora or files apart, as when each of two
disks has a ``001.mp4``.

A label is the name of a group after :func:`fold_label`.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache, cached_property, lru_cache

from faceloom.ingest.joins.entries import GroupCell, GroupKind, UserTableRow
from faceloom.ingest.joins.labels import (
    ABSOLUTE_PATH_PATTERN,
    COMMON_FOLDERS,
    fold_label,
    list_distinctive_labels,
    list_portable_labels,
    split_labels,
)
from faceloom.ingest.joins.roots import PathChecker
from faceloom.ingest.joins.video_index import VideoIndex, VideoPlace
from faceloom.tables.caption_tables import normalise_source_path


@dataclass(eq=False)
class Candidates:
    """The videos that a name may mean.

    A name such as ``001.mp4`` may fit a large part of a corpus and occur in as many rows. So each division of the videos
    by a column is computed once, and kept here.
    """

    videos: list[int]
    by_label: dict[str, dict[str | None, "Candidates"]] = field(default_factory=dict)
    """For each heading, the videos that each of its labels fits. Those that none fits are under None."""
    by_shape: dict[str, "Candidates"] = field(default_factory=dict)
    """For each result of :func:`_mask_digits`, the videos that have no label of that shape."""
    unnamed: "Candidates | None" = None
    """The videos for which the ledger names nobody, once they have been looked for."""


class GroupFilter:
    """Narrows candidates by the groups that the entries of one table state.

    Args:
        people_by_video: The labels of the people that the ledger names for each video. Videos without any are omitted.
    """

    def __init__(
        self,
        entries: Sequence[UserTableRow],
        index: VideoIndex,
        paths: PathChecker,
        people_by_video: Mapping[int, set[str]],
    ) -> None:
        self._entries = entries
        self._index = index
        self._people_by_video = people_by_video
        self._paths = paths
        self._list_deciding_labels_cached = cache(self._list_deciding_labels)

    def filter_by_cell(
        self, candidates: Candidates, cell: GroupCell, *, trusts_folders: bool
    ) -> tuple[Candidates, bool]:
        """Return the candidates that a cell does not exclude, and whether it is confirmed for them.

        Args:
            trusts_folders: Whether a video's folders can contradict the cell's folder or person. Otherwise only the
                people in the ledger can.
        """
        labels = _list_cell_labels(cell)
        is_confirmed = False

        # Most names fit one video, and dividing that is a waste if it is in the group.
        if len(candidates.videos) == 1 and self._list_video_labels(candidates.videos[0], cell.kind).issuperset(labels):
            return candidates, bool(labels)
        if cell.kind == "dataset" and labels:
            return self._divide(candidates, cell).get(labels[0], Candidates([])), True
        if cell.kind == "person" and labels:
            return self._filter_by_person(candidates, cell, labels[0], trusts_folders=trusts_folders)

        # A cell may hold several folders. Go from the innermost outwards, and keep the candidates that each label fits.
        # If an outer folder of an absolute path fits none, stop, because the rest may be those of another machine.
        deciding_labels = self._list_deciding_labels_cached(cell)
        for position, label in enumerate(reversed(deciding_labels)):
            by_label = self._divide(candidates, cell)
            if label in by_label:
                candidates = by_label[label]
                is_confirmed = True
            elif position and ABSOLUTE_PATH_PATTERN.match(normalise_source_path(cell.text)):
                break
            elif trusts_folders:
                return Candidates([]), False

        # A cell whose innermost folder was skipped as a storage folder, like node02 in /lab/node02, stays unconfirmed
        # even if its outer folders fit.
        return candidates, is_confirmed and labels[-1] in deciding_labels

    def _filter_by_person(
        self, candidates: Candidates, cell: GroupCell, label: str, *, trusts_folders: bool
    ) -> tuple[Candidates, bool]:
        """Return the candidates that a person's label does not exclude, and whether it is confirmed for them."""
        by_label = self._divide(candidates, cell)
        if label in by_label:
            return by_label[label], True
        if not trusts_folders:
            return self._drop_named(candidates), False

        # These are the three kinds of evidence in the module's docstring.
        if label in self._person_labels or None not in by_label:
            return Candidates([]), False
        return self._drop_siblings(self._drop_named(by_label[None]), label), False

    def _list_deciding_labels(self, cell: GroupCell) -> list[str]:
        """Return the labels of a cell, without the storage folders that must not exclude a video."""
        labels = _list_cell_labels(cell)
        if cell.kind == "folder":
            folder = normalise_source_path(cell.text)
            storage_labels = set(list_distinctive_labels(folder)).difference(list_portable_labels(folder))
            if storage_labels and self._paths.is_storage_incidental(folder):
                return [label for label in labels if label not in storage_labels or label in self._key_labels]
        return labels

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

    def _drop_named(self, candidates: Candidates) -> Candidates:
        """Return the candidates without those for which the ledger names a person."""
        if candidates.unnamed is None:
            candidates.unnamed = Candidates(
                [video for video in candidates.videos if video not in self._people_by_video]
            )
        return candidates.unnamed

    def _drop_siblings(self, candidates: Candidates, label: str) -> Candidates:
        """Return the candidates without those whose dataset or key folder differs from a person's label only in digits."""
        shape = _mask_digits(label)
        if shape in (label, "#"):  # Without digits there is no sibling, and a bare number may count anything.
            return candidates
        if shape not in candidates.by_shape:
            videos = [
                video
                for video in candidates.videos
                if shape not in map(_mask_digits, _list_place_labels(self._index.get_place(video), "person"))
            ]
            candidates.by_shape[shape] = Candidates(videos)
        return candidates.by_shape[shape]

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

    @cached_property
    def _stated_labels(self) -> dict[str, set[str]]:
        """The deciding labels that occur in each column of the table."""
        labels_by_heading = defaultdict[str, set[str]](set)
        for cell in {cell for entry in self._entries for cell in entry.context.groups}:
            labels_by_heading[cell.heading].update(self._list_deciding_labels_cached(cell))
        return labels_by_heading

    @cached_property
    def _key_labels(self) -> set[str]:
        """The labels of all folders in the source keys."""
        return _collect_labels(self._index.key_folders)

    @cached_property
    def _datasets(self) -> set[str]:
        """The labels of the ledger's datasets."""
        return set(map(fold_label, self._index.datasets))

    @cached_property
    def _people(self) -> set[str]:
        """The labels of the ledger's people."""
        return set[str]().union(*self._people_by_video.values())

    @cached_property
    def _person_labels(self) -> set[str]:
        """The labels by which a column of people may describe any video."""
        folders = (folder for place in self._index.places for folder in (place.dataset, place.key_folder))
        return _collect_labels(folders) | self._people


def _collect_labels(folders: Iterable[str]) -> set[str]:
    """Return the labels of all folders in some paths."""
    return {label for folder in set(folders) for label in split_labels(folder)}


@lru_cache(1 << 16)
def _list_cell_labels(cell: GroupCell) -> list[str]:
    """Return the labels in a cell. Only a folder may have several, and its common ones then do not count."""
    labels = split_labels(normalise_source_path(cell.text)) if cell.kind == "folder" else [fold_label(cell.text)]
    return [label for label in labels if label and (len(labels) == 1 or label not in COMMON_FOLDERS)]


@lru_cache(1 << 16)
def _list_place_labels(place: VideoPlace, kind: GroupKind) -> set[str]:
    """Return the labels of a place. The folders above the root are not taken for people, since one is the user's home."""
    return _collect_labels([place.dataset, place.key_folder, "" if kind == "person" else place.path_folder])


def _mask_digits(label: str) -> str:
    """Return a label with ``#`` in place of each number."""
    return re.sub(r"\d+", "#", label)
