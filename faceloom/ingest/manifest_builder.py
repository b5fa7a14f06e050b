"""Turn a dataset's folder into a manifest, and account for everything that did not get into it.

The manifest's rows are spooled to disk while the adapter lists them, so that they need not be held in memory.
Duplicates are marked in a second pass, because only then is it known which files have equal sizes and must be compared.
"""

import csv
import io
import shutil
from array import array
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import IO, BinaryIO

import numpy as np
import pyarrow as pa

from faceloom.curation.manifest.clips import SCHEMA, Clip, is_manifest, record_batches, write_batches
from faceloom.curation.manifest.entries import Entry, Ignored, LeftOut, Notice
from faceloom.curation.manifest.folders.archives import is_read_as_folder
from faceloom.curation.manifest.listing_config import (
    FRAMES_FPS_ADVICE,
    PHOTOS_ADVICE,
    RAW_ADVICE,
    RAW_SUFFIXES,
    ListingConfig,
)
from faceloom.curation.manifest.survey import get_listing_cache, use_listing_cache
from faceloom.errors import UserError
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.host.messages.terminal import escape_unprintable
from faceloom.ingest.corpora.table import FOLDER, LIST, Dataset
from faceloom.ingest.duplicates import Candidate, duplicates, file_size
from faceloom.runtime.failures import make_write_error
from faceloom.shards.format.photos import is_photo
from faceloom.storage.archives.names import is_parquet
from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwrite_guard import begins_with, refuse_foreign
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import write_atomic

_MAX_NAMES_PER_REASON = 3
"""How many left-out items a report names for each reason. The file of ``--exclusions`` names them all."""


@dataclass
class Reason:
    """The items that were left out for one reason.

    Attributes:
        first: The names of the first few items.
    """

    reason: str
    count: int = 0
    first: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Report:
    """The result of :func:`ingest`. Every row and every video of the dataset is either listed or left out.

    Attributes:
        manifest: The path of the manifest that was written.
        clips: The number of manifest entries in it.
        left_out: The reasons why items did not become manifest entries, most frequent first.
        notices: Messages about the listing as a whole.
    """

    manifest: str
    clips: int
    duplicates: int
    """The number of entries that repeat an earlier one from an identical file. They stay listed, and curation rejects
    them.
    """
    left_out: tuple[Reason, ...]
    ignored: dict[str, int]
    """The number of files without a video's name, by lower-case suffix. "" stands for no suffix."""
    notices: tuple[str, ...]

    def ignored_lines(self) -> Iterator[str]:
        """Yield one line that counts the files that are not videos, or nothing if there are none."""
        if self.ignored:
            counts = ", ".join(f"{count} {suffix or 'without extension'}" for suffix, count in self.ignored.items())
            yield f"ignored, because they do not have a video file extension: {counts}"

    def warning_lines(self) -> Iterator[str]:
        """Yield a line for each reason why items were left out, and then one for each notice."""
        for left_out in self.left_out:
            total_text = f", … {left_out.count} in all" if left_out.count > len(left_out.first) else ""
            yield f"skipped: {', '.join(left_out.first)}{total_text}: {left_out.reason}"
        for notice in self.notices:
            yield f"note: {notice}"


def ingest(
    dataset: Dataset,
    root: AnyPath,
    out: AnyPath,
    *,
    name: str | None = None,
    licence: str | None = None,
    exclusions: AnyPath | None = None,
    columns: Sequence[str] = (),
    frames_fps: float | None = None,
) -> Report:
    """List the videos of a dataset, and write them to a manifest atomically.

    Args:
        dataset: The kind of dataset, which selects the adapter.
        root: The dataset's folder, or the table file for a list of videos.
        out: The manifest to write.
        name: A dataset name to record instead of the adapter's.
        licence: A licence to record instead of the adapter's.
        exclusions: A CSV file to write, with the name of everything that was left out and the reason.
        columns: For a list of videos, what its columns mean, each as ``HEADING=MEANING``.
        frames_fps: The frame rate at which folders of numbered frames are read. With None, they are not read.

    Raises:
        UserError: If ``root`` does not have the dataset's layout, if there is nothing to list, if a file cannot be
            written, or if an output file exists that Faceloom did not write.
    """
    exclusions = None if exclusions is None else location(exclusions)
    with use_listing_cache() as listing_cache:
        listing_cache.listing = ListingConfig(frames_fps=frames_fps)
        return _ingest(dataset, location(root), location(out), name, licence, exclusions, columns)


