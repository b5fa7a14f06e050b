"""Tell a name that a dataset really lacks from a *near miss*, which may mean one of its videos but does not match it.

``measure --table --skip-unknown`` skips only the former, because the table may mark the videos of a test set, and a
video whose row is skipped would then be trained on. A name is no near miss if the video that it resembles has a row of
its own, since the table then tells the two apart.

A video's *namesakes* are the videos with the same file name.
"""

from collections import Counter
from collections.abc import Iterable, Sequence, Set
from functools import cached_property
from typing import NamedTuple

from faceloom.ingest.joins.entries import GroupCell
from faceloom.ingest.joins.labels import fold_label, split_labels
from faceloom.ingest.joins.roots import strip_key_folders
from faceloom.ingest.joins.video_index import NUMBER_PATTERN, VideoIndex
from faceloom.ingest.names import loosen_name


class MissVerdict(NamedTuple):
    """A clause that says what an unmatched name resembles and what to do, and whether the name is a near miss."""

    hint: str = ""
    is_near_miss: bool = False


class NearMissFinder:
    """Judges the unmatched names of one table.

    Args:
        matched_videos: The videos that other entries have matched.
        names: The normalised name and the groups of each entry. They are read only if they are needed.
    """

    def __init__(
        self, index: VideoIndex, matched_videos: Set[int], names: Iterable[tuple[str, tuple[GroupCell, ...]]]
    ) -> None:
        self._index = index
        self._matched_videos = matched_videos
        self._names = names

    def judge_name(self, name: str) -> MissVerdict:
        """Judge a normalised name that matches no video."""
        index = self._index
        if name.rstrip("/").rpartition("/")[2].casefold() in index.key_folders:
            return MissVerdict("is a folder; list its videos instead", is_near_miss=True)
        path_parts = loosen_name(name).split("/")
        file_name = path_parts[-1]
        if namesakes := index.by_end.get(file_name):
            tails = ("/".join(path_parts[start:]) for start in range(len(path_parts)))
            suspects = next(filter(None, map(index.by_key.get, tails)), None)

            # Unless the name ends with a whole key, only its file name speaks for a video. That says nothing in a
            # corpus where each folder has a 001.mp4.
            if not suspects and (self._is_repeated(file_name) or (len(namesakes) > 1 and file_name.isdigit())):
                return MissVerdict()
            return self._judge("is in a different folder from {}", suspects or namesakes)
        if (number_match := NUMBER_PATTERN.fullmatch(file_name)) and (videos := index.by_number.get(number_match[2])):
            return self._judge("differs from {} in its leading zeros", videos)
        if files := index.list_youtube_files(name):
            return self._judge("has the same YouTube id as {}", [video for video, _ in files])
        if videos := index.list_similar_videos(file_name):
            return self._judge("is spelt nearly like {}", videos)
        return MissVerdict()

    def judge_exclusion(self, name: str, heading: str, videos: Sequence[int], cell: GroupCell) -> MissVerdict:
        """Judge a normalised name that some videos have, although they are not in one of the entry's groups.

        Args:
            heading: The heading of the name's column.
            cell: The cell that excludes the videos. For an absolute path, it holds the path's folder.
        """
        video = self._choose_suspect(videos)
        place = self._index.get_place(video)
        video_name = self._index.show(video, with_dataset=True)
        if cell.heading != heading:
            doubt = (
                f"has the {cell.heading} {cell.text!r}, unlike {video_name}; if it refers to that video, correct the "
                f"cell, or rename the column {cell.heading!r} so that it is ignored"
            )
        else:
            root = strip_key_folders(cell.text, place.key_folder)
            doubt = (
                f"is in a different folder from {video_name}; if the files have moved, remove {f'{root}/'!r} from the "
                "paths to match by name alone"
            )

        # The row is taken to be about another file, and so is no near miss, in two cases. Its cell names a dataset or a
        # folder of the ledger in which this video is not. Or the cell is a folder or a person, and equal file names are
        # to be expected, because the name is a number or the table has it in several places.
        other_labels = set(split_labels(cell.text)).difference(*map(split_labels, place))
        file_name = loosen_name(name.rpartition("/")[2])
        is_other_file = not other_labels.isdisjoint(self._group_labels) or (
            cell.kind != "dataset" and (file_name.isdigit() or self._is_repeated(file_name))
        )
        return MissVerdict(doubt, video not in self._matched_videos and not is_other_file)

    def _judge(self, template: str, videos: Sequence[int]) -> MissVerdict:
        """Return the verdict for a name that resembles some videos. The template says how, given the name of one."""
        video = self._choose_suspect(videos)
        doubt = f"{template.format(self._index.show(video))}; if it refers to that video, use that name"
        return MissVerdict(doubt, video not in self._matched_videos)

    def _choose_suspect(self, videos: Sequence[int]) -> int:
        """Return the first of some videos that no entry has matched, or else the first one."""
        return next((video for video in videos if video not in self._matched_videos), videos[0])

    def _is_repeated(self, file_name: str) -> bool:
        """Return whether the table has a loose file name in several folders or groups."""
        return self._num_places_by_file_name[file_name] > 1

    @cached_property
    def _num_places_by_file_name(self) -> Counter[str]:
        places = {(loosen_name(name), groups) for name, groups in self._names}
        return Counter(name.rpartition("/")[2] for name, _ in places)

    @cached_property
    def _group_labels(self) -> set[str]:
        """The labels of the ledger's datasets, and of the folders in its source keys."""
        return set(map(fold_label, self._index.group_names))
