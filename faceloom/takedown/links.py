"""Find the footage that stays behind symbolic and hard links when a takedown replaces or deletes files.

Replacing a file changes only its name in the folder: the target of a symbolic link keeps the old bytes, and so do the
file's other hard links. Those may belong to another dataset, so a takedown names them and does not change them. The
receipt remembers them, because the link is gone when the command is repeated.
"""

import os
import re
import tarfile
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.host.messages.commands import quote_path
from faceloom.shards.catalogue.tables import CATALOGUE_FOLDER
from faceloom.shards.dataset import SHARD_FOLDER, TELEMETRY_FOLDER, DatasetRecord, TakedownEntry
from faceloom.shards.decisions.decisions import DECISIONS_NAME
from faceloom.shards.decisions.stills import read_stills
from faceloom.shards.reading.gaps import TakedownGaps
from faceloom.shards.side_tables.analysis import ANALYSIS_FOLDER
from faceloom.shards.side_tables.people import PEOPLE_NAME
from faceloom.shards.side_tables.receipts import LinkedFile
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names, files_below, resolve
from faceloom.takedown.findings import DatasetFindings
from faceloom.takedown.rows import mask_kept, qualify_names
from faceloom.takedown.survey import BLOCK_FILE_PATTERN

_ID_PATTERN = re.compile(r"(?<![0-9a-f])[0-9a-f]{16}(?![0-9a-f])")
_LIST_SUFFIXES = (".json", ".jsonl", ".csv", ".txt")
_READ_ERRORS = (OSError, tarfile.TarError, pa.ArrowException)


class AffectedFiles:
    """Predicts which local files of a dataset and its exports hold something that a takedown removes.

    The prediction errs towards too many files. :func:`is_left` later tells which of them were replaced.
    """

    def __init__(self, found: DatasetFindings, record: DatasetRecord) -> None:
        self._found = found
        self._sample_blocks = set(found.rows["part"].filter(mask_kept(found.rows)).to_pylist())
        self._blocks = {*found.rows["part"].to_pylist(), *(face_track.part for face_track in found.face_tracks)}
        # This knows the samples that earlier takedowns removed. The doubtful ones would count as removed too, although
        # they stay in the dataset, so leave them out.
        self._earlier = TakedownGaps([removal.model_copy(update={"doubtful": ()}) for removal in record.removals])

    def iter_in_dataset(self) -> Iterator[Path]:
        """Yield the affected files of the dataset."""
        found = self._found
        if is_remote(found.root) or not (self._blocks or found.analysed or found.decisions or found.stray_blocks):
            return
        yield from (found.root / name for name in (PEOPLE_NAME, DECISIONS_NAME))
        blocks_by_folder = {
            SHARD_FOLDER: self._sample_blocks.union(*found.stray_blocks.values()),
            ANALYSIS_FOLDER: self._blocks.union(found.analysed),
        }
        for folder, file in _iter_nested_files(found.root):
            if folder == CATALOGUE_FOLDER or (folder == TELEMETRY_FOLDER and ".jsonl" in file.name):
                yield file
            elif block := BLOCK_FILE_PATTERN.match(file.name):
                # The record of a block's analysis has only the checksums of its tables.
                is_record = folder == ANALYSIS_FOLDER and file.suffix == ".json"
                if int(block[1]) in blocks_by_folder.get(folder, self._blocks) and not is_record:
                    yield file
            elif file.stem in self._ids:
                yield file

    def iter_in_export(self, export: Path) -> Iterator[Path]:
        """Yield the affected files of an export. Its tars and lists are read only if they are links."""
        if is_remote(export):
            return
        for name in file_names(export):
            if (file := export / name).suffix in _LIST_SUFFIXES and self._has_linked_id(file):
                yield file
        for _, file in _iter_nested_files(export):
            if file.suffix == ".tar":
                if self._has_linked_id(file):
                    yield file
            elif block := BLOCK_FILE_PATTERN.match(file.name):
                if int(block[1]) in self._sample_blocks:
                    yield file
            elif any(map(self._is_removed, _ID_PATTERN.findall(file.name))):
                yield file

    @cached_property
    def removed_hashes(self) -> set[str]:
        """The hashes of the ids that a cleaned file no longer has: ``_ids``, and the samples that earlier takedowns
        removed.
        """
        return {*map(TakedownEntry.hash_id, self._ids), *self._earlier.hashes}

    @cached_property
    def _ids(self) -> set[str]:
        """The ids of the removed rows, and of the stills from the sources that lose anything."""
        found = self._found
        sources = {*qualify_names(found.rows, "source_key").to_pylist()}
        sources.update(f"{face_track.dataset}/{face_track.source_key}" for face_track in found.face_tracks)
        stills = read_stills(found.root)
        is_affected = pc.is_in(qualify_names(stills, "source_key"), pa.array(sources, pa.string()))
        return {*found.rows["clip_id"].to_pylist(), *stills["still_id"].filter(is_affected).to_pylist()}

    def _is_removed(self, sample_id: str) -> bool:
        """Return whether a sample or still is removed now, or a sample was removed before."""
        return sample_id in self._ids or self._earlier.is_removed(sample_id)

    def _has_linked_id(self, file: Path) -> bool:
        """Return whether ``file`` is a link that has the id of a removed sample, or one that cannot be read."""
        if not any(_describe_link(file)):
            return False
        try:
            return any(map(self._is_removed, _read_ids(file, file.name)))
        except _READ_ERRORS:
            return True


