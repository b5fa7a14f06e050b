"""Turns a dataset's folder into a manifest, and accounts for everything that did not get into it.

Clips are written to disk while they are listed, so that memory does not grow with their number. Only when all are listed is
it known which files have equal sizes and must be compared.
"""

import csv
import io
import shutil
from array import array
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import IO, BinaryIO

import numpy as np
import pyarrow as pa

from faceloom.curation.manifest._finding.archives import is_read_as_folder
from faceloom.curation.manifest._listing import (
    ALL_SHAPES_ADVICE,
    FRAMES_FPS_ADVICE,
    PHOTOS_ADVICE,
    RAW_ADVICE,
    RAW_SUFFIXES,
    ListingConfig,
)
from faceloom.curation.manifest._survey import get_listing_cache, use_listing_cache
from faceloom.curation.manifest.adapters.entries import Entry, Ignored, LeftOut, Notice
from faceloom.curation.manifest.adapters.table import FOLDER, LIST, Dataset
from faceloom.curation.manifest.clips import SCHEMA, Clip, is_manifest, record_batches, write_batches
from faceloom.curation.manifest.duplicates import Candidate, duplicates, file_size
from faceloom.errors import UserError
from faceloom.host._counting import iter_with_progress
from faceloom.shards._format.photos import is_photo
from faceloom.storage._archives.names import is_parquet
from faceloom.storage._whole_files import write_atomic
from faceloom.storage.location import AnyPath, is_remote, location
from faceloom.storage.overwriting import begins_with, refuse_foreign

_NAMED = 3
"""How many items per reason a report names. ``--exclusions`` names them all."""


@dataclass
class Reason:
    """How many items were left out for one reason, and the names of the first ones."""

    reason: str
    count: int = 0
    first: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Report:
    """The result of an ingestion: every row and every video of the dataset is either a clip or left out."""

    manifest: str
    clips: int
    duplicates: int
    """Clips whose file has the same bytes as an earlier one. They are in the manifest, and curation rejects them."""
    left_out: tuple[Reason, ...]
    ignored: dict[str, int]
    """Files whose names are not those of videos: their number by suffix, in lower case, "" for none."""
    notices: tuple[str, ...]

    def ignored_lines(self) -> Iterator[str]:
        """A line about the files that are not videos, if there are any."""
        if self.ignored:
            counts = ", ".join(f"{count} {suffix or 'without suffix'}" for suffix, count in self.ignored.items())
            yield f"ignored, because their names are not those of videos: {counts}"

    def warning_lines(self) -> Iterator[str]:
        """A line for each reason why something was left out, and for each notice."""
        for left_out in self.left_out:
            more = f", … {left_out.count} in all" if left_out.count > len(left_out.first) else ""
            yield f"left out: {', '.join(left_out.first)}{more}: {left_out.reason}"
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
    all_shapes: bool | None = None,
    frames_fps: float | None = None,
    as_shown: bool = True,
) -> Report:
    """List the clips in ``root``, the folder of ``dataset``, and write the manifest ``out``, whole or not at all.

    ``name`` and ``licence`` are recorded instead of the dataset's own. ``exclusions`` is a CSV file to write, with the name
    of everything that was left out and the reason. Raises :class:`UserError` if ``root`` does not have the dataset's layout,
    if there is nothing to list, if a file cannot be written, or if one exists that Faceloom did not write. ``columns`` say
    what the columns of a list mean: ``HEADING=MEANING``.

    With ``all_shapes``, archives, playlists and videos without a suffix are read too; by default only if nothing can be
    listed without them. ``frames_fps`` is the rate at which folders of numbered frames are read. ``as_shown`` is the
    setting ``listing.as_shown``.
    """
    exclusions = None if exclusions is None else location(exclusions)
    write = partial(_ingest, dataset, location(root), location(out), name, licence, exclusions, columns)
    with use_listing_cache() as survey:
        survey.listing = ListingConfig(all_shapes=bool(all_shapes), as_shown=as_shown, frames_fps=frames_fps)
        try:
            return write()
        except UserError:
            if all_shapes is not None or not survey.may_hold_more or _is_pipe(location(root)):
                raise
        survey.listing = ListingConfig(all_shapes=True, as_shown=as_shown, frames_fps=frames_fps)
        return write()


