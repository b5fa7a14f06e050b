"""What a run has taken from an earlier build, for its last words. No file has this."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from faceloom.host._plural import pluralize


@dataclass(frozen=True)
class ClipReuse:
    """How many results of one clip's analysis were ``reused`` and ``computed``.

    ``changed`` says that its source has other bytes now. ``damage`` is the message if its analysis could not be trusted.
    """

    reused: int = 0
    computed: int = 0
    changed: bool = False
    damage: str | None = None
    video: bool = False
    """Whether the sample of this decision has the video of an earlier one."""
    cannot_load: str | None = None
    """Why a flow worker could not load a network that it needed after all."""


@dataclass
class ReuseTally:
    """The :class:`ClipReuse` of all clips of a run."""

    clips: Counter[str] = field(default_factory=Counter)
    damage: str | None = None
    samples: int = 0
    videos: int = 0
    """How many of the ``samples`` were taken over."""

    def add(self, reuse: ClipReuse) -> None:
        """Count a clip."""
        self.damage = self.damage or reuse.damage
        if reuse.reused or not reuse.computed:
            self.clips["known"] += 1
        else:
            self.clips["damaged" if reuse.damage else "changed" if reuse.changed else "new"] += 1

    def add_sample(self, reuse: ClipReuse) -> None:
        """Count a sample."""
        self.samples += 1
        self.videos += reuse.video

    def update(self, other: "ReuseTally") -> None:
        """Count what ``other`` has counted."""
        self.clips += other.clips
        self.damage = self.damage or other.damage
        self.samples += other.samples
        self.videos += other.videos

    def format_summary(self, earlier: object) -> Iterator[str]:
        """The same in words, for the build ``earlier``."""
        clips = f"{self.clips['known']} of {pluralize(self.clips.total(), 'clip')}"
        samples = f"{self.videos} of {pluralize(self.samples, 'sample')}"
        yield f"reused the analysis of {clips} from {earlier}, and took over {samples}"
        causes = {
            "changed": "the source has changed",
            "new": "it has none with these settings",
            "damaged": self.damage,
        }
        for kind, cause in causes.items():
            if self.clips[kind]:
                yield f"note: analysed {pluralize(self.clips[kind], 'clip')} again: {cause}"
