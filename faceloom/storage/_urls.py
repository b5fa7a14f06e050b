"""Paths on this machine and behind URLs. Archives are read through these."""

import re
from pathlib import Path, PurePath
from typing import Any, cast

import fsspec  # type: ignore[import-untyped]

from faceloom.errors import UserError
from faceloom.storage._archives.names import split_member_path
from faceloom.storage.storage_errors import holds_secret, is_transient, scrubbed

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


def parse_path(text: str) -> Path:
    """As :func:`faceloom.storage.location.location`, for a path that is not in an archive."""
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

    from faceloom.storage._cloud_paths import PATH_CLASS_BY_PROTOCOL

    if url[1] in PATH_CLASS_BY_PROTOCOL:
        return cast(Path, PATH_CLASS_BY_PROTOCOL[protocol](text, protocol=protocol, **options))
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


def is_remote(path: PurePath) -> bool:
    """Whether ``path`` lies behind a URL or in an archive. It can then neither be renamed nor be opened by a program."""
    return not isinstance(path, PurePath)


def _is_url(text: str) -> bool:
    """Whether :func:`location` would make a remote path of ``text``. Much quicker than making it."""
    if split_member_path(text):
        return True
    return (url := _URL.match(text)) is not None and url[1].lower() not in ("file", "local")