def _is_pipe(path: Path) -> bool:
    return not is_remote(path) and path.is_fifo()


def _ingest(
    dataset: Dataset,
    root: Path,
    out: Path,
    name: str | None,
    licence: str | None,
    exclusions: Path | None,
    columns: Sequence[str],
) -> Report:
    tally = _Tally()
    if (
        dataset is LIST
        and not columns
        and is_parquet(root.name)
        and is_read_as_folder(root, get_listing_cache().listing)
    ):
        dataset = FOLDER
    entries = dataset.entries(root, columns) if columns else dataset.entries(root)
    if exclusions is not None and not is_remote(out) and exclusions.resolve() == out.resolve():
        raise UserError(f"{out} cannot be both the manifest and the list of exclusions; choose another --exclusions")
    is_list = begins_with(b"name,reason\r\n")
    for path, option, is_ours in ((out, "out", is_manifest), (exclusions, "exclusions", is_list)):
        if path is None:
            continue
        if not is_remote(path) and not path.absolute().parent.is_dir():
            raise UserError(
                f"cannot write {path}: its folder does not exist; name a file in an existing folder with --{option}"
            )
        refuse_foreign(path, is_ours, option)
    with TemporaryDirectory(prefix="faceloom-ingest-") as scratch:
        spool = _Spool(Path(scratch) / "clips.arrow")
        with (Path(scratch) / "exclusions.csv").open("w+", encoding="utf-8", newline="") as named:
            clips = iter_with_progress(_clips(entries, tally, named), None, "clip")
            if name is not None or licence is not None:
                clips = (_renamed(clip, name, licence) for clip in clips)
            spool.write(record_batches(clips))
            if exclusions is not None:
                _write(exclusions, "--exclusions", lambda: _copy(named, exclusions))
        if not spool.rows:
            where = f"no clip in {root}" if root.is_file() else f"no video below {root}"
            remedies = [text for text in tally.notices if text.endswith((ALL_SHAPES_ADVICE, FRAMES_FPS_ADVICE))]
            remedies = remedies or [f"expected: {dataset.layout}"]
            if dataset.name == FOLDER.name and any(map(is_photo, tally.ignored)) and not get_listing_cache().photos:
                remedies.insert(0, PHOTOS_ADVICE)
            if not tally.ignored.keys().isdisjoint(RAW_SUFFIXES):
                remedies.insert(0, RAW_ADVICE)
            raise UserError(f"{where} ({tally.describe_found_files()}); {'; '.join(remedies)}")
        equal = duplicates(spool.candidates())
        _write(out, "--out", lambda: write_batches(spool.batches(equal), out))
    return Report(
        manifest=str(out),
        clips=spool.rows,
        duplicates=len(equal),
        left_out=tuple(sorted(tally.reasons.values(), key=lambda reason: -reason.count)),
        ignored=dict(sorted(tally.ignored.items())),
        notices=tuple(tally.notices),
    )


@dataclass
class _Tally:
    reasons: dict[str, Reason] = field(default_factory=dict)
    ignored: dict[str, int] = field(default_factory=dict)
    notices: list[str] = field(default_factory=list)

    def describe_found_files(self) -> str:
        """What was found instead of clips, for an error message."""
        files = ", ".join(f"{count} {suffix or 'without suffix'}" for suffix, count in sorted(self.ignored.items()))
        reasons = "".join(f"; {r.count} left out, such as {r.first[0]}: {r.reason}" for r in self.reasons.values())
        return f"found: {files or 'no other files'}{reasons}"


