"""Count what a run has reused from an earlier build (``--reuse``), for the summary that it prints at the end.

A run can reuse a video's *analysis* (its stored shots, faces, landmarks and results of measures) and the encoded video
of a sample. These counts are not written to the dataset.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from faceloom.host.messages.plural import pluralize


@dataclass(frozen=True)
class VideoReuse:
    """What was reused from an earlier build for one video, or for one of its samples.

    Attributes:
        num_reused: The number of analysis results that were reused.
        num_computed: The number of analysis results that had to be computed.
        changed: Whether the content of the source file has changed since the earlier build.
        damage: The error message, if the stored analysis is damaged and could not be trusted.
    """

    num_reused: int = 0
    num_computed: int = 0
    changed: bool = False
    damage: str | None = None
    video: bool = False
    """Whether the sample reuses the encoded video of an earlier sample."""
    cannot_load: str | None = None
    """The error message, if a flow worker had put off loading a model, then needed it, and could not load it."""


@dataclass
class ReuseTally:
    """The totals of the :class:`VideoReuse` reports of a run, or of a part of it.

    Attributes:
        clips: The number of videos by category. ``known`` videos reused some analysis or needed none. The others were
            analysed again, because the stored analysis was ``damaged``, the source had ``changed``, or they were
            ``new``.
        damage: The first message about a damaged analysis.
        samples: The number of samples.
    """

    clips: Counter[str] = field(default_factory=Counter)
    damage: str | None = None
    samples: int = 0
    videos: int = 0
    """The number of samples whose video was reused."""

    def add(self, reuse: VideoReuse) -> None:
        """Count an input video under the category that describes whether its analysis was reused."""
        self.damage = self.damage or reuse.damage
        if reuse.num_reused or not reuse.num_computed:
            self.clips["known"] += 1
        else:
            self.clips["damaged" if reuse.damage else "changed" if reuse.changed else "new"] += 1

    def add_sample(self, reuse: VideoReuse) -> None:
        """Count a sample, and whether its video was reused."""
        self.samples += 1
        self.videos += reuse.video

    def update(self, other: "ReuseTally") -> None:
        """Add the counts of another tally to this one."""
        self.clips += other.clips
        self.damage = self.damage or other.damage
        self.samples += other.samples
        self.videos += other.videos

    def format_summary(self, earlier: object) -> Iterator[str]:
        """Yield a line with the totals, and then a note for each reason why videos were analysed again.

        Args:
            earlier: How the text names the earlier build.
        """
        clips_text = f"{self.clips['known']} of {pluralize(self.clips.total(), 'video')}"
        samples_text = f"{self.videos} of {pluralize(self.samples, 'sample')}"
        yield f"reused the analysis of {clips_text} from {earlier}, and the encoded video of {samples_text}"
        causes = {
            "changed": "the video file has changed",
            "new": "the earlier build has no analysis with these settings",
            "damaged": self.damage,
        }
        for category, cause in causes.items():
            if self.clips[category]:
                yield f"note: analysed {pluralize(self.clips[category], 'video')} again: {cause}"
