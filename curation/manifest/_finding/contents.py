"""What a walk finds."""

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field

from faceloom.curation.manifest._finding.names import escape_non_utf8, is_companion, is_hidden, is_video
from faceloom.curation.manifest.adapters.entries import LeftOut


@dataclass(slots=True)
class FolderFiles:
    """A folder. The keys of its files begin with ``prefix``, which is empty or ends with a slash."""

    prefix: str
    names: list[str]
    """Its files, except archives and whatever belongs to ``sources``. The survey shares the list: replace it."""
    sources: dict[str, str] = field(default_factory=dict)
    """Name → key, for the sources whose names are not those of videos."""

    @property
    def is_hidden(self) -> bool:
        """Whether it lies in a folder such as ``.git``."""
        return is_hidden(self.prefix)

    def list_videos(self) -> Iterator[tuple[str, str]]:
        """The name and the key of each source."""
        yield from ((name, self.prefix + name) for name in self.names if is_video(name) and not is_companion(name))
        yield from self.sources.items()

    def remove(self, names: Collection[str]) -> None:
        """Take these out of ``names``."""
        if names:
            self.names = [name for name in self.names if name not in names]


@dataclass
class FolderContents:
    """The ``places`` below ``root`` by their paths; those in archives come last."""

    root: str
    places: dict[str, FolderFiles] = field(default_factory=dict)
    left_out: list[LeftOut] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    def leave_out(self, path: str, reason: str) -> None:
        """Report ``path``."""
        below = path.startswith(f"{self.root}/")
        self.left_out.append(
            LeftOut(escape_non_utf8(path[len(self.root) + 1 :] if below else path.rpartition("/")[2]), reason)
        )