def _clips(entries: Iterable[Entry], tally: _Tally, named: IO[str]) -> Iterator[Clip]:
    """The clips among ``entries``. The other entries are counted, and what is left out is written to ``named`` as CSV."""
    rows = csv.writer(named)
    rows.writerow(("name", "reason"))
    for entry in entries:
        match entry:
            case Clip():
                yield entry
            case LeftOut():
                label = _escape_unprintable(entry.name)
                rows.writerow((label, entry.reason))
                reason = tally.reasons.setdefault(entry.reason, Reason(entry.reason))
                reason.count += 1
                if len(reason.first) < _NAMED:
                    reason.first.append(label)
            case Ignored():
                tally.ignored[entry.suffix] = tally.ignored.get(entry.suffix, 0) + entry.count
            case Notice():
                tally.notices.append(entry.text)


def _renamed(clip: Clip, name: str | None, licence: str | None) -> Clip:
    return replace(clip, dataset=name or clip.dataset, licence=licence or clip.licence)


def _escape_unprintable(name: str) -> str:
    """``name`` with escapes for characters that a terminal must not receive: it may come from an untrusted file or table."""
    if name.isprintable():
        return name
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in name)


def _write(path: Path, option: str, write: Callable[[], object]) -> None:
    try:
        write()
    except OSError as error:
        raise UserError(f"cannot write {path}: {error.strerror}; name another file with {option}") from None


def _copy(text: IO[str], path: Path) -> None:
    """Write the contents of ``text`` to ``path``, whole or not at all."""
    text.seek(0)

    def write(stream: BinaryIO) -> None:
        encoded = io.TextIOWrapper(stream, encoding="utf-8", newline="")
        shutil.copyfileobj(text, encoded)
        encoded.flush()
        encoded.detach()

    write_atomic(path.absolute(), write)


class _Spool:
    """The rows of a manifest, kept on disk to be read again batch by batch, and the sizes of their files."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._sizes = array("q")

    @property
    def rows(self) -> int:
        return len(self._sizes)

    def write(self, batches: Iterable[pa.RecordBatch]) -> None:
        """Store the rows. Raises :class:`UserError` if the disk is full."""
        last = ""
        size = 0
        options = pa.ipc.IpcWriteOptions(compression="lz4")
        with pa.OSFile(str(self._path), "wb") as sink, pa.ipc.new_file(sink, SCHEMA, options=options) as writer:
            for batch in batches:
                for path in batch["path"].to_pylist():
                    if path != last:  # the spans of one source come one after another
                        last, size = path, file_size(path)
                    self._sizes.append(size)
                try:
                    writer.write_batch(batch)
                except OSError as error:
                    raise UserError(
                        f"cannot write to {self._path.parent.parent}: {error}; set TMPDIR to a folder with more room"
                    ) from None

    def candidates(self) -> Iterator[Candidate]:
        """The rows whose files have the same size as another row's, in order."""
        sizes = np.frombuffer(self._sizes, np.int64)
        values, counts = np.unique(sizes, return_counts=True)
        shared = np.isin(sizes, values[(counts > 1) & (values > 0)])
        start = 0
        for batch in self._read():
            rows = np.flatnonzero(shared[start : start + len(batch)])
            columns = batch.select(["source_key", "path", "t0_s", "t1_s", "box"]).take(pa.array(rows))
            for row, (key, path, t0_s, t1_s, box) in zip(
                rows, zip(*(c.to_pylist() for c in columns), strict=True), strict=True
            ):
                yield Candidate(start + int(row), key, path, int(sizes[start + row]), (t0_s, t1_s), box and tuple(box))
            start += len(batch)

    def batches(self, duplicate_of: dict[int, str]) -> Iterator[pa.RecordBatch]:
        """All rows in order, with ``duplicate_of`` filled in."""
        column = SCHEMA.get_field_index("duplicate_of")
        start = 0
        for batch in self._read():
            found = [duplicate_of.get(row) for row in range(start, start + len(batch))]
            yield batch.set_column(column, SCHEMA.field(column), pa.array(found, pa.string()))
            start += len(batch)

    def _read(self) -> Iterator[pa.RecordBatch]:
        with pa.OSFile(str(self._path)) as source, pa.ipc.open_file(source) as reader:
            for number in range(reader.num_record_batches):
                yield reader.get_batch(number)