def _ingest(
    dataset: Dataset,
    root: Path,
    out: Path,
    name: str | None,
    licence: str | None,
    exclusions: Path | None,
    columns: Sequence[str],
) -> Report:
    """Carry out :func:`ingest` within its listing cache."""
    tally = _Tally()

    # A Parquet file that holds the videos themselves is read like a folder, not like a list of videos.
    if dataset is LIST and not columns and is_parquet(root.name) and is_read_as_folder(root):
        dataset = FOLDER
    entries = dataset.entries(root, columns) if columns else dataset.entries(root)

    # Check the output paths before the slow listing starts.
    if exclusions is not None and not is_remote(out) and exclusions.resolve() == out.resolve():
        raise UserError(f"{out} cannot be both the manifest and the list of exclusions; choose another --exclusions")

    # An existing output is overwritten only if it is empty, or looks like a file that this command writes.
    is_exclusions_file = begins_with(b"name,reason\r\n")
    for path, option, is_own_file in ((out, "out", is_manifest), (exclusions, "exclusions", is_exclusions_file)):
        if path is None:
            continue
        if not is_remote(path) and not path.absolute().parent.is_dir():
            raise UserError(
                f"cannot write {path}: its folder does not exist; pass a file in an existing folder with --{option}"
            )
        refuse_foreign(path, is_own_file, option)

    with TemporaryDirectory(prefix="faceloom-ingest-") as scratch:
        spool = _Spool(Path(scratch) / "clips.arrow")
        with (Path(scratch) / "exclusions.csv").open("w+", encoding="utf-8", newline="") as exclusions_stream:
            clips = iter_with_progress(_iter_clips(entries, tally, exclusions_stream), None, "video")
            if name is not None or licence is not None:
                clips = (_override_name_and_licence(clip, name, licence) for clip in clips)
            spool.write(record_batches(clips))
            if exclusions is not None:
                _run_write(exclusions, "--exclusions", lambda: _copy_to_file(exclusions_stream, exclusions))

        # Nothing was listed, so gather advice: from the notices that recommend an option, or else the expected layout.
        # The keys of ``tally.ignored`` are suffixes, which show whether the folder holds photos.
        if not spool.rows:
            problem = f"no video in {root}" if root.is_file() else f"no video below {root}"
            remedies = [text for text in tally.notices if text.endswith(FRAMES_FPS_ADVICE)]
            remedies = remedies or [f"expected: {dataset.layout}"]
            if dataset.name == FOLDER.name and any(map(is_photo, tally.ignored)) and not get_listing_cache().photos:
                remedies.insert(0, PHOTOS_ADVICE)
            if not tally.ignored.keys().isdisjoint(RAW_SUFFIXES):
                remedies.insert(0, RAW_ADVICE)
            raise UserError(f"{problem} ({tally.describe_found_files()}); {'; '.join(remedies)}")

        duplicate_of = duplicates(spool.candidates())
        _run_write(out, "--out", lambda: write_batches(spool.batches(duplicate_of), out))
    return Report(
        manifest=str(out),
        clips=spool.rows,
        duplicates=len(duplicate_of),
        left_out=tuple(sorted(tally.reasons.values(), key=lambda reason: -reason.count)),
        ignored=dict(sorted(tally.ignored.items())),
        notices=tuple(tally.notices),
    )


@dataclass
class _Tally:
    """A running summary of the report entries.

    Attributes:
        reasons: The left-out items, by the text of their reason.
        ignored: The number of ignored files, by suffix.
    """

    reasons: dict[str, Reason] = field(default_factory=dict)
    ignored: dict[str, int] = field(default_factory=dict)
    notices: list[str] = field(default_factory=list)

    def describe_found_files(self) -> str:
        """Describe what was found instead of videos, for an error message."""
        files = ", ".join(f"{count} {suffix or 'without extension'}" for suffix, count in sorted(self.ignored.items()))
        reasons = "".join(
            f"; {reason.count} skipped, such as {reason.first[0]}: {reason.reason}" for reason in self.reasons.values()
        )
        return f"found: {files or 'no other files'}{reasons}"


