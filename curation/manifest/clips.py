"""Define, write and read the manifest, a Parquet file with one row for each video or segment that a run has to curate.

Users may edit a manifest with other programs, so opening one normalises its columns and recomputes the ids.

A *revision* curates footage again and replaces its earlier results. Its number is part of an entry's id, so that the
new results have ids of their own.
"""

import hashlib
import json
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice
from pathlib import Path
from typing import BinaryIO

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from numpy.typing import NDArray

from faceloom.curation.manifest.column_types import as_meant
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.host.messages.plural import pluralize
from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwrite_guard import has_columns
from faceloom.storage.storage_errors import holds_secret
from faceloom.storage.transfers import current, download
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import write_atomic

SCHEMA = pa.schema(
    [
        pa.field("clip_id", pa.string(), nullable=False),
        pa.field("dataset", pa.string(), nullable=False),
        pa.field("source_key", pa.string(), nullable=False),
        pa.field("path", pa.string(), nullable=False),
        pa.field("t0_s", pa.float64(), nullable=False),
        pa.field("t1_s", pa.float64()),
        pa.field("person_id", pa.string()),
        pa.field("licence", pa.string(), nullable=False),
        pa.field("duplicate_of", pa.string()),
        pa.field("single_shot", pa.bool_()),
        # Labels are JSON text rather than a map, because each dataset has its own labels with their own types, and
        # every tool can pass text on.
        pa.field("labels", pa.string()),
        pa.field("audio_path", pa.string()),
        pa.field("box", pa.list_(pa.float64())),
        pa.field("may_show", pa.string()),
        pa.field("revision", pa.int32()),
        pa.field("prefer_audio_file", pa.bool_()),
    ]
)
"""The columns of a manifest. :class:`Clip` describes them."""

is_manifest = has_columns(lambda names: {"clip_id", "path"} <= {*names} <= {*SCHEMA.names})
"""A predicate that says whether a Parquet file is a manifest. A manifest need not have all columns."""

_REQUIRED_COLUMNS = ("dataset", "source_key", "path")
"""The columns that a manifest must have. Any other missing column is computed, or treated as unknown."""
_CLIP_COLUMNS = [name for name in SCHEMA.names if name != "clip_id"]
"""The columns that are fields of :class:`Clip`."""
_ROWS_PER_WRITE_BATCH = 65_536
_ROWS_PER_READ_BATCH = 4096


@dataclass(frozen=True)
class Clip:
    """A manifest entry: a source video and a time span ``[t0_s, t1_s)`` in it.

    Attributes:
        dataset: The name of the dataset that the source comes from.
        source_key: Identifies the source within its dataset. It does not change when the data moves.
        path: Where the source is stored now.
        t0_s: The start, in seconds from the source's first frame.
        t1_s: The end, in seconds from the source's first frame, or None for the end of the source.
        person_id: Identifies the person within the dataset.
        duplicate_of: The source key of an earlier file with the same bytes.
        single_shot: True if the dataset promises that the span has no cut, and None if it does not say.
        labels: Everything else that the dataset says about the entry, as JSON from :func:`label_text`.
    """

    dataset: str
    source_key: str
    path: str
    t0_s: float = 0.0
    t1_s: float | None = None
    person_id: str | None = None
    licence: str = "unknown"
    duplicate_of: str | None = None
    single_shot: bool | None = None
    labels: str | None = None
    box: tuple[float, ...] | None = None
    """The box ``(x0, y0, x1, y1)`` that selects the person: in pixels, or as fractions of the frame if all are at most 1.
    """
    may_show: str | None = None
    """A person who is named for the source as a whole, but who need not be the one in this time span."""
    audio_path: str | None = None
    """The path of the source's audio, if that is a separate file. The audio starts at the first frame."""
    revision: int | None = None
    """The number of the dataset's revision, counted from 1, in which the entry is curated again."""
    prefer_audio_file: bool | None = None
    """True if a list has named the audio file, so that it is read even if its name makes it look like a backup."""

    def __post_init__(self) -> None:
        if self.box is not None:
            object.__setattr__(self, "box", tuple(map(float, self.box)))

    @property
    def clip_id(self) -> str:
        """A hash of the dataset, source key, span, box and revision, as 16 hex digits. Moving the data does not change
        it.
        """
        return make_id(self.dataset, self.source_key, self.t0_s, self.t1_s, self.box, self.revision)


IDENTITY_COLUMNS = ("dataset", "source_key", "t0_s", "t1_s", "box", "revision")
"""The columns from which an entry's id is computed, in the order of the parameters of :func:`make_id`."""


