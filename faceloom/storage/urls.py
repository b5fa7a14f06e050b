"""Parse local paths and URLs, and create the fsspec file systems for URLs.

The archive reader uses this module to open archive files. :mod:`faceloom.storage.location` builds on both, and also
understands the paths of members inside an archive.
"""

from pathlib import Path, PurePath
from typing import Any, cast

from faceloom.errors import UserError
from faceloom.storage.archives.names import split_member_path
from faceloom.storage.storage_errors import PROTOCOL_PATTERN, holds_secret, is_transient, scrubbed

_PACKAGES_BY_PROTOCOL = {
    "s3": "'s3fs==2027.1.*' 'aiobotocore==3.12.*'",
    "s3a": "'s3fs==2027.1.*' 'aiobotocore==3.12.*'",
    "gs": "gcsfs",
    "gcs": "gcsfs",
    "abfs": "adlfs",
    "az": "adlfs",
}
"""The argument of ``pip install`` that provides each protocol."""
# s3fs transfers parts of 50 MiB, and would hold ten of them in memory. botocore would add its own retries to those of
# s3fs, which makes 25 requests for each of ours, to a storage that is asking for fewer.
_S3_OPTIONS = {"max_concurrency": 2, "config_kwargs": {"retries": {"total_max_attempts": 1}}}
_OPTIONS_BY_PROTOCOL: dict[str, dict[str, Any]] = {"s3": _S3_OPTIONS, "s3a": _S3_OPTIONS}


def parse_path(text: str) -> Path:
    """Return a ``Path`` for a local path or a ``file://`` URL, and a ``UPath`` for any other URL.

    Paths inside archives are not recognised; use :func:`faceloom.storage.location.location` for those.

    Raises:
        UserError: If the URL contains a password or a signature, is chained with ``::``, or has a protocol that is
            unknown or whose package is not installed.
    """
    protocol_match = PROTOCOL_PATTERN.match(text)
    if protocol_match is None:
        return Path(text)
    protocol = protocol_match[1].lower()
    if protocol in ("file", "local"):
        return Path(text[protocol_match.end() :])
    if holds_secret(text):
        raise UserError(
            f"{scrubbed(text)} contains a password or a signature, which would end up in logs and datasets; remove it and "
            "set the credentials in the environment, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
        )
    if "::" in text:
        raise UserError(f"{text}: chained URLs are not supported; pass the URL of the file itself")

    # Imported late, because local paths do not need it.
    import fsspec  # type: ignore[import-untyped]

    try:
        fsspec.get_filesystem_class(protocol)
    except ValueError:
        raise UserError(f"{text}: no file system is known for {protocol}://; use a folder or s3://…") from None
    except ImportError as error:
        package = _PACKAGES_BY_PROTOCOL.get(protocol)
        remedy = f"install it with: pip install {package}" if package else str(error)
        raise UserError(f"{text}: the package that reads {protocol}:// is not installed; {remedy}") from None

    options = _prepare_options(protocol)
    from upath import UPath  # Imported late, because local paths do not need it.

    from faceloom.storage.cloud_paths import PATH_CLASS_BY_PROTOCOL
    from faceloom.storage.literal_paths import make_literal

    # Object stores get Faceloom's own path classes, whose requests survive outages.
    if protocol_match[1] in PATH_CLASS_BY_PROTOCOL:
        return cast(Path, PATH_CLASS_BY_PROTOCOL[protocol](text, protocol=protocol, **options))
    return cast(Path, make_literal(UPath(text, **options)))


def file_system(url: str) -> tuple[Any, str]:
    """Return the fsspec file system of ``url`` and the path within it.

    It has the same options as in :func:`parse_path`, but is not wrapped in the guard that handles outages.
    """
    import fsspec

    protocol_match = PROTOCOL_PATTERN.match(url)
    options = _prepare_options(protocol_match[1].lower()) if protocol_match and "::" not in url else {}
    return cast(tuple[Any, str], fsspec.core.url_to_fs(url, **options))


def _prepare_options(protocol: str) -> dict[str, Any]:
    """Return the fsspec options for a protocol. For S3, this also sets which errors s3fs retries."""
    if protocol in _OPTIONS_BY_PROTOCOL:
        import s3fs.core  # type: ignore[import-untyped]

        # By itself, s3fs retries "slow down" responses, but not server errors.
        s3fs.core.set_custom_error_handler(is_transient)
    # A cached listing would hide what other processes have written since.
    return {"use_listings_cache": False, **_OPTIONS_BY_PROTOCOL.get(protocol, {})}


def is_remote(path: PurePath) -> bool:
    """Return whether ``path`` is a URL or in an archive, so that it cannot be renamed or opened by a program."""
    # Despite the annotation, neither a remote ``UPath`` nor a path in an archive derives from ``PurePath``.
    return not isinstance(path, PurePath)


def is_url(text: str) -> bool:
    """Return whether ``text`` is a remote URL or lies in an archive. This is much quicker than creating the path."""
    if split_member_path(text):
        return True
    return (protocol_match := PROTOCOL_PATTERN.match(text)) is not None and protocol_match[1].lower() not in (
        "file",
        "local",
    )
