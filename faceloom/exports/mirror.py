"""Copy the outcome fragments of a remote export to local files, without making a request for each.

The export's ``catalogue/`` folder bundles the bytes of all fragments into a few *volumes*. Each copy is stored with its
*version*, a hash that includes the ETag of the original. A copy is used only while a listing shows the same ETag, so it
is harmless if a volume is outdated, damaged or missing.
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

from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.dataset import block_name
from faceloom.storage.remote_files import list_entries
from faceloom.storage.transfers import current
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names, map_blocks, parquet_source, read_bytes, remove_files, write_table

OUTCOMES = "outcomes"
"""The folder of an export that holds its fragments."""
CATALOGUE = "catalogue"
"""The folder of a remote export that holds its volumes."""
_VOLUME_BLOCKS = 128
"""The number of consecutive blocks that share a volume."""
_FRAGMENT_NAME_PATTERN = re.compile(r"part-(\d+)\.parquet")


def list_versions(out: Path) -> dict[int, str]:
    """Return a mapping from each block of a remote export to a hash that changes whenever its fragment does.

    If the storage reports no ETag, the hash is random, so that no copy matches it. Raises ``OSError`` if the listing
    fails.
    """
    return {
        int(match[1]): _hash_repr([name, entry["size"], entry.get("ETag") or entry.get("etag") or secrets.token_hex()])
        for name, entry in list_entries(out / OUTCOMES).items()
        if (match := _FRAGMENT_NAME_PATTERN.fullmatch(name))
    }


def mirror_fragments(out: Path) -> dict[int, Path]:
    """Copy the fragments of a remote export to the scratch folder, and return the path of each copy by block.

    Copies from earlier calls are reused. The others come from the catalogue, or else from a request for each. Raises
    ``OSError`` if the export cannot be read.
    """
    versions = list_versions(out)
    copies = _FragmentCache(out, versions)
    if prefixes := set(map(_format_volume_prefix, copies.list_missing_blocks())):
        names = [name for name in file_names(out / CATALOGUE) if name[: name.rfind("-") + 1] in prefixes]
        copies.unpack(iter_with_progress(names, len(names), "volume"))
    if fetched_copies := copies.fetch_missing():
        # A fragment that was rewritten meanwhile must not be cached under the version that was listed.
        latest_versions = list_versions(out)
        for block, copy in fetched_copies.items():
            copies.paths[block] = (
                copy.replace(copies.paths[block]) if latest_versions.get(block) == versions[block] else copy
            )
    return copies.paths


def update_catalogue(out: Path) -> None:
    """Update the volumes of a remote export, so that they hold its current fragments and nothing else.

    This does nothing for a local export. The caller must hold the export's lease. Raises ``OSError`` if the storage
    fails.
    """
    if not is_remote(out):
        return
    versions = list_versions(out)
    blocks_by_volume = dict[int, list[int]]()
    for block in sorted(versions):
        blocks_by_volume.setdefault(block // _VOLUME_BLOCKS, []).append(block)

    # A volume's name includes a hash of its fragments' versions, so a volume that exists under that name is current.
    blocks_by_name = {
        f"{_format_volume_prefix(blocks[0])}{_hash_repr([*map(versions.get, blocks)])}.parquet": blocks
        for blocks in blocks_by_volume.values()
    }
    existing_names = file_names(out / CATALOGUE)
    outdated_names = existing_names - blocks_by_name.keys()
    jobs = [
        (
            name,
            {block: versions[block] for block in blocks},
            [old_name for old_name in outdated_names if old_name.startswith(_format_volume_prefix(blocks[0]))],
        )
        for name, blocks in blocks_by_name.items()
        if name not in existing_names
    ]
    list(map_tasks(partial(_write_volume, out), jobs, "volume"))
    remove_files([out / CATALOGUE / name for name in outdated_names])


def _write_volume(out: Path, job: tuple[str, dict[int, str], list[str]]) -> None:
    """Write one volume of the catalogue. No fragment can change meanwhile, because the export's lease is held.

    Args:
        job: The volume's file name, the version of each of its blocks, and the names of its outdated files. Fragments
            that have not changed can be taken from those.
    """
    name, versions, old_volume_names = job
    copies = _FragmentCache(out, versions)
    copies.unpack(old_volume_names if copies.list_missing_blocks() else ())
    for block, copy in copies.fetch_missing().items():
        copy.replace(copies.paths[block])
    rows = [{"version": path.name, "data": path.read_bytes()} for path in copies.paths.values()]
    write_table(out / CATALOGUE / name, pa.Table.from_pylist(rows))


class _FragmentCache:
    """Local copies of the fragments of a remote export, in the scratch folder. Each file is named after its version.

    Args:
        versions: The wanted version of each block's fragment.
    """

    def __init__(self, out: Path, versions: Mapping[int, str]) -> None:
        self._out = out
        self._scratch = current().scratch
        self._folder = self._scratch.folder / _hash_repr(str(out))
        self._folder.mkdir(exist_ok=True)
        self.paths = {block: self._folder / version for block, version in versions.items()}
        """The path of each block's copy, which may not exist yet."""

    def list_missing_blocks(self) -> list[int]:
        """Return the blocks that have no local copy yet."""
        return [block for block, path in self.paths.items() if not path.exists()]

    def unpack(self, volume_names: Iterable[str]) -> None:
        """Extract the wanted fragments from the named volumes. A volume that cannot be read is skipped."""
        wanted_versions = {path.name for path in self.paths.values()}
        for name in volume_names:
            with (
                suppress(pa.ArrowException, OSError, KeyError, ValueError),
                pq.ParquetFile(parquet_source(self._out / CATALOGUE / name), page_checksum_verification=True) as file,
            ):
                for row in file.read().to_pylist():
                    if row["version"] in wanted_versions:
                        self._store(row["data"]).replace(self._folder / row["version"])

    def fetch_missing(self) -> dict[int, Path]:
        """Download each fragment that has no copy yet, and return the temporary files by block.

        The caller moves them to :attr:`paths` once it knows that they have the expected version.
        """

        def fetch(block: int) -> Path:
            return self._store(read_bytes(self._out / OUTCOMES / f"{block_name(block)}.parquet"))

        blocks = self.list_missing_blocks()
        return dict(zip(blocks, map_blocks(self._out, fetch, blocks), strict=True))

    def _store(self, data: bytes) -> Path:
        """Write ``data`` to a new file in the scratch folder, and return its path."""
        (file := self._scratch.file()).write_bytes(data)
        return file


def _format_volume_prefix(block: int) -> str:
    """Return the start of the file name of the volume that holds ``block``."""
    return f"{OUTCOMES}-{block // _VOLUME_BLOCKS:05}-"


def _hash_repr(value: object) -> str:
    """Return a hash of ``repr(value)``, as 32 hexadecimal digits."""
    return hashlib.blake2b(repr(value).encode(), digest_size=16).hexdigest()
