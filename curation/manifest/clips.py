"""The manifest: a Parquet file with one row per clip that a run has to decide."""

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

from faceloom.curation.manifest.edited import as_meant
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.host._plural import pluralize
from faceloom.storage._whole_files import write_atomic
from faceloom.storage.location import AnyPath, is_remote, location
from faceloom.storage.overwriting import has_columns
from faceloom.storage.storage_errors import holds_secret
from faceloom.storage.transfers import current, download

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
        # Text, not a map: every dataset has its own labels with their own types, and every tool can pass text on.
        pa.field("labels", pa.string()),
        pa.field("audio_path", pa.string()),
        pa.field("box", pa.list_(pa.float64())),
        pa.field("may_show", pa.string()),
        pa.field("revision", pa.int32()),
    ]
)

is_manifest = has_columns(lambda names: {"clip_id", "path"} <= {*names} <= {*SCHEMA.names})
"""Whether a Parquet file is a manifest. Manifests of older versions have fewer columns."""

_NEEDED = ("dataset", "source_key", "path")
"""The columns that a manifest cannot do without. Whatever else is missing can be computed, or is unknown."""
_CLIP_COLUMNS = [name for name in SCHEMA.names if name != "clip_id"]
_ROW_GROUP = 65_536
_CHECKED_ROWS = 4096


@dataclass(frozen=True)
class Clip:
    """A source video and a time span ``[t0_s, t1_s)``, counted from its first frame; ``t1_s = None`` is the end.

    ``source_key`` names the source within its dataset, and never changes when the data moves. ``path`` is where the source
    lies today. ``duplicate_of`` is the source key of an earlier file with the same bytes. ``person_id`` names a person within
    the dataset. ``single_shot`` is true if the dataset promises that the span has no cut, and null if it does not say.
    ``labels`` holds everything else that the dataset says, as written by :func:`label_text`.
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
    """x0, y0, x1 and y1 of a box that chooses the person: in px, or as shares of the frame if all are at most 1."""
    may_show: str | None = None
    """A person who is named for the source, but need not be the one that this clip shows."""
    audio_path: str | None = None
    """Where the source's audio lies, if that is a file of its own. It begins with the first frame."""
    revision: int | None = None
    """The number of the dataset's revision, from 1, in which the clip is decided again."""

    def __post_init__(self) -> None:
        if self.box is not None:
            object.__setattr__(self, "box", tuple(map(float, self.box)))

    @property
    def clip_id(self) -> str:
        """16 hex digits: a hash of dataset, source key, span, box and revision. It stays when data moves."""
        return _make_id(self.dataset, self.source_key, self.t0_s, self.t1_s, self.box, self.revision)


_IDENTITY_COLUMNS = ("dataset", "source_key", "t0_s", "t1_s", "box", "revision")


def _make_id(
    dataset: str,
    source_key: str,
    t0_s: float,
    t1_s: float | None,
    box: Sequence[float] | None = None,
    revision: int | None = None,
) -> str:
    # float(), because the manifest returns the span as a float: 2 and numpy's 2.0 must give the id of 2.0.
    identity = f"{dataset}\0{source_key}\0{float(t0_s)!r}\0{None if t1_s is None else float(t1_s)!r}"
    identity += "" if box is None else f"\0{tuple(box)!r}"
    identity += f"\0revision {revision}" if revision else ""
    return hashlib.blake2b(identity.encode(), digest_size=8).hexdigest()


def _make_ids(columns: Iterable[pa.Array]) -> pa.Array:
    """The ids of clips with the first columns of :data:`_IDENTITY_COLUMNS`, four at least."""
    return pa.array(list(map(_make_id, *(column.to_pylist() for column in columns))), pa.string())


def _with_ids(columns: dict[str, pa.Array]) -> pa.RecordBatch:
    ids = _make_ids(columns[name] for name in _IDENTITY_COLUMNS)
    return pa.RecordBatch.from_arrays([ids, *(columns[name] for name in _CLIP_COLUMNS)], schema=SCHEMA)


def _parse_ids(ids: pa.Array | pa.ChunkedArray) -> NDArray[np.uint64]:
    return np.asarray(pc.binary_replace_slice(ids, 0, 0, "0x").cast(pa.uint64()))


def label_text(**labels: object) -> str | None:
    """Labels as one JSON object with sorted keys, without those that are None; None if none is left.

    In SQL, a label in the manifest or the ledger is ``labels->>'emotion'``.
    """
    known = {name: value for name, value in labels.items() if value is not None}
    return json.dumps(known, ensure_ascii=False, sort_keys=True, separators=(",", ":")) if known else None


