"""Unpacks archives that tests bring or make."""

import tarfile
from pathlib import Path


def unpack(archive: Path, folder: Path, under: str = "") -> None:
    """Write the files of a tar whose names begin with ``under`` into ``folder``."""
    with tarfile.open(archive) as tar:
        tar.extractall(folder, [member for member in tar if member.name.startswith(under)])  # noqa: S202 - our own
