"""S3 operations that need fewer bytes or requests than their generic equivalents: verified server-side copies and bulk
deletion.
"""

import hashlib
from base64 import b64encode
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from faceloom.storage.remote_files import delete_file
from faceloom.storage.transfers import current, split_remote_path
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import remove_files

_MAX_KEYS_PER_REQUEST = 1000


def is_s3(path: Path) -> bool:
    """Return whether the path is in S3."""
    return is_remote(path) and "s3" in split_remote_path(path)[0].protocol


def write_video(path: Path, data: bytes) -> str | None:
    """Create or replace a video in S3, and return its ETag. The server verifies the bytes that it receives.

    Raises:
        OSError: If the upload fails.
    """
    md5 = b64encode(hashlib.md5(data, usedforsecurity=False).digest()).decode()
    return _call_s3("writing", path, "put_object", Body=data, ContentMD5=md5, ContentType="video/mp4").get("ETag")


def copy_unchanged(path: Path, destination: Path, etag: str) -> bool:
    """Copy an object within S3, provided that it still has this ETag, and return whether that succeeded.

    Not every server supports or permits such a copy.
    """
    try:
        response = _call_s3(
            "writing", destination, "copy_object", CopySource=_split_bucket_and_key(path), CopySourceIfMatch=etag
        )
    except OSError:
        return False
    # Some servers ignore the condition, so verify it. With KMS encryption, a correct copy has a different ETag, so fall
    # back to checking the original.
    with suppress(OSError, KeyError):
        if response["CopyObjectResult"]["ETag"] == etag or _call_s3("reading", path, "head_object")["ETag"] == etag:
            return True
    delete_file(destination)
    return False


def remove_many(paths: Sequence[Path]) -> None:
    """Delete files on any one storage. In S3, where they must share a bucket, up to a thousand are deleted per request."""
    for batch in (
        paths[start : start + _MAX_KEYS_PER_REQUEST] for start in range(0, len(paths), _MAX_KEYS_PER_REQUEST)
    ):
        if not (is_s3(batch[0]) and _delete_batch(batch)):
            remove_files(batch)  # This also reports why a file cannot be deleted.


def _delete_batch(paths: Sequence[Path]) -> bool:
    """Delete objects of one bucket in a single request, and return whether all were deleted."""
    request = {"Objects": [{"Key": _split_bucket_and_key(path)["Key"]} for path in paths], "Quiet": True}
    try:
        return not _call_s3("deleting", paths[0], "delete_objects", Delete=request).get("Errors")
    except OSError:
        return False


def _call_s3(verb: str, path: Path, method: str, **arguments: object) -> dict[str, Any]:
    """Call an S3 API method for a path, with the current retry settings, and return the response.

    Args:
        verb: Describes the action in messages, as in "writing".
    """
    filesystem = split_remote_path(path)[0]
    address = _split_bucket_and_key(path)

    # A bulk deletion addresses the bucket, and lists its keys in the request.
    if "Delete" in arguments:
        del address["Key"]
    return dict(
        current().run(f"{verb} {path}", lambda: filesystem.call_s3(method, **address, **arguments, **filesystem.req_kw))
    )


def _split_bucket_and_key(path: Path) -> dict[str, str]:
    """Return the ``Bucket`` and ``Key`` arguments for an S3 path."""
    filesystem, key = split_remote_path(path)
    return dict(zip(("Bucket", "Key"), filesystem.split_path(key), strict=False))
