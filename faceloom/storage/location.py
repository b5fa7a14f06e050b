"""Turn a string into the path of a file or a dataset: on this machine, at any URL that fsspec supports, or in an archive.

The path of a URL is a ``UPath`` (package universal_pathlib). It has the interface of ``pathlib``, so the same code
reads and lists local and remote files. :mod:`faceloom.storage.transfers` moves bytes to and from it.
"""

import os
from pathlib import Path
from typing import Any, cast

from faceloom.errors import UserError
from faceloom.storage.archives.names import split_member_path
from faceloom.storage.urls import is_remote, parse_path

AnyPath = str | os.PathLike[str]
"""What public functions accept as a path. :func:`location` converts it to a ``Path``."""


def location(text: AnyPath) -> Path:
    """Convert a string from a user or a manifest to a path. A path object keeps its storage options.

    Without a protocol, or with ``file://``, the result is a plain ``Path``. With any other protocol it is a ``UPath``,
    which has the interface of ``Path`` but is not a subclass. It is typed as a ``Path``, and :func:`is_remote` tells
    the two apart. ``ARCHIVE!/name`` means a member of a zip, tar or Parquet file. It is read-only, and counts as remote
    wherever the archive is. Remote storage is not contacted yet.

    Raises:
        UserError: For a protocol that is unknown or whose package is missing, for a chained URL, and for a URL with a
            password or a signature, because credentials must come from the environment.
    """
    if hasattr(text, "storage_options") and is_remote(cast(Path, text)):  # This is a ``UPath``.
        from faceloom.storage.literal_paths import make_literal  # Imported late, because local paths do not need it.

        return cast(Path, make_literal(cast(Any, text)))
    if not isinstance(text, str):
        return Path(text) if not hasattr(text, "iterdir") and isinstance(text, os.PathLike) else cast(Path, text)
    if archive_and_member := split_member_path(text):
        from faceloom.storage.archives.paths import MemberPath  # Slow to import, and rarely needed.

        return cast(Path, MemberPath(str(parse_path(archive_and_member[0])), "") / archive_and_member[1])
    return parse_path(text)


def local_path(text: AnyPath) -> Path:
    """Return the path of a file or folder that must be on this machine. Raises :class:`UserError` for a URL."""
    path = location(text)
    if is_remote(path):
        raise UserError(
            f"{path} is a URL, but this must be a file or folder on this machine; use a local one, and copy the data yourself"
        )
    return path
