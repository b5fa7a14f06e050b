"""Data structures for what a walk through the footage finds.

The key of a frame sequence is its folder if that is below the root and holds no other numbered images, and otherwise
the pattern of its file names.
"""

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field

from faceloom.curation.manifest.entries import LeftOut
from faceloom.curation.manifest.folders.names import escape_non_utf8, is_companion, is_hidden
from faceloom.storage.file_kinds import is_video


@dataclass(slots=True)
class FolderFiles:
    """The files of one folder.

    Attributes:
        prefix: What the keys of its files begin with. It is empty or ends with a slash.
    """

    prefix: str
    names: list[str]
    """The names of the files that no step of the walk has removed yet. Opened archives and the files that belong to
    ``sources`` are removed, and so are some that are left out, such as hidden files.

    The listing cache may share this list, so replace it instead of modifying it in place.
    """
    sources: dict[str, str] = field(default_factory=dict)
    """Maps name to key for the sources without a video's suffix, such as playlists, frame sequences and photos."""

    @property
    def is_hidden(self) -> bool:
        """Whether the folder is, or lies in, a hidden folder such as ``.git``."""
        return is_hidden(self.prefix)

    def list_videos(self) -> Iterator[tuple[str, str]]:
        """Yield ``(name, key)`` for each source: first the files with a video's suffix, except macOS's ``._NAME``
        files, and then the entries of ``sources``.
        """
        yield from ((name, self.prefix + name) for name in self.names if is_video(name) and not is_companion(name))
        yield from self.sources.items()

    def remove(self, names: Collection[str]) -> None:
        """Remove the given names from :attr:`names`, by replacing the list."""
        if names:
            self.names = [name for name in self.names if name not in names]


@dataclass
class FolderContents:
    """Everything that a walk found below one root.

    Attributes:
        root: The absolute path or URL at which the walk started.
        files_by_folder: The folders that had files, by path. Those inside archives come last.
        left_out: The files and folders that are not used, with the reasons.
        notes: Messages for the user about the listing as a whole.
    """

    root: str
    files_by_folder: dict[str, FolderFiles] = field(default_factory=dict)
    left_out: list[LeftOut] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    def leave_out(self, path: str, reason: str) -> None:
        """Report a path as left out, without removing it from ``files_by_folder``.

        It is named relative to the root, or by its last component if it is not below the root.
        """
        is_below_root = path.startswith(f"{self.root}/")
        self.left_out.append(
            LeftOut(escape_non_utf8(path[len(self.root) + 1 :] if is_below_root else path.rpartition("/")[2]), reason)
        )