def _iter_clips(entries: Iterable[Entry], tally: _Tally, exclusions_stream: IO[str]) -> Iterator[Clip]:
    """Yield the manifest entries among ``entries``, and record the other entries in ``tally``.

    Each left-out item is also written to ``exclusions_stream`` as a CSV row, after a header.
    """
    writer = csv.writer(exclusions_stream)
    writer.writerow(("name", "reason"))
    for entry in entries:
        match entry:
            case Clip():
                yield entry
            case LeftOut():
                printable_name = escape_unprintable(entry.name)
                writer.writerow((printable_name, entry.reason))
                reason = tally.reasons.setdefault(entry.reason, Reason(entry.reason))
                reason.count += 1
                if len(reason.first) < _MAX_NAMES_PER_REASON:
                    reason.first.append(printable_name)
            case Ignored():
                tally.ignored[entry.suffix] = tally.ignored.get(entry.suffix, 0) + entry.count
            case Notice():
                tally.notices.append(entry.text)


def _override_name_and_licence(clip: Clip, name: str | None, licence: str | None) -> Clip:
    """Return the manifest entry with its dataset name and its licence replaced, where a replacement is given."""
    return replace(clip, dataset=name or clip.dataset, licence=licence or clip.licence)


def _run_write(path: Path, option: str, write: Callable[[], object]) -> None:
    """Call ``write``, and turn an ``OSError`` into a :class:`UserError` that names the file and its command-line option."""
    try:
        write()
    except OSError as error:
        raise make_write_error(path, error, f"pass another file with {option}") from None


def _copy_to_file(text_stream: IO[str], path: Path) -> None:
    """Copy a text stream, from its start, to a UTF-8 file atomically."""
    text_stream.seek(0)

    def write(stream: BinaryIO) -> None:
        utf8_stream = io.TextIOWrapper(stream, encoding="utf-8", newline="")
        shutil.copyfileobj(text_stream, utf8_stream)
        utf8_stream.flush()
        utf8_stream.detach()

    write_atomic(path.absolute(), write)


class _Spool:
    """A temporary Arrow file that holds a manifest's rows, so that they can be read again batch by batch.

    Only the size of each row's video file stays in memory.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._sizes = array("q")

    @property
    def rows(self) -> int:
        """The number of rows that have been written."""
        return len(self._sizes)

    def write(self, batches: Iterable[pa.RecordBatch]) -> None:
        """Store the rows, and record the sizes of their files. Raise :class:`UserError` if writing fails."""
        last_path = ""
        size = 0
        options = pa.ipc.IpcWriteOptions(compression="lz4")
        with pa.OSFile(str(self._path), "wb") as sink, pa.ipc.new_file(sink, SCHEMA, options=options) as writer:
            for batch in batches:
                for path in batch["path"].to_pylist():
                    if path != last_path:  # The spans of one source are consecutive.
                        last_path = path
                        size = file_size(path)
                    self._sizes.append(size)
                try:
                    writer.write_batch(batch)
                except OSError as error:
                    raise UserError(
                        f"cannot write to {self._path.parent.parent}: {error}; set TMPDIR to a folder with more free "
                        "space"
                    ) from None

    def candidates(self) -> Iterator[Candidate]:
        """Yield the rows that may be duplicates, in order: those whose file has the same non-zero size as another row's."""
        sizes = np.frombuffer(self._sizes, np.int64)
        distinct_sizes, counts = np.unique(sizes, return_counts=True)
        has_shared_size = np.isin(sizes, distinct_sizes[(counts > 1) & (distinct_sizes > 0)])
        start = 0
        for batch in self._read_batches():
            row_indices = np.flatnonzero(has_shared_size[start : start + len(batch)])
            columns = batch.select(["source_key", "path", "t0_s", "t1_s", "box"]).take(pa.array(row_indices))
            for row, (key, path, t0_s, t1_s, box) in zip(
                row_indices, zip(*(column.to_pylist() for column in columns), strict=True), strict=True
            ):
                yield Candidate(start + int(row), key, path, int(sizes[start + row]), (t0_s, t1_s), box and tuple(box))
            start += len(batch)

    def batches(self, duplicate_of: dict[int, str]) -> Iterator[pa.RecordBatch]:
        """Yield all rows in order, with the column ``duplicate_of`` filled from a mapping of row indices to source keys."""
        column_index = SCHEMA.get_field_index("duplicate_of")
        start = 0
        for batch in self._read_batches():
            original_keys = [duplicate_of.get(row) for row in range(start, start + len(batch))]
            yield batch.set_column(column_index, SCHEMA.field(column_index), pa.array(original_keys, pa.string()))
            start += len(batch)

    def _read_batches(self) -> Iterator[pa.RecordBatch]:
        """Yield the stored batches in order."""
        with pa.OSFile(str(self._path)) as source, pa.ipc.open_file(source) as reader:
            for index in range(reader.num_record_batches):
                yield reader.get_batch(index)
