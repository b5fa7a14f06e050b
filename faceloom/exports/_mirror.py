"""Gives the fragments of a remote export as local files, without a request for each.

The export's ``catalogue/`` has their bytes in a few volumes, each fragment with the ETag that it had. A copy is used only
while a listing shows that ETag, so a volume may be outdated, damaged or missing.
"""

import hashlib
import re
import secrets
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.host._counting import iter_with_progress
from faceloom.runtime._tasks import map_tasks
from faceloom.shards.dataset import part_name
from faceloom.storage._remote_files import list_entries
from faceloom.storage._whole_files import file_names, map_parts, parquet_source, read_bytes, remove_files, write_table
from faceloom.storage.location import is_remote
from faceloom.storage.transfers import current

OUTCOMES = "outcomes"
CATALOGUE = "catalogue"
_VOLUME_PARTS = 128
_FRAGMENT = re.compile(r"part-(\d+)\.parquet")


def list_versions(out: Path) -> dict[int, str]:
    """By part, a hash that changes with its fragment in the remote export ``out``. Raises ``OSError``."""
    return {
        int(found[1]): _hash([name, entry["size"], entry.get("ETag") or entry.get("etag") or secrets.token_hex()])
        for name, entry in list_entries(out / OUTCOMES).items()
        if (found := _FRAGMENT.fullmatch(name))
    }


def mirror_fragments(out: Path) -> dict[int, Path]:
    """By part, a copy of each fragment of the remote export ``out``, in the scratch folder. Raises ``OSError``."""
    versions = list_versions(out)
    copies = _Copies(out, versions)
    if prefixes := set(map(_prefix, copies.list_lacking())):
        names = [name for name in file_names(out / CATALOGUE) if name[: name.rfind("-") + 1] in prefixes]
        copies.unpack(iter_with_progress(names, len(names), "volume"))
    if fetched := copies.fetch_lacking():
        after = list_versions(out)  # a fragment that was rewritten meanwhile must not be kept under its old version
        for part, copy in fetched.items():
            copies.paths[part] = copy.replace(copies.paths[part]) if after.get(part) == versions[part] else copy
    return copies.paths


def update_catalogue(out: Path) -> None:
    """Make the volumes hold the present fragments and nothing else. The caller holds the lease. Raises ``OSError``."""
    if not is_remote(out):
        return
    versions = list_versions(out)
    volumes = dict[int, list[int]]()
    for part in sorted(versions):
        volumes.setdefault(part // _VOLUME_PARTS, []).append(part)
    wanted = {f"{_prefix(each[0])}{_hash([*map(versions.get, each)])}.parquet": each for each in volumes.values()}
    present = file_names(out / CATALOGUE)
    outdated = present - wanted.keys()
    jobs = [
        (
            name,
            {part: versions[part] for part in parts},
            [each for each in outdated if each.startswith(_prefix(parts[0]))],
        )
        for name, parts in wanted.items()
        if name not in present
    ]
    list(map_tasks(partial(_write_volume, out), jobs, "volume"))
    remove_files([out / CATALOGUE / name for name in outdated])


def _write_volume(out: Path, job: tuple[str, dict[int, str], list[str]]) -> None:
    """``job`` has its name, the versions of its parts, and its earlier files. Under the lease, no fragment changes."""
    name, versions, earlier = job
    copies = _Copies(out, versions)
    copies.unpack(earlier if copies.list_lacking() else ())
    for part, copy in copies.fetch_lacking().items():
        copy.replace(copies.paths[part])
    rows = [{"version": path.name, "data": path.read_bytes()} for path in copies.paths.values()]
    write_table(out / CATALOGUE / name, pa.Table.from_pylist(rows))


class _Copies:
    """The ``paths`` in the scratch folder for these ``versions`` of fragments, by part."""

    def __init__(self, out: Path, versions: Mapping[int, str]) -> None:
        self._out = out
        self._scratch = current().scratch
        self._folder = self._scratch.folder / _hash(str(out))
        self._folder.mkdir(exist_ok=True)
        self.paths = {part: self._folder / version for part, version in versions.items()}

    def list_lacking(self) -> list[int]:
        return [part for part, path in self.paths.items() if not path.exists()]

    def unpack(self, volumes: Iterable[str]) -> None:
        wanted = {path.name for path in self.paths.values()}
        for name in volumes:
            with (
                suppress(pa.ArrowException, OSError, KeyError, ValueError),
                pq.ParquetFile(parquet_source(self._out / CATALOGUE / name), page_checksum_verification=True) as file,
            ):
                for row in file.read().to_pylist():
                    if row["version"] in wanted:
                        self._store(row["data"]).replace(self._folder / row["version"])

    def fetch_lacking(self) -> dict[int, Path]:
        """With a request for each, and under other names."""

        def fetch(part: int) -> Path:
            return self._store(read_bytes(self._out / OUTCOMES / f"{part_name(part)}.parquet"))

        parts = self.list_lacking()
        return dict(zip(parts, map_parts(self._out, fetch, parts), strict=True))

    def _store(self, data: bytes) -> Path:
        (file := self._scratch.file()).write_bytes(data)
        return file


def _prefix(part: int) -> str:
    return f"{OUTCOMES}-{part // _VOLUME_PARTS:05}-"


def _hash(value: object) -> str:
    return hashlib.blake2b(repr(value).encode(), digest_size=16).hexdigest()
