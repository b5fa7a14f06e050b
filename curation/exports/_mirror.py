"""Gives the fragments of a remote export as local files, without a request for each.

The export's ``catalogue/`` has their bytes in a few volumes, each fragment with the ETag that it had. A copy is used only
while a listing shows that ETag, so a volume may be outdated, damaged or missing.
"""

import hashlib
import re
import secrets
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.host._counting import counting
from faceloom.shards._format.remote_files import list_entries
from faceloom.shards._format.storage import file_names, map_parts, parquet_source, read_bytes, remove_files, write_table
from faceloom.shards.dataset import part_name
from faceloom.storage.location import is_remote
from faceloom.storage.transfers import current

OUTCOMES, CATALOGUE = "outcomes", "catalogue"
_VOLUME_PARTS = 128
_FRAGMENT = re.compile(r"part-(\d+)\.parquet")


def list_versions(out: Path) -> dict[int, str]:
    """By part, a hash that changes with its fragment in the remote export ``out``. Raises ``OSError``."""
    return {
        int(found[1]): _hash([name, entry["size"], entry.get("ETag") or entry.get("etag") or secrets.token_hex()])
        for name, entry in list_entries(out / OUTCOMES).items()
        if (found := _FRAGMENT.fullmatch(name))
    }


def mirror(out: Path) -> dict[int, Path]:
    """By part, a copy of each fragment of the remote export ``out``, in the scratch folder. Raises ``OSError``."""
    return _fetch(out, list_versions(out))


def update_catalogue(out: Path) -> None:
    """Make the volumes hold the present fragments and nothing else. The caller holds the lease. Raises ``OSError``."""
    if not is_remote(out):
        return
    versions, volumes = list_versions(out), dict[int, list[int]]()
    for part in sorted(versions):
        volumes.setdefault(part // _VOLUME_PARTS, []).append(part)
    wanted = {f"{_prefix(each[0])}{_hash([*map(versions.get, each)])}.parquet": each for each in volumes.values()}
    present = file_names(out / CATALOGUE)
    if lacking := sorted(wanted.keys() - present):
        copies = _fetch(out, versions)
        for name in counting(lacking, len(lacking), "volume"):
            rows = [{"version": copies[part].name, "data": copies[part].read_bytes()} for part in wanted[name]]
            write_table(out / CATALOGUE / name, pa.Table.from_pylist(rows))
    remove_files([out / CATALOGUE / name for name in present - wanted.keys()])


def _fetch(out: Path, versions: Mapping[int, str]) -> dict[int, Path]:
    scratch = current().scratch
    (folder := scratch.folder / _hash(str(out))).mkdir(exist_ok=True)
    copies = {part: folder / version for part, version in versions.items()}

    def lacking() -> list[int]:
        present = file_names(folder)
        return [part for part, version in versions.items() if version not in present]

    def store(data: bytes) -> Path:
        (file := scratch.file()).write_bytes(data)
        return file

    if prefixes := tuple(set(map(_prefix, lacking()))):
        names, wanted = (
            [name for name in file_names(out / CATALOGUE) if name.startswith(prefixes)],
            {*versions.values()},
        )
        for name in counting(names, len(names), "volume"):
            with (
                suppress(pa.ArrowException, OSError, KeyError, ValueError),
                pq.ParquetFile(parquet_source(out / CATALOGUE / name), page_checksum_verification=True) as file,
            ):
                for row in file.read().to_pylist():
                    if row["version"] in wanted:
                        store(row["data"]).replace(folder / row["version"])
    if parts := lacking():
        fetched = map_parts(out, lambda part: store(read_bytes(out / OUTCOMES / f"{part_name(part)}.parquet")), parts)
        after = list_versions(out)  # a fragment that was rewritten meanwhile must not be kept under its old version
        for part, copy in zip(parts, fetched, strict=True):
            copies[part] = copy.replace(copies[part]) if after.get(part) == versions[part] else copy
    return copies


def _prefix(part: int) -> str:
    return f"{OUTCOMES}-{part // _VOLUME_PARTS:05}-"


def _hash(value: object) -> str:
    return hashlib.blake2b(repr(value).encode(), digest_size=16).hexdigest()
