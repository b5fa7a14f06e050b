"""Lists, copies and deletes remote files with few requests. The methods of a remote path first ask what is there."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from threading import Semaphore
from typing import Any

from faceloom.storage import transfers

_ON_DISK = Semaphore(4)
"""Limits the copies in the scratch folder, each of which may be a tar."""

_VERSION = ("size", "ETag", "etag", "mtime", "last_modified", "updated", "created")


def get_entry_version(entry: Mapping[str, object]) -> tuple[object, ...]:
    """What changes with a remote file, of all that its storage says of it."""
    return tuple(map(entry.get, _VERSION))


def list_entries(folder: Path) -> dict[str, dict[str, Any]]:
    """What fsspec says of each entry in a folder, by name; empty if there is no such folder."""
    system, key = _split_remote_path(folder)
    try:
        if "s3" in system.protocol:
            return transfers.current().run(f"listing {folder}", lambda: dict(_list_s3(system, key)))
        found = {entry["name"].rstrip("/"): entry for entry in transfers.listing(folder)}
    except (FileNotFoundError, NotADirectoryError):
        return {}
    found.pop(key.rstrip("/"), None)  # a file lists itself
    return {name: entry for path, entry in found.items() if (name := path.rpartition("/")[2]) not in (".", "..")}


def _list_s3(system: Any, key: str) -> Iterator[tuple[str, dict[str, Any]]]:
    """For a missing folder, ``ls`` would also list the whole parent."""
    system.connect()
    system.session.get_component("response_parser_factory").set_parser_defaults(timestamp_parser=_parse_time)
    bucket, folder, _ = system.split_path(key.rstrip("/"))
    prefix = f"{folder}/" if folder else ""
    asked = {"Bucket": bucket, "Prefix": prefix, "Delimiter": "/", **system.req_kw}
    while True:
        page = system.call_s3("list_objects_v2", **asked)
        for each in page.get("CommonPrefixes", ()):
            if name := each["Prefix"][len(prefix) : -1]:
                yield name, {"type": "directory", "size": 0}
        for each in page.get("Contents", ()):
            if name := each["Key"][len(prefix) :]:  # some tools mark a folder with an empty object
                version = {"mtime": each.get("LastModified"), "ETag": each.get("ETag")}
                yield name, {"type": "file", "size": each["Size"], **version}
        if not page.get("IsTruncated"):
            return
        asked["ContinuationToken"] = page["NextContinuationToken"]


def _parse_time(text: str) -> Any:
    """Most of a listing's CPU time would go into botocore's own parser."""
    try:
        return datetime.fromisoformat(text)
    except (TypeError, ValueError):
        from botocore.utils import parse_timestamp

        return parse_timestamp(text)


def copy_file(path: Path, target: Path) -> None:
    """Create or replace ``target``, in the same storage. S3 copies by itself; Azure would only promise to."""
    system, key = _split_remote_path(path)
    if "s3" in system.protocol:
        try:
            transfers.current().run(f"writing {target}", lambda: system.cp_file(key, _split_remote_path(target)[1]))
            return
        except FileNotFoundError:
            raise
        except OSError:
            pass  # not every server can copy, and a copy may need further permissions
    local = transfers.current().scratch.file(path.suffix)
    try:
        with _ON_DISK:
            transfers.download(path, local)
            transfers.upload(local, target)
    finally:
        local.unlink(missing_ok=True)


def delete_file(path: Path) -> None:
    """Delete a file, if it is there. Unlike ``unlink``, this raises ``OSError`` if S3 refuses."""
    system, key = _split_remote_path(path)
    with suppress(FileNotFoundError):
        transfers.current().run(f"deleting {path}", lambda: system.rm_file(key))


def _split_remote_path(path: Any) -> tuple[Any, str]:
    return path.fs, path.path
