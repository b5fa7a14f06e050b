"""The interface through which an export gets its clips from the frames that a face worker has decoded anyway."""

from typing import Protocol

from faceloom.curation.clock import StepClock
from faceloom.curation.extraction.drafts import Draft
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.fetch import LastSourceCache
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import Probe


class EarlyExtractionHook(Protocol):
    """What a face worker calls for each draft of a build that also exports clips."""

    def extract(
        self, clip: Clip, sources: LastSourceCache, draft: Draft, probed: Probe, reader: FrameReader, clock: StepClock
    ) -> Draft:
        """Return the draft with its exported clip attached, while the reader may still have the frames in memory."""

    def store(self, draft: Draft, checksum: str | None) -> Draft:
        """Store the attached clip under the ``file_checksum`` of its source, and return the draft without it."""
