"""Count the videos that a run has finished, for its progress display. A long video is several entries of the manifest."""

from collections.abc import Mapping, Sequence, Set

import numpy as np
from numpy.typing import NDArray


class VideoCounter:
    """Counts a video as finished once all its entries are.

    Args:
        sources_by_block: The hash of each entry's source video, by block number. It must not be empty.
        done_blocks: The blocks whose entries are finished already.

    Attributes:
        num_videos: The number of videos in all blocks.
        num_finished: The number of those that are finished.
    """

    def __init__(self, sources_by_block: Mapping[int, NDArray[np.uint64]], done_blocks: Set[int]) -> None:
        self._sources_by_block = sources_by_block
        self._sources = np.unique(np.concatenate(list(sources_by_block.values())))
        self._num_entries_left = np.zeros(len(self._sources), np.int64)
        for block in sources_by_block.keys() - done_blocks:
            np.add.at(self._num_entries_left, self._sources.searchsorted(sources_by_block[block]), 1)
        self._video_by_entry: dict[str, int] = {}
        self.num_videos = len(self._sources)
        self.num_finished = int((self._num_entries_left == 0).sum())

    def open_block(self, block: int, clip_ids: Sequence[str]) -> None:
        """Record the ids of a block's entries, in their order."""
        videos = self._sources.searchsorted(self._sources_by_block[block])
        self._video_by_entry.update(zip(clip_ids, videos.tolist(), strict=True))

    def finish_entry(self, clip_id: str) -> None:
        """Count an entry as finished, unless it is counted already."""
        if (video := self._video_by_entry.pop(clip_id, None)) is not None:
            self._num_entries_left[video] -= 1
            self.num_finished += int(self._num_entries_left[video] == 0)