def find_links(files: Mapping[Path, AffectedFiles], earlier: Sequence[LinkedFile]) -> tuple[LinkedFile, ...]:
    """Return the links behind which data will stay if ``files`` are replaced, and the ``earlier`` ones that still hide
    some.

    A link does not count if its target, or all its other hard links, are among the files too, because the data is then
    cleaned as well. For an earlier link, that cleaning must also remove all ids that the link has recorded.

    Args:
        files: Maps each file to the prediction for the dataset that it belongs to.
        earlier: The links that the receipts of earlier takedowns list.
    """
    paths = {resolve(file.parent) / file.name: affected for file, affected in files.items() if not is_remote(file)}
    links = [_add_removed_ids(link, paths[path]) for path in sorted(paths) for link in _describe_link(path)]
    num_reached = Counter[tuple[int, int]]()
    cleaned_files: dict[tuple[int | None, int], AffectedFiles] = {}
    for path in paths if links or earlier else ():
        with suppress(OSError):
            status = path.lstat()
            num_reached[status.st_dev, status.st_ino] += 1
            if num_reached[status.st_dev, status.st_ino] == status.st_nlink:
                cleaned_files[status.st_ino, status.st_size] = paths[path]

    def is_cleaned(link: LinkedFile) -> bool:
        affected = paths.get(Path(link.target)) if link.target else cleaned_files.get((link.inode, link.bytes))
        # An earlier link may hide the footage of another request, which this takedown need not remove from the target.
        return affected is not None and (link not in earlier or affected.removed_hashes.issuperset(link.ids))

    return tuple(link for link in dict.fromkeys([*filter(is_left, earlier), *links]) if not is_cleaned(link))


def is_left(link: LinkedFile) -> bool:
    """Return whether a link was replaced or deleted, and its data may still be there.

    Nothing can tell when the other hard links of a file are gone, so these always count.
    """
    path = Path(link.path)
    with suppress(OSError):
        if (str(resolve(path)) == link.target) if link.target else (path.stat().st_ino == link.inode):
            return False
    if link.target is None:
        return True
    try:
        size = Path(link.target).stat().st_size
        # An id that the link's replacement has kept does not count: the ledger's row of an entry stays if only some of
        # its samples are removed.
        if hashes := set(link.ids) - (_read_hashes(path, path.name) if link.ids and path.exists() else set()):
            return not hashes.isdisjoint(_read_hashes(Path(link.target), path.name))
        return size == link.bytes  # A file without ids, such as a log, is smaller once it is cleaned.
    except FileNotFoundError, NotADirectoryError:
        return False
    except _READ_ERRORS:
        return True


def describe_links(links: Sequence[LinkedFile]) -> Iterator[str]:
    """Yield a line for each link that says where the data stays. Tars and videos come first."""
    for link in sorted(links, key=lambda link: not link.path.endswith((".tar", ".mp4"))):
        if link.target:
            yield f"{link.target}: the target of the symbolic link {link.path}"
        else:
            mount = next(filter(os.path.ismount, Path(link.path).parents), Path("/"))
            command = f"find {quote_path(mount)} -xdev -inum {link.inode} -size {link.bytes}c"
            yield f"other hard links of {link.path}; to list them, run: {command}"


def _describe_link(path: Path) -> Iterator[LinkedFile]:
    """Yield an entry if ``path`` is a symbolic link to a file, and one if that file has other hard links."""
    with suppress(OSError):
        if path.is_file():
            status = path.stat()
            if path.is_symlink():
                yield LinkedFile(path=str(path), bytes=status.st_size, target=str(resolve(path)))
            if status.st_nlink > 1:
                yield LinkedFile(path=str(path), bytes=status.st_size, inode=status.st_ino)


def _add_removed_ids(link: LinkedFile, affected: AffectedFiles) -> LinkedFile:
    """Return a link with the hashes of the removed ids that it has, if it can be read."""
    path = Path(link.path)
    try:
        hashes = affected.removed_hashes & _read_hashes(path, path.name)
    except _READ_ERRORS:
        return link
    return link.model_copy(update={"ids": tuple(sorted(hashes))})


def _iter_nested_files(root: Path) -> Iterator[tuple[str, Path]]:
    """Yield ``(name, file)`` for each file at any depth below a folder ``root / name``, which may be a link."""
    return ((name, file) for name in file_names(root) for file in files_below(root / name))


def _read_hashes(file: Path, name: str) -> set[str]:
    """Return the hashes of the ids that :func:`_read_ids` finds."""
    return set(map(TakedownEntry.hash_id, _read_ids(file, name)))


def _read_ids(file: Path, name: str) -> set[str]:
    """Return everything that looks like a sample's id in a file's name, and in its text, string columns or tar members.

    Args:
        name: The file's name in its dataset or export. The target of a link may have another one.
    """
    texts = [name]
    if name.endswith(".tar"):
        with tarfile.open(file) as tar:
            texts += tar.getnames()
    elif name.endswith(".parquet"):
        with pq.ParquetFile(file) as table:
            columns = table.read([field.name for field in table.schema_arrow if field.type == pa.string()]).columns
        texts += [text for column in columns for text in column.unique().drop_null().to_pylist()]
    elif name.endswith(_LIST_SUFFIXES):
        texts.append(file.read_text("utf-8", errors="replace"))
    return set(_ID_PATTERN.findall(" ".join(texts)))
