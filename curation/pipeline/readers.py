"""Keep the readers of a video's segments, so that samples are extracted from the frames that the analysis has decoded.

Skipping the spans without a usable face splits a segment into *sub-segments*.
"""

from faceloom.curation.analysis.faceless_spans import SKIPPED_KEY
from faceloom.curation.analysis.segment_reader import SegmentReader
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import Probe
from faceloom.video.shared_reader import SharedReader


class VideoReaders:
    """The readers that still have frames of one video in memory.

    Attributes:
        current: The reader of the segment that is being analysed, or was analysed last.
    """

    def __init__(self) -> None:
        self.current: SegmentReader | None = None
        self._segment_readers: list[SharedReader] = []
        """The readers of consecutive sub-segments. They share one cache."""
        self._was_transparent = False

    @property
    def has_transparency(self) -> bool:
        """Whether any frame that was decoded so far has transparent areas."""
        return self._was_transparent or (self.current is not None and self.current.has_transparency)

    def switch_to(self, footage: SegmentReader) -> None:
        """Make ``footage`` the current reader. This frees the previous one's frames, unless both read sub-segments."""
        previous = self.current
        if footage is previous:
            return
        self._was_transparent = self.has_transparency
        self.current = footage

        # A deinterlacing plan covers only the frames of its own sub-segment, which therefore cannot share a cache.
        is_shared = SKIPPED_KEY in footage.segment.statistics and footage.segment.probed.combing is None
        if is_shared and previous is not None and previous.reader in self._segment_readers:
            footage.reader.take_over_cache(previous.reader)
        else:
            self.forget_segments()
            # The previous reader may be used again later, so its memory is not freed by itself.
            if previous is not None:
                previous.reader.release()
        if is_shared:
            self._segment_readers.append(footage.reader)

    def forget_segments(self) -> None:
        """Drop the readers of earlier sub-segments, so that the next one starts with an empty cache."""
        self._segment_readers.clear()

    def get_frame_reader(self, probed: Probe) -> FrameReader:
        """Return a frame reader for one segment. If its reader from the analysis is left, frames may be cached."""
        readers = [*self._segment_readers, *([] if self.current is None else [self.current.reader])]
        return next((reader for reader in readers if reader.probe is probed), None) or FrameReader(probed)