def make_id(
    dataset: str,
    source_key: str,
    t0_s: float,
    t1_s: float | None,
    box: Sequence[float] | None = None,
    revision: int | None = None,
) -> str:
    """Return an entry's id, which is a hash of the arguments as 16 hex digits."""
    # A manifest returns the span as floats, so convert it: the int 2 and NumPy's 2.0 must give the same id as 2.0.
    identity = f"{dataset}\0{source_key}\0{float(t0_s)!r}\0{None if t1_s is None else float(t1_s)!r}"
    identity += "" if box is None else f"\0{tuple(box)!r}"
    identity += f"\0revision {revision}" if revision else ""
    return hashlib.blake2b(identity.encode(), digest_size=8).hexdigest()


def make_ids(columns: Iterable[pa.Array]) -> pa.Array:
    """Return the id of each row, given the first four or more of the :data:`IDENTITY_COLUMNS` in order."""
    return pa.array(list(map(make_id, *(column.to_pylist() for column in columns), strict=False)), pa.string())


def with_ids(columns: dict[str, pa.Array]) -> pa.RecordBatch:
    """Build a batch of manifest rows from all columns except ``clip_id``, which is computed."""
    ids = make_ids(columns[name] for name in IDENTITY_COLUMNS)
    return pa.RecordBatch.from_arrays([ids, *(columns[name] for name in _CLIP_COLUMNS)], schema=SCHEMA)


def parse_ids(ids: pa.Array | pa.ChunkedArray) -> NDArray[np.uint64]:
    """Convert hexadecimal entry ids to unsigned 64-bit integers."""
    return np.asarray(pc.binary_replace_slice(ids, 0, 0, "0x").cast(pa.uint64()))


def label_text(**labels: object) -> str | None:
    """Serialise labels as one JSON object with sorted keys, omitting None values. Return None if no label is left.

    In SQL, a label of the manifest or the ledger is read as ``labels->>'emotion'``.
    """
    present_labels = {name: value for name, value in labels.items() if value is not None}
    return (
        json.dumps(present_labels, ensure_ascii=False, sort_keys=True, separators=(",", ":"))
        if present_labels
        else None
    )


def record_batches(clips: Iterable[Clip]) -> Iterator[pa.RecordBatch]:
    """Yield the entries as rows of :data:`SCHEMA`, in batches that are small enough for the memory of any machine."""
    remaining_clips = iter(clips)
    while batch_clips := list(islice(remaining_clips, _ROWS_PER_WRITE_BATCH)):
        columns = [[getattr(clip, name) for clip in batch_clips] for name in SCHEMA.names]
        arrays = [pa.array(column, field.type) for column, field in zip(columns, SCHEMA, strict=True)]
        yield pa.RecordBatch.from_arrays(arrays, schema=SCHEMA)


def write_manifest(clips: Iterable[Clip], path: AnyPath) -> int:
    """Write the entries to a manifest atomically, and return their number.

    Raises:
        UserError: If there are no entries, or if two have the same id.
    """
    return write_batches(record_batches(clips), location(path))


def write_batches(batches: Iterable[pa.RecordBatch], path: AnyPath) -> int:
    """Write batches of :data:`SCHEMA` to a manifest atomically, and return the number of rows.

    The batches are streamed. Only their ids and source keys stay in memory.

    Raises:
        UserError: If there are no batches, or if two rows have the same id.
    """
    path = location(path)
    identities: list[pa.RecordBatch] = []

    def write(stream: BinaryIO) -> None:
        with pq.ParquetWriter(stream, SCHEMA) as writer:
            for batch in batches:
                writer.write_batch(batch)
                identities.append(batch.select(["clip_id", "source_key"]))
        if not identities:
            raise UserError(f"nothing to write to {path}: no videos were found")
        _refuse_repeats(pa.Table.from_batches(identities), str(path))

    write_atomic(path, write)
    return sum(len(batch) for batch in identities)


