"""Classify files and folders by their names, and normalise names for comparison and display."""

import os
import unicodedata

UNLISTED_REASON = "cannot be listed, so its videos are missing"
"""The reason that is reported for a folder that cannot be listed."""
_SYSTEM_FOLDERS = frozenset(
    {"@eadir", ".@__thumb", "#recycle", "@recycle", "$recycle.bin", "#snapshot", "@recently-snapshot"}
    | {"__macosx", ".appledouble"}
)
"""The lower-case names of the folders in which systems keep previews, deleted files, snapshots or metadata."""
_OLD_RECYCLE_BINS = ("RECYCLER", "RECYCLED")
"""The recycle bins of old Windows versions. They must be in upper case, because otherwise they are ordinary words."""


def is_hidden(path: str) -> bool:
    """Return whether any component of a relative path begins with a dot."""
    return path.startswith(".") or "/." in path


def is_companion(name: str) -> bool:
    """Return whether a file is a ``._NAME`` file, in which macOS stores another file's metadata on foreign file systems."""
    return name.startswith("._")


def is_system_folder(name: str) -> bool:
    """Return whether a folder name is one that a NAS, macOS or Windows uses for its own files."""
    return name.lower() in _SYSTEM_FOLDERS or name.startswith(".Trash") or name in _OLD_RECYCLE_BINS


def normalise_nfc(name: str) -> str:
    """Return a name in Unicode's composed form (NFC), which macOS does not preserve."""
    return unicodedata.normalize("NFC", name)


def escape_non_utf8(path: str) -> str:
    """Return a path with backslash escapes for the bytes that are not valid UTF-8."""
    return os.fsencode(path).decode("utf-8", "backslashreplace")
