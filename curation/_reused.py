"""What a run has taken from an earlier build, for its last words. No file has this."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from faceloom.host._plural import counted


@dataclass(frozen=True)
class Reuse:
    """How many results of one clip's analysis were ``reused`` and ``computed``.

    ``changed`` says that its source has other bytes now. ``damage`` is the message if its analysis could not be trusted.
    """

    reused: int = 0
    computed: int = 0
    changed: bool = False
    damage: str | None = None


@dataclass
class ReuseTally:
    """The :class:`Reuse` of all clips of a run."""

    clips: Counter[str] = field(default_factory=Counter)
    damage: str | None = None

    def add(self, reuse: Reuse) -> None:
        """Count a clip."""
        self.damage = self.damage or reuse.damage
        if reuse.reused or not reuse.computed:
            self.clips["known"] += 1
        else:
            self.clips["damaged" if reuse.damage else "changed" if reuse.changed else "new"] += 1

    def lines(self, earlier: object) -> Iterator[str]:
        """The same in words, for the build ``earlier``."""
        yield f"reused the analysis of {self.clips['known']} of {counted(self.clips.total(), 'clip')} from {earlier}"
        causes = {
            "changed": "the source has changed",
            "new": "it has none with these settings",
            "damaged": self.damage,
        }
        for kind, cause in causes.items():
            if self.clips[kind]:
                yield f"note: analysed {counted(self.clips[kind], 'clip')} again: {cause}"