@dataclass(frozen=True)
class Manifest:
    """A manifest that :func:`open_manifest` has checked. Its rows are read in batches, never all at once.

    Attributes:
        path: The manifest's location, which may be remote.
        clips: The number of rows.
        sha256: The hex digest of the file at ``path``.
    """

    path: Path
    file: Path
    """The local file from which rows are read.

    This is ``path`` itself, unless the manifest is remote or differs from what Faceloom writes. Then it is a normalised
    copy that lasts as long as the command.
    """
    clips: int
    sha256: str
    ignored_columns: tuple[str, ...] = ()
    """The names of columns that other programs have added, and that are ignored."""

    def count(self, limit: int | None) -> int:
        """Return the number of entries, capped at ``limit`` unless that is None."""
        return self.clips if limit is None else min(limit, self.clips)

    def iter_row_batches(
        self, limit: int | None = None, columns: Sequence[str] = SCHEMA.names
    ) -> Iterator[tuple[slice, pa.RecordBatch]]:
        """Yield the first ``limit`` rows (by default all) as pairs of a slice of row indices and a batch with those rows."""
        start = 0
        stop = self.count(limit)
        with pq.ParquetFile(self.file) as file:
            for batch in file.iter_batches(_ROWS_PER_READ_BATCH, columns=list(columns), use_threads=False):
                if start >= stop:
                    break
                yield slice(start, min(stop, start + len(batch))), batch.slice(0, stop - start)
                start += len(batch)

    def iter_chosen_clips(self, is_selected: NDArray[np.bool_]) -> Iterator[Clip]:
        """Yield the entries that a mask selects, without creating Python objects for the others.

        Args:
            is_selected: One flag per row, starting at the first. Rows beyond its end are not selected.
        """
        for row_slice, batch in self.iter_row_batches(len(is_selected), _CLIP_COLUMNS) if is_selected.any() else ():
            yield from (Clip(**row) for row in batch.filter(is_selected[row_slice]).to_pylist())

    def has_urls(self) -> bool:
        """Return whether any entry's path is a URL."""
        return any(
            pc.any(pc.match_substring(rows["path"], "://")).as_py() for _, rows in self.iter_row_batches(None, ["path"])
        )

    def blocks(self, size: int, limit: int | None = None) -> Iterator[list[Clip]]:
        """Yield the first ``limit`` entries (by default all) in order, in lists of ``size``. The last list may be shorter."""
        num_remaining = self.count(limit)
        block: list[Clip] = []
        with pq.ParquetFile(self.file) as file:
            for batch in file.iter_batches(batch_size=max(size, 1024), columns=_CLIP_COLUMNS):
                for row in batch.to_pylist()[:num_remaining]:
                    block.append(Clip(**row))
                    num_remaining -= 1
                    if len(block) == size:
                        yield block
                        block = []
                if num_remaining == 0:
                    break
        if block:
            yield block


def open_manifest(path: AnyPath) -> Manifest:
    """Open and check a manifest. A remote one is first downloaded to a temporary file.

    Raises:
        UserError: If the manifest is missing, unreadable or invalid. The message says what is wrong.
    """
    path = location(path)
    if not is_remote(path):
        return _open_local(path)
    local_copy = current().scratch.file(".parquet")
    try:
        download(path, local_copy)
        return replace(_open_local(local_copy), path=path)
    except FileNotFoundError:
        raise UserError(
            f"no manifest at {path}; create one with: faceloom ingest folder --root DIR --out {quote_path(path)}"
        ) from None
    except OSError as error:
        raise UserError(f"cannot read the manifest {path}: {error.strerror}") from None
    except UserError as error:
        raise UserError(str(error).replace(str(local_copy), str(path))) from None


def _open_local(path: Path) -> Manifest:
    """Open and check a local manifest, making a normalised copy if necessary. Raise :class:`UserError` if it is unusable."""
    if not path.is_file():
        raise UserError(
            f"no manifest at {path}; create one with: faceloom ingest folder --root DIR --out {quote_path(path)}"
        )
    try:
        with pq.ParquetFile(path) as file:
            column_names = file.schema_arrow.names
            num_rows = file.metadata.num_rows
    except (pa.ArrowInvalid, OSError) as error:
        remedy = "create it again with: faceloom ingest"
        if path.suffix.lower() in (".csv", ".tsv", ".txt", ".jsonl"):
            remedy = (
                f"convert it to a manifest with: faceloom ingest table --table {quote_path(path)} --out "
                f"{quote_path(path.with_suffix('.parquet'))}"
            )
        raise UserError(f"{path} is not a readable Parquet file ({error}); {remedy}") from None
    if missing_columns := [name for name in _REQUIRED_COLUMNS if name not in column_names]:
        raise UserError(
            f"{path} is missing the columns {', '.join(missing_columns)}; create it again with: faceloom ingest"
        )
    if num_rows == 0:
        raise UserError(f"{path} lists no videos; create it again with: faceloom ingest")

    with path.open("rb") as stream:
        digest = hashlib.file_digest(stream, "sha256").hexdigest()

    # pandas stores its row index as ``__index_level_0__``, which is not worth reporting as an unused column.
    unused_columns = tuple(
        name for name in column_names if name not in SCHEMA.names and not name.startswith("__index_level_")
    )
    file_to_read = path if _check_rows(path, num_rows) else _write_normalised_copy(path)
    return Manifest(path=path, file=file_to_read, clips=num_rows, sha256=digest, ignored_columns=unused_columns)


