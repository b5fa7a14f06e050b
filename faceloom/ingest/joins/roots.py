"""Decide whether an absolute path in a user's table means a video, although the video lies elsewhere now.

The path may be that of another machine, or it may be that of another corpus with a file of the same name. The two are
told apart by comparing *roots*. A path's root is what remains of its folder without the key's folders: for the key
``day1/a.mp4``, the root of ``/old/talks/day1/a.mp4`` is ``/old/talks``. Roots are compared as tuples of labels (see
:mod:`.labels`).

*Storage folders* are those named after a disk, a machine or a user's home.
"""

from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import cached_property

from faceloom.ingest.joins.entries import UserTableRow
from faceloom.ingest.joins.labels import (
    ABSOLUTE_PATH_PATTERN,
    fold_label,
    list_distinctive_labels,
    list_portable_labels,
)
from faceloom.ingest.joins.video_index import VideoIndex
from faceloom.ingest.names import loosen_name
from faceloom.tables.caption_tables import normalise_source_path


class PathChecker:
    """Checks the absolute paths of one table against the videos that have their names."""

    def __init__(self, entries: Sequence[UserTableRow], index: VideoIndex) -> None:
        self._entries = entries
        self._index = index
        self._with_storage = _RootComparer(entries, index, list_distinctive_labels)
        self._without_storage = _RootComparer(entries, index, list_portable_labels)
        self._verdicts: dict[tuple[str, str, str, bool], bool | None] = {}

    def check(self, folder: str, video: int) -> bool | None:
        """Return whether the folder of an absolute path is where a video comes from, or None if nothing shows either."""
        place = self._index.get_place(video)
        if folder == place.path_folder:
            return True
        stated_root = strip_key_folders(folder, place.key_folder)
        own_root = strip_key_folders(place.path_folder, place.key_folder)
        key = stated_root, own_root, place.dataset, bool(place.key_folder)
        if key not in self._verdicts:
            verdict = self._with_storage.compare(stated_root, own_root, place.dataset)
            if verdict is None and place.key_folder:
                verdict = True  # The folders of the key have confirmed the path already.
            elif verdict is False and self._may_have_moved(stated_root, own_root, place.dataset):
                verdict = None
            self._verdicts[key] = verdict
        return self._verdicts[key]

    def is_storage_incidental(self, folder: str) -> bool:
        """Return whether the storage folders in a folder's path neither pick out a corpus nor tell files apart."""
        return not (len(self._roots_by_corpus) > 1 and self._find_corpora(folder)) and not self._needs_storage

    @cached_property
    def _needs_storage(self) -> bool:
        """Whether storage folders may be all that tells two files apart, as with a ``001.mp4`` on each of two disks."""
        if self._index.has_repeated_keys:
            return True
        folders_by_identity: dict[tuple[object, ...], list[tuple[str, ...]]] = {}
        for entry in self._entries:
            paths = [normalise_source_path(name).rpartition("/") for name in entry.names.values()]
            folders = [folder for folder, _, _ in paths]
            folders += [normalise_source_path(cell.text) for cell in entry.context.groups if cell.kind == "folder"]
            identity = *(loosen_name(file) for _, _, file in paths), *map(list_portable_labels, folders)
            full_folders = list(map(list_distinctive_labels, folders))
            if folders_by_identity.setdefault(identity, full_folders) != full_folders:
                return True
        return False

    def _may_have_moved(self, stated_root: str, own_root: str, dataset: str) -> bool:
        """Return whether only storage folders speak against a video, which may then have been moved between them."""
        return (
            self._without_storage.compare(stated_root, own_root, dataset) is not False
            and self._find_corpora(stated_root) <= {fold_label(dataset)}
            and not self._needs_storage
        )

    def _find_corpora(self, folder: str) -> set[str]:
        """Return the labels of the datasets whose name is in a folder's path, or whose root is that folder.

        Storage folders count here, because a corpus may have a disk to itself, whose name then identifies the corpus.
        """
        labels = list_distinctive_labels(folder)
        return {corpus for corpus, roots in self._roots_by_corpus.items() if corpus in labels or labels in roots}

    @cached_property
    def _roots_by_corpus(self) -> dict[str, set[tuple[str, ...]]]:
        """The roots of each dataset by its label, except for datasets that are just named after a disk or a machine."""
        roots_by_corpus = defaultdict[str, set[tuple[str, ...]]](set)
        for place in self._index.places:
            if list_portable_labels(place.dataset) == list_distinctive_labels(place.dataset):
                root = strip_key_folders(place.path_folder, place.key_folder)
                roots_by_corpus[fold_label(place.dataset)].add(list_distinctive_labels(root))
        return roots_by_corpus


