"""List, copy and delete remote files with few requests.

The corresponding methods of a remote path need more requests, because they first ask what is at the path.

``transfers.current().run(description, call)`` makes a call and retries it if the storage fails temporarily.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from threading import Semaphore
from typing import Any

from faceloom.storage import transfers
from faceloom.storage.transfers import split_remote_path

_LOCAL_COPY_SLOTS = Semaphore(4)
"""Limits how many files :func:`copy_file` holds on the local disk at once, because each may be a large tar."""

_VERSION_KEYS = ("size", "ETag", "etag", "mtime", "last_modified", "updated", "created")
"""The keys of a listing's entry that change when the file is replaced. Backends differ in which they provide."""


def get_entry_version(entry: Mapping[str, object]) -> tuple[object, ...]:
    """Return the values in a listing's entry that change when the remote file does, such as its size, ETag and times."""
    return tuple(map(entry.get, _VERSION_KEYS))


def list_entries(folder: Path) -> dict[str, dict[str, Any]]:
    """Return fsspec's description of each entry in a remote folder, by name. It is empty if there is no such folder."""
    system, key = split_remote_path(folder)
    try:
        if "s3" in system.protocol:
            return transfers.current().run(f"listing {folder}", lambda: dict(_list_s3(system, key)))
        entries_by_key = {entry["name"].rstrip("/"): entry for entry in transfers.listing(folder)}
    except FileNotFoundError, NotADirectoryError:
        return {}
    entries_by_key.pop(key.rstrip("/"), None)  # Listing a file returns the file itself.
    return {
        name: entry for path, entry in entries_by_key.items() if (name := path.rpartition("/")[2]) not in (".", "..")
    }


def _list_s3(system: Any, key: str) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the name and the description of each entry in an S3 folder.

    This calls the S3 API directly, because for a missing folder, fsspec's ``ls`` would also list the whole parent.
    """
    system.connect()
    system.session.get_component("response_parser_factory").set_parser_defaults(timestamp_parser=_parse_time)
    bucket, folder, _ = system.split_path(key.rstrip("/"))
    prefix = f"{folder}/" if folder else ""
    request = {"Bucket": bucket, "Prefix": prefix, "Delimiter": "/", **system.req_kw}
    while True:
        page = system.call_s3("list_objects_v2", **request)
        for item in page.get("CommonPrefixes", ()):
            if name := item["Prefix"][len(prefix) : -1]:
                yield name, {"type": "directory", "size": 0}
        for item in page.get("Contents", ()):
            if name := item["Key"][len(prefix) :]:  # Some tools mark a folder with an empty object.
                version = {"mtime": item.get("LastModified"), "ETag": item.get("ETag")}
                yield name, {"type": "file", "size": item["Size"], **version}
        if not page.get("IsTruncated"):
            return
        request["ContinuationToken"] = page["NextContinuationToken"]


def _parse_time(text: str) -> Any:
    """Parse a timestamp, quickly if it is in ISO format. botocore's own parser would take most of a listing's CPU time."""
    try:
        return datetime.fromisoformat(text)
    except TypeError, ValueError:
        from botocore.utils import parse_timestamp

        return parse_timestamp(text)


def copy_file(path: Path, target: Path) -> None:
    """Copy a remote file to ``target`` in the same storage, replacing any file there.

    S3 copies on the server if it can. Otherwise the file is downloaded and uploaded again, because Azure's own copy may
    return before it has finished.
    """
    system, key = split_remote_path(path)
    if "s3" in system.protocol:
        try:
            transfers.current().run(f"writing {target}", lambda: system.cp_file(key, split_remote_path(target)[1]))
            return
        except FileNotFoundError:
            raise
        except OSError:
            pass  # Not every server can copy, and a copy may need further permissions.

    local_copy = transfers.current().scratch.file(path.suffix)
    try:
        with _LOCAL_COPY_SLOTS:
            transfers.download(path, local_copy)
            transfers.upload(local_copy, target)
    finally:
        local_copy.unlink(missing_ok=True)


def delete_file(path: Path) -> None:
    """Delete a remote file if it exists, in one request. Raise ``OSError`` if the storage refuses."""
    system, key = split_remote_path(path)
    with suppress(FileNotFoundError):
        transfers.current().run(f"deleting {path}", lambda: system.rm_file(key))