def _check_rows(path: Path, num_rows: int) -> bool:
    """Validate all rows, and return whether they are already stored exactly as Faceloom writes them.

    This needs eight bytes of memory per row.

    Raises:
        UserError: If a value cannot be read, a path contains a secret, or an entry is listed twice.
    """
    ids = np.empty(num_rows, np.uint64)
    start = 0
    is_normalised = True
    for stored_rows, normalised_rows in _iter_normalised_batches(path):
        # Only paths with "@" or "=" are searched for a password or a signature.
        has_secret_syntax = (pc.match_substring_regex(normalised_rows[name], "[@=]") for name in ("path", "audio_path"))
        suspect_rows = normalised_rows.select(["path", "audio_path", "source_key"]).filter(
            pc.or_kleene(*has_secret_syntax)
        )
        for source, audio, key in zip(*(column.to_pylist() for column in suspect_rows.columns), strict=True):
            if holds_secret(source) or (audio and holds_secret(audio)):
                raise UserError(
                    f"{path}: the path of {key} contains a password or a signature, which would end up in the ledger; "
                    "remove it, and set the credentials in the environment"
                )
        ids[start : start + len(normalised_rows)] = parse_ids(normalised_rows["clip_id"])
        start += len(normalised_rows)
        is_normalised = is_normalised and all(
            field.name in stored_rows.schema.names and stored_rows[field.name].equals(normalised_rows[field.name])
            for field in SCHEMA
        )

    ids.sort()
    if (ids[1:] == ids[:-1]).any():
        _refuse_repeats(
            pa.Table.from_batches(
                [
                    normalised_rows.select(["clip_id", "source_key"])
                    for _, normalised_rows in _iter_normalised_batches(path)
                ]
            ),
            str(path),
        )
    return is_normalised


def _write_normalised_copy(path: Path) -> Path:
    """Write a temporary copy of a manifest in the form that Faceloom writes, and return its path."""
    copy_path = current().scratch.file(".parquet")
    with pq.ParquetWriter(copy_path, SCHEMA) as writer:
        for _, normalised_rows in _iter_normalised_batches(path):
            writer.write_batch(normalised_rows)
    return copy_path


def _iter_normalised_batches(path: Path) -> Iterator[tuple[pa.RecordBatch, pa.RecordBatch]]:
    """Yield each batch of a manifest as a pair: the rows as stored, and the rows normalised to :data:`SCHEMA`.

    The normalised rows get recomputed ids, because a user may have edited a span.
    """
    start = 0
    with pq.ParquetFile(path) as file:
        for stored_rows in file.iter_batches(_ROWS_PER_READ_BATCH):
            describe_row = partial(_describe_row, path, start)
            columns = {
                field.name: as_meant(stored_rows, field, describe_row) for field in SCHEMA if field.name != "clip_id"
            }
            yield stored_rows, with_ids(columns)
            start += len(stored_rows)


def _describe_row(path: Path, batch_start: int, index_in_batch: int) -> str:
    """Return a row's location for an error message, counting rows from 1."""
    return f"{path}, row {batch_start + index_in_batch + 1}"


def _refuse_repeats(table: pa.Table, manifest_name: str) -> None:
    """Raise :class:`UserError` if a ``clip_id`` occurs twice in ``table``, which must also have the column
    ``source_key``.
    """
    # Repeats are rare, so first check for them by sorting integers. That takes a tenth of the memory of grouping a
    # million strings.
    sorted_ids = np.sort(parse_ids(table["clip_id"]))
    if not (sorted_ids[1:] == sorted_ids[:-1]).any():
        return
    counts = table.group_by("clip_id").aggregate([("source_key", "min"), ("clip_id", "count")])
    repeated_rows = counts.filter(pc.greater(counts["clip_id_count"], 1))
    if repeated_rows.num_rows:
        example_keys = ", ".join(repeated_rows["source_key_min"].to_pylist()[:3])
        raise UserError(
            f"{manifest_name}: {pluralize(repeated_rows.num_rows, 'video is', 'videos are')} listed more than once "
            f"({example_keys}); list each video once"
        )
