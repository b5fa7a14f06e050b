"""What the name of a file or a folder says."""

import os
import unicodedata

from faceloom.storage._file_kinds import is_video as is_video

UNLISTED_REASON = "cannot be listed, so its videos are missing"
_SYSTEM_FOLDERS = frozenset(
    {"@eadir", ".@__thumb", "#recycle", "@recycle", "$recycle.bin", "#snapshot", "@recently-snapshot"}
    | {"__macosx", ".appledouble"}
)
_OLD_BINS = ("RECYCLER", "RECYCLED")  # of Windows; in small letters, they are ordinary words


def is_hidden(path: str) -> bool:
    """Whether any part of a relative path begins with a dot."""
    return path.startswith(".") or "/." in path


def is_companion(name: str) -> bool:
    """Whether the file holds what macOS knows of another one. It writes such files to disks that are not its own."""
    return name.startswith("._")


def is_system_folder(name: str) -> bool:
    """Whether a NAS, macOS or Windows keeps its own files there."""
    return name.lower() in _SYSTEM_FOLDERS or name.startswith(".Trash") or name in _OLD_BINS


def normalise_nfc(name: str) -> str:
    """In Unicode's composed form, which macOS does not keep."""
    return unicodedata.normalize("NFC", name)


def escape_non_utf8(path: str) -> str:
    """With escapes for bytes that are not UTF-8."""
    return os.fsencode(path).decode("utf-8", "backslashreplace")
