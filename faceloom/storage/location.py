"""Where a file or a dataset lies: on this machine, or behind any URL that fsspec supports.

A remote path is a ``UPath`` (package universal_pathlib). It has the interface of ``pathlib``, so the same code reads and
lists both. :mod:`faceloom.storage.transfers` moves bytes to and from it.
"""

import os
import re
from pathlib import Path, PurePath
from typing import Any, cast

import fsspec  # type: ignore[import-untyped]

from faceloom.errors import UserError
from faceloom.storage._archives.names import split_member
from faceloom.storage.storage_errors import holds_secret, is_transient, scrubbed

AnyPath = str | os.PathLike[str]
"""What public functions take as a path. :func:`location` makes a ``Path`` of it."""

_URL = re.compile(r"([a-zA-Z][a-zA-Z0-9+.:-]*)://")
_PACKAGES = {
    "s3": "'s3fs>=2026.3'",
    "s3a": "'s3fs>=2026.3'",
    "gs": "gcsfs",
    "gcs": "gcsfs",
    "abfs": "adlfs",
    "az": "adlfs",
}
# s3fs transfers parts of 50 MiB and would hold ten of them. botocore would add its own retries to those of s3fs: 25 requests
# for each of ours, to a storage that asks for fewer.
_S3 = {"max_concurrency": 2, "config_kwargs": {"retries": {"total_max_attempts": 1}}}
_OPTIONS: dict[str, dict[str, Any]] = {"s3": _S3, "s3a": _S3}


def location(text: AnyPath) -> Path:
    """Return the path that a string of a user or a manifest means. A path, such as an option's default, is returned as it is.

    Without a protocol, or with ``file://``, the result is a plain ``Path``. With any other protocol it is a ``UPath``, which
    has the interface of ``Path`` but is no subclass. It is typed as a ``Path``, and :func:`is_remote` tells the two apart.
    ``ARCHIVE!/name`` means a member of a zip or tar, which can only be read, and counts as remote wherever the archive lies.
    The storage is not contacted yet. Raises :class:`UserError` for a protocol that is unknown or whose package is missing,
    for chained URLs, and for a URL with a password or a signature, because credentials must come from the environment.
    """
    if not isinstance(text, str):
        return Path(text) if not hasattr(text, "iterdir") and isinstance(text, os.PathLike) else cast(Path, text)
    if inside := split_member(text):
        from faceloom.storage._archives.paths import MemberPath  # which reads its archive through this module

        return cast(Path, MemberPath(str(location(inside[0])), "") / inside[1])
    url = _URL.match(text)
    if url is None:
        return Path(text)
    protocol = url[1].lower()
    if protocol in ("file", "local"):
        return Path(text[url.end() :])
    if holds_secret(text):
        raise UserError(
            f"{scrubbed(text)} contains a password or a signature, which would end up in logs and datasets; remove it and "
            "set the credentials in the environment, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
        )
    if "::" in text:
        raise UserError(f"{text}: chained URLs are not supported; name the file itself")
    try:
        fsspec.get_filesystem_class(protocol)
    except ValueError:
        raise UserError(f"{text}: no file system is known for {protocol}://; use a folder or s3://…") from None
    except ImportError as error:
        package = _PACKAGES.get(protocol)
        remedy = f"get it with: pip install {package}" if package else str(error)
        raise UserError(f"{text}: the package that reads {protocol}:// is not installed; {remedy}") from None
    options = _options(protocol)
    from upath import UPath  # not needed for local paths

    return cast(Path, UPath(text, **options))


def file_system(url: str) -> tuple[Any, str]:
    """Return the fsspec file system behind ``url``, with the options that :func:`location` uses, and the path in it."""
    protocol = _URL.match(url)
    options = _options(protocol[1].lower()) if protocol and "::" not in url else {}
    return cast(tuple[Any, str], fsspec.core.url_to_fs(url, **options))


def _options(protocol: str) -> dict[str, Any]:
    if protocol in _OPTIONS:
        import s3fs.core  # type: ignore[import-untyped]

        s3fs.core.set_custom_error_handler(
            is_transient
        )  # s3fs itself retries "slow down", but not errors of the server
    # A cached listing would hide what other processes have written since.
    return {"use_listings_cache": False, **_OPTIONS.get(protocol, {})}


def local_path(text: AnyPath) -> Path:
    """Return the path of a file or folder that must be on this machine. Raises :class:`UserError` for a URL."""
    path = location(text)
    if is_remote(path):
        raise UserError(
            f"{path} is a URL, but this must be a file or folder on this machine; use a local one, and copy the data yourself"
        )
    return path


def is_remote(path: PurePath) -> bool:
    """Whether ``path`` lies behind a URL or in an archive. It can then neither be renamed nor be opened by a program."""
    return not isinstance(path, PurePath)


def _is_url(text: str) -> bool:
    """Whether :func:`location` would make a remote path of ``text``. Much quicker than making it."""
    if split_member(text):
        return True
    return (url := _URL.match(text)) is not None and url[1].lower() not in ("file", "local")
