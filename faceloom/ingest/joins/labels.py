"""Turn the names of datasets, folders and people into *labels*, which can be compared, and recognise kinds of names."""

import re
from functools import lru_cache

from faceloom.text.cells import plain

ABSOLUTE_PATH_PATTERN = re.compile(r"/|\w+:/")
"""Matches the start of an absolute path or a URL, after backslashes have become slashes."""
COMMON_FOLDERS = {
    *("videos", "video", "clips", "data", "dataset", "datasets", "raw", "footage", "media", "files", "mp4"),
    *("download", "downloads", "input", "output"),
}
"""The labels of folders that any corpus may have, and that therefore say nothing about which one a path is from."""
_MOUNT_PATTERN = re.compile(
    r"""
    ^(?:[a-z]:)?
    (?:/(?:mnt(?:/[a-z])?|media|volumes|net|nfs|gpfs|lustre|cluster|scratch|srv|export)\d*(?=/|$))*
    (?:/(?:home\d*|users)/[^/]+ | /(?:data|drive|vol|volume|storage|host|gpu|user)[-_ ]?\d+(?=/|$))?
    """,
    re.IGNORECASE | re.VERBOSE,
)
"""Matches a mount point or a home folder at the start of a path. Further down, ``user1`` or ``vol1`` may be an actor or a
part of a download.
"""
_DEVICE_PATTERN = re.compile(
    r"(?<![a-z])(?:disk|ssd|hdd|nvme|raid|nas|usb|(?:gpu|cpu|compute)?node|server|machine|worker)[a-z]?(?![a-z])",
    re.IGNORECASE,
)
"""Finds a word by which a folder is named after a disk or a machine, as ``disk2``, ``ssdB`` and ``gpu-node-01`` are."""


@lru_cache(1 << 16)
def fold_label(text: str) -> str:
    """Return the label of a name. Letter case, punctuation and leading zeros do not count, nor pandas' ``.0``."""
    return plain(re.sub(r"(?<!\d)0+(?=\d)", "", text.removesuffix(".0")))


def split_labels(folder: str) -> list[str]:
    """Return the label of each folder in a path, the outermost first."""
    return [label for name in folder.split("/") if (label := fold_label(name))]


@lru_cache(1 << 16)
def list_distinctive_labels(folder: str) -> tuple[str, ...]:
    """Return the labels of a folder's path, without the common ones."""
    return tuple(label for label in split_labels(folder) if label not in COMMON_FOLDERS)


@lru_cache(1 << 16)
def list_portable_labels(folder: str) -> tuple[str, ...]:
    """Return the result of :func:`list_distinctive_labels` without the *storage folders*.

    These are named after a disk, a machine or a user's home. They say where files are kept, and not what they show.
    """
    names = _MOUNT_PATTERN.sub("", folder).split("/")
    return list_distinctive_labels("/".join(name for name in names if not _DEVICE_PATTERN.search(name)))