class _RootComparer:
    """Compares the roots in a table's paths with those of videos.

    Args:
        list_labels: Returns the labels that count in a folder's path.
    """

    def __init__(
        self, entries: Sequence[UserTableRow], index: VideoIndex, list_labels: Callable[[str], tuple[str, ...]]
    ) -> None:
        self._entries = entries
        self._index = index
        self._list_labels = list_labels

    def compare(self, stated_root: str, own_root: str, dataset: str) -> bool | None:
        """Return whether the root in a table's path is a video's root or dataset, or None if nothing shows either."""
        # ``num_shared`` is the number of innermost folders in which the stated root agrees with the video's root, or
        # with the name of its dataset. ``video_labels`` has the innermost label of each of these two.
        stated = self._list_labels(stated_root)
        video_spellings = self._list_labels(own_root), self._list_labels(dataset)
        num_shared = max(_count_shared_ending(stated, spelling) for spelling in video_spellings)
        if num_shared < len(stated) and stated[-num_shared - 1 :] in self._root_endings:
            return False  # The path agrees for longer with the root of other videos.
        video_labels = {spelling[-1] for spelling in video_spellings if spelling}
        if num_shared or not video_labels.isdisjoint(stated):
            return True
        if not self._datasets.isdisjoint(stated):
            return False

        # Suppose that the video lies in a folder ``feb``, and this path in /old/jan. If other rows of the table have
        # /old/feb, then jan and feb are two corpora, and the path does not mean the video. Roots without a common
        # parent are no such evidence, because they may be two disks whose files were brought together.
        min_parent_length = 1 if len(stated) > 1 else 0
        parents = (stated[:length] for length in range(min_parent_length, len(stated)))
        if any((*parent, label) in self._stated_folders for parent in parents for label in video_labels):
            return False

        # A root of only common folders, such as /data/videos, has no labels, and fits any video.
        return None if stated else True

    @cached_property
    def _datasets(self) -> set[str]:
        """The labels of the ledger's datasets."""
        return set(map(fold_label, self._index.datasets))

    @cached_property
    def _stated_folders(self) -> set[tuple[str, ...]]:
        """The folders of the table's absolute paths, and all their parents, as labels."""
        names = (normalise_source_path(name) for entry in self._entries for name in entry.names.values())
        folders = {name.rpartition("/")[0] for name in names if ABSOLUTE_PATH_PATTERN.match(name)}
        return {labels[: length + 1] for labels in map(self._list_labels, folders) for length in range(len(labels))}

    @cached_property
    def _root_endings(self) -> set[tuple[str, ...]]:
        """Every ending of the roots and the datasets of all videos, as labels."""
        folders = {
            folder
            for place in self._index.places
            for folder in (place.dataset, strip_key_folders(place.path_folder, place.key_folder))
        }
        roots = set(map(self._list_labels, folders))
        return {root[start:] for root in roots for start in range(len(root))}


def strip_key_folders(folder: str, key_folder: str) -> str:
    """Return a folder's path without as many folders at its end as the folder of a key has."""
    return folder.rsplit("/", key_folder.count("/") + 1)[0] if key_folder else folder


def _count_shared_ending(first: Sequence[str], second: Sequence[str]) -> int:
    """Return the number of items at the end of two sequences that are equal."""
    pairs = zip(reversed(first), reversed(second), strict=False)
    return next((count for count, (left, right) in enumerate(pairs) if left != right), min(len(first), len(second)))
