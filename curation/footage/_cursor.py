"""A decoder that stays open between requests, so that reading on does not begin at a key frame again."""

from collections.abc import Iterator

import av

from faceloom.curation.footage.video import FrameReader, Probe

_REACH = 4096  # frames behind the last one that is needed at first


class DecoderCursor:
    """Goes forward through the frames of ``probed``, from the first of those that are ``needed`` (ascending)."""

    def __init__(self, probed: Probe, needed: list[int]) -> None:
        self.position = needed[0]
        """The first frame that has not gone by."""
        every = range(needed[0], min(len(probed.pts_s), needed[-1] + _REACH))
        coming = needed if probed._combing else [*every]  # repairing a frame costs more than decoding it
        self._coming = {*coming}
        self._needless = set[int]()
        self._frames = FrameReader(probed)._decode_frames(coming, self._coming, self._needless)

    def can_reach(self, index: int) -> bool:
        """Whether that frame is still to come."""
        return index >= self.position and index in self._coming

    def skip_unneeded_frames(self, needed: list[int]) -> None:
        """Up to the last of the ascending ``needed`` frames, decode only those others that they are made of."""
        self._needless.clear()
        self._needless |= {*range(self.position, needed[-1])}.difference(needed)

    def advance(self, last: int) -> Iterator[tuple[int, av.VideoFrame]]:
        """The frames that are decoded on the way to ``last``, with their indices. Those that cannot be are left out."""
        for index, frame in self._frames:
            self.position = index + 1
            yield index, frame
            if index >= last:
                return
        self._coming = set()
