"""What the name of a file or a folder says."""

import os
import unicodedata

# fmt: off
VIDEO_SUFFIXES = frozenset({
    ".264", ".265", ".266", ".360", ".3g2", ".3gp", ".3gp2", ".3gpp", ".asf", ".avc", ".avi", ".dif", ".divx", ".dv",
    ".dvr-ms", ".f4v", ".flv", ".gxf", ".h264", ".h265", ".h266", ".h26l", ".hevc", ".insv", ".ismv", ".ivf", ".m1v",
    ".m2p", ".m2t", ".m2ts", ".m2v", ".m4v", ".mj2", ".mjpeg", ".mjpg", ".mk3d", ".mkv", ".mod", ".mov", ".mp4", ".mp4v",
    ".mpe", ".mpeg", ".mpg", ".mqv", ".mts", ".mxf", ".nut", ".obu", ".ogm", ".ogv", ".qt", ".rm", ".rmvb", ".tod", ".tp",
    ".trp", ".ts", ".vob", ".vro", ".vvc", ".webm", ".wmv", ".wtv", ".y4m",
})
"""Of the containers that curation opens (``footage/containers.py``), as cameras, recorders and FFmpeg spell them."""
# fmt: on

UNLISTED = "cannot be listed, so its videos are missing"
_SYSTEM_FOLDERS = frozenset(
    {"@eadir", ".@__thumb", "#recycle", "@recycle", "$recycle.bin", "#snapshot", "@recently-snapshot"}
    | {"__macosx", ".appledouble"}
)


def is_video(path: str) -> bool:
    """Whether the name is that of a video."""
    stem, _, suffix = path.rpartition("/")[2].rpartition(".")
    return bool(stem) and f".{suffix.lower()}" in VIDEO_SUFFIXES


def is_companion(name: str) -> bool:
    """Whether the file holds what macOS knows of another one. It writes such files to disks that are not its own."""
    return name.startswith("._")


def is_system_folder(name: str) -> bool:
    """Whether a NAS, macOS or Windows keeps its own files there."""
    return name.lower() in _SYSTEM_FOLDERS or name.startswith(".Trash")


def compose(name: str) -> str:
    """In Unicode's composed form, which macOS does not keep."""
    return unicodedata.normalize("NFC", name)


def escape(path: str) -> str:
    """With escapes for bytes that are not UTF-8."""
    return os.fsencode(path).decode("utf-8", "backslashreplace")
