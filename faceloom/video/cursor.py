"""Keep a video decoder open between requests, so that reading further frames does not restart at a key frame.

Frames are identified by their index in ``Probe.pts_s``. A :class:`Probe` holds the properties and frame times of a file.
"""

from collections.abc import Iterator

import av

from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import Probe

_LOOKAHEAD_FRAMES = 4096
"""How many frames a cursor can continue beyond the last frame that was needed when it was created."""


class DecoderCursor:
    """An open decoder that moves forward through the frames of a video.

    Args:
        probed: The video. If it has a plan for repairing interlacing, the cursor can only reach the needed frames.
        needed: The ascending indices of the frames that are needed so far. The cursor starts at the first one.
        to_end: Let the cursor reach all later frames, because a new one would have to decode from the file's start.
    """

    def __init__(self, probed: Probe, needed: list[int], *, to_end: bool = False) -> None:
        self.position = needed[0]
        """The index of the first frame that the cursor has not passed yet."""
        num_frames = len(probed.pts_s)
        all_indices = range(needed[0], num_frames if to_end else min(num_frames, needed[-1] + _LOOKAHEAD_FRAMES))
        # Repairing an interlaced frame costs more than decoding it, so only the needed frames are produced then.
        reachable_indices = needed if probed.combing else [*all_indices]
        self._reachable_indices = {*reachable_indices}
        self._skippable_indices = set[int]()
        """The frames that the decoder may skip. The running decoder shares this set, so it is updated in place."""
        self._reader = FrameReader(probed)
        self._frames = self._reader.decode_frames(reachable_indices, self._reachable_indices, self._skippable_indices)

    @property
    def has_missed_seek(self) -> bool:
        """Whether the cursor found no key frame to start at, and decodes from the file's start."""
        return self._reader.has_missed_seek

    def can_reach(self, index: int) -> bool:
        """Return whether the frame with this index is still ahead of the cursor and within its range."""
        return index >= self.position and index in self._reachable_indices

    def skip_unneeded_frames(self, needed: list[int]) -> None:
        """Allow the decoder to skip the unneeded frames between the current position and the last needed frame.

        Frames from which others are predicted are still decoded.

        Args:
            needed: The ascending indices of the needed frames.
        """
        self._skippable_indices.clear()
        self._skippable_indices |= {*range(self.position, needed[-1])}.difference(needed)

    def advance(self, last_index: int) -> Iterator[tuple[int, av.VideoFrame]]:
        """Yield ``(index, frame)`` for the frames that are decoded on the way to ``last_index``.

        Frames that are skipped or cannot be decoded are left out. Iteration ends after the first frame at or beyond
        ``last_index``, or when the decoder has no more frames.
        """
        for index, frame in self._frames:
            self.position = index + 1
            yield index, frame
            if index >= last_index:
                return
        self._reachable_indices = set()