def record_batches(clips: Iterable[Clip]) -> Iterator[pa.RecordBatch]:
    """The clips as rows of :data:`SCHEMA`, in batches that are small enough for the memory of any machine."""
    remaining = iter(clips)
    while rows := list(islice(remaining, _ROW_GROUP)):
        columns = [[getattr(clip, name) for clip in rows] for name in SCHEMA.names]
        arrays = [pa.array(column, field.type) for column, field in zip(columns, SCHEMA, strict=True)]
        yield pa.RecordBatch.from_arrays(arrays, schema=SCHEMA)


def write_manifest(clips: Iterable[Clip], path: AnyPath) -> int:
    """Write the manifest, whole or not at all. Returns the number of clips. Raises the errors of :func:`write_batches`."""
    return write_batches(record_batches(clips), location(path))


def write_batches(batches: Iterable[pa.RecordBatch], path: AnyPath) -> int:
    """Write rows of :data:`SCHEMA` as a manifest, whole or not at all, with one batch in memory. Returns their number.

    Raises :class:`UserError` if there are no rows, or if two have the same id.
    """
    path = location(path)
    identities: list[pa.RecordBatch] = []

    def write(stream: BinaryIO) -> None:
        with pq.ParquetWriter(stream, SCHEMA) as writer:
            for batch in batches:
                writer.write_batch(batch)
                identities.append(batch.select(["clip_id", "source_key"]))
        if not identities:
            raise UserError(f"nothing to write to {path}: no clips were found")
        _refuse_repeats(pa.Table.from_batches(identities), str(path))

    write_atomic(path, write)
    return sum(len(batch) for batch in identities)


@dataclass(frozen=True)
class Manifest:
    """An open manifest. Its rows are read block by block, never all at once."""

    path: Path
    file: Path
    """The file that is read: ``path`` itself or, for a remote manifest or one that other programs have changed, a copy as
    Faceloom writes it, which lasts as long as the command."""
    clips: int
    sha256: str
    unused: tuple[str, ...] = ()
    """Columns that other programs have added."""

    def count(self, limit: int | None) -> int:
        """How many clips there are among the first ``limit``; None for all."""
        return self.clips if limit is None else min(limit, self.clips)

    def _iter_row_batches(
        self, limit: int | None = None, columns: Sequence[str] = SCHEMA.names
    ) -> Iterator[tuple[slice, pa.RecordBatch]]:
        """The first ``limit`` rows in batches, each with its place among them."""
        at = 0
        stop = self.count(limit)
        with pq.ParquetFile(self.file) as file:
            for batch in file.iter_batches(_CHECKED_ROWS, columns=list(columns), use_threads=False):
                if at >= stop:
                    break
                yield slice(at, min(stop, at + len(batch))), batch.slice(0, stop - at)
                at += len(batch)

    def _iter_chosen_clips(self, wanted: NDArray[np.bool_]) -> Iterator[Clip]:
        """The clips that are ``wanted``, of as many as that has flags. The others cost no Python object."""
        for place, batch in self._iter_row_batches(len(wanted), _CLIP_COLUMNS) if wanted.any() else ():
            yield from (Clip(**row) for row in batch.filter(wanted[place]).to_pylist())

    def _has_urls(self) -> bool:
        return any(
            pc.any(pc.match_substring(rows["path"], "://")).as_py()
            for _, rows in self._iter_row_batches(None, ["path"])
        )

    def blocks(self, size: int, limit: int | None = None) -> Iterator[list[Clip]]:
        """The first ``limit`` clips (by default all) in order, ``size`` at a time."""
        left = self.count(limit)
        pending: list[Clip] = []
        with pq.ParquetFile(self.file) as file:
            for batch in file.iter_batches(batch_size=max(size, 1024), columns=_CLIP_COLUMNS):
                for row in batch.to_pylist()[:left]:
                    pending.append(Clip(**row))
                    left -= 1
                    if len(pending) == size:
                        yield pending
                        pending = []
                if left == 0:
                    break
        if pending:
            yield pending


def open_manifest(path: AnyPath) -> Manifest:
    """Open and check a manifest; a remote one is first copied here. Raises :class:`UserError` naming what is wrong."""
    path = location(path)
    if not is_remote(path):
        return _open(path)
    copy = current().scratch.file(".parquet")
    try:
        download(path, copy)
        return replace(_open(copy), path=path)
    except FileNotFoundError:
        raise UserError(
            f"no manifest at {path}; make one with: faceloom ingest folder --root DIR --out {quote_path(path)}"
        ) from None
    except OSError as error:
        raise UserError(f"cannot read the manifest {path}: {error.strerror}") from None
    except UserError as error:
        raise UserError(str(error).replace(str(copy), str(path))) from None


