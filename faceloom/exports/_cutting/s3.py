"""What S3 does with fewer bytes or requests than other storages: checked copies within the server, and deleting in bulk."""

import hashlib
from base64 import b64encode
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from faceloom.storage._remote_files import _split_remote_path, delete_file
from faceloom.storage._whole_files import remove_files
from faceloom.storage.location import is_remote
from faceloom.storage.transfers import current

_MOST_KEYS = 1000


def is_s3(path: Path) -> bool:
    """Whether the file lies there."""
    return is_remote(path) and "s3" in _split_remote_path(path)[0].protocol


def write_video(path: Path, data: bytes) -> str | None:
    """Create or replace a file. The server checks the bytes that arrive. Returns their ETag. Raises ``OSError``."""
    md5 = b64encode(hashlib.md5(data, usedforsecurity=False).digest()).decode()
    return _call("writing", path, "put_object", Body=data, ContentMD5=md5, ContentType="video/mp4").get("ETag")


def copy_unchanged(path: Path, target: Path, etag: str) -> bool:
    """Let the server copy ``path`` if it still has this ``etag``. Returns whether it did: not every server can, or may."""
    try:
        answer = _call("writing", target, "copy_object", CopySource=_locate(path), CopySourceIfMatch=etag)
    except OSError:
        return False
    # Some servers ignore the condition. With KMS, a true copy has another ETag, so the original must tell.
    with suppress(OSError, KeyError):
        if answer["CopyObjectResult"]["ETag"] == etag or _call("reading", path, "head_object")["ETag"] == etag:
            return True
    delete_file(target)
    return False


def remove_many(paths: Sequence[Path]) -> None:
    """As :func:`remove_files`, for any storage. S3 takes a thousand files of a bucket in one request."""
    for some in (paths[at : at + _MOST_KEYS] for at in range(0, len(paths), _MOST_KEYS)):
        if not (is_s3(some[0]) and _delete_together(some)):
            remove_files(some)  # which also says why one cannot be deleted


def _delete_together(paths: Sequence[Path]) -> bool:
    keys = {"Objects": [{"Key": _locate(path)["Key"]} for path in paths], "Quiet": True}
    try:
        return not _call("deleting", paths[0], "delete_objects", Delete=keys).get("Errors")
    except OSError:
        return False


def _call(verb: str, path: Path, method: str, **arguments: object) -> dict[str, Any]:
    system = _split_remote_path(path)[0]
    place = _locate(path)
    if "Delete" in arguments:
        del place["Key"]
    return dict(current().run(f"{verb} {path}", lambda: system.call_s3(method, **place, **arguments, **system.req_kw)))


def _locate(path: Path) -> dict[str, str]:
    system, key = _split_remote_path(path)
    return dict(zip(("Bucket", "Key"), system.split_path(key), strict=False))