def _open(path: Path) -> Manifest:
    if not path.is_file():
        raise UserError(
            f"no manifest at {path}; make one with: faceloom ingest folder --root DIR --out {quote_path(path)}"
        )
    try:
        with pq.ParquetFile(path) as file:
            names = file.schema_arrow.names
            rows = file.metadata.num_rows
    except (pa.ArrowInvalid, OSError) as error:
        remedy = "make it again with: faceloom ingest"
        if path.suffix.lower() in (".csv", ".tsv", ".txt", ".jsonl"):
            remedy = (
                f"make a manifest of it with: faceloom ingest table --table {quote_path(path)} "
                f"--out {quote_path(path.with_suffix('.parquet'))}"
            )
        raise UserError(f"{path} is not a readable Parquet file ({error}); {remedy}") from None
    if missing := [name for name in _NEEDED if name not in names]:
        raise UserError(f"{path} lacks the columns {', '.join(missing)}; make it again with: faceloom ingest")
    if rows == 0:
        raise UserError(f"{path} holds no clips; make it again with: faceloom ingest")
    with path.open("rb") as stream:
        digest = hashlib.file_digest(stream, "sha256").hexdigest()
    unused = tuple(name for name in names if name not in SCHEMA.names and not name.startswith("__index_level_"))
    file_read = path if _check_rows(path, rows) else _as_written(path)
    return Manifest(path=path, file=file_read, clips=rows, sha256=digest, unused=unused)


def _check_rows(path: Path, rows: int) -> bool:
    """Whether the rows are as Faceloom writes them. Refuses what cannot be read, secrets, and clips that are there twice.

    Needs eight bytes of memory per row.
    """
    ids = np.empty(rows, np.uint64)
    at = 0
    as_written = True
    for stored, meant in _batches(path):
        marked = (pc.match_substring_regex(meant[name], "[@=]") for name in ("path", "audio_path"))
        suspects = meant.select(["path", "audio_path", "source_key"]).filter(pc.or_kleene(*marked))
        for source, audio, key in zip(*(column.to_pylist() for column in suspects.columns), strict=True):
            if holds_secret(source) or (audio and holds_secret(audio)):
                raise UserError(
                    f"{path}: the path of {key} holds a password or a signature, which would end up in the ledger; "
                    "remove it, and give credentials in the environment"
                )
        ids[at : at + len(meant)] = _parse_ids(meant["clip_id"])
        at += len(meant)
        as_written = as_written and all(
            field.name in stored.schema.names and stored[field.name].equals(meant[field.name]) for field in SCHEMA
        )
    ids.sort()
    if (ids[1:] == ids[:-1]).any():
        _refuse_repeats(
            pa.Table.from_batches([meant.select(["clip_id", "source_key"]) for _, meant in _batches(path)]), str(path)
        )
    return as_written


def _as_written(path: Path) -> Path:
    """A copy of the manifest as Faceloom writes it."""
    copy = current().scratch.file(".parquet")
    with pq.ParquetWriter(copy, SCHEMA) as writer:
        for _, meant in _batches(path):
            writer.write_batch(meant)
    return copy


def _batches(path: Path) -> Iterator[tuple[pa.RecordBatch, pa.RecordBatch]]:
    """The rows as they are stored, and as they are meant. Ids are computed, as a span may have been edited."""
    at = 0
    with pq.ParquetFile(path) as file:
        for stored in file.iter_batches(_CHECKED_ROWS):
            place = partial(_place, path, at)
            columns = {field.name: as_meant(stored, field, place) for field in SCHEMA if field.name != "clip_id"}
            yield stored, _with_ids(columns)
            at += len(stored)


def _place(path: Path, before: int, row: int) -> str:
    return f"{path}, row {before + row + 1}"


def _refuse_repeats(table: pa.Table, label: str) -> None:
    # Repeats are rare. Sorting numbers finds out with a tenth of the memory that grouping a million strings takes.
    ordered = np.sort(_parse_ids(table["clip_id"]))
    if not (ordered[1:] == ordered[:-1]).any():
        return
    counts = table.group_by("clip_id").aggregate([("source_key", "min"), ("clip_id", "count")])
    repeated = counts.filter(pc.greater(counts["clip_id_count"], 1))
    if repeated.num_rows:
        names = ", ".join(repeated["source_key_min"].to_pylist()[:3])
        raise UserError(
            f"{label}: {pluralize(repeated.num_rows, 'clip is', 'clips are')} listed more than once ({names}); "
            "list each source once"
        )
