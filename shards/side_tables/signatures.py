"""Store and load the *signatures* of a dataset's tracks: fingerprints for finding near-duplicates and people.

They lie in ``signatures/part-NNNNN.parquet``, one file per block, and take about 100 bytes per second of footage.
``clip_id`` is the id of the track, or of the manifest entry in a ledger without tracks. A signature samples its track
at regular times, called *looks*. It describes only the face, so that it survives whatever is done to the image around
it.

A face that was tracked but gave no sample is an *unsampled track*, and has a signature too. Its ``clip_id`` is that of
its manifest entry, and ``lane``, ``t0_s``, ``t1_s`` and ``face`` say which face of the entry it is. These four columns
are null for the other tracks, and a file may lack them.

Readers of samples do not need signatures, and a dataset may have none.
"""

import io
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, BinaryIO

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.id_index import IdIndex
from faceloom.errors import UserError
from faceloom.shards.dataset import block_name
from faceloom.storage.whole_files import block_tables, make_folder, parquet_source, parquet_sources, write_atomic

SIGNATURE_FOLDER = "signatures"

LOOKS_PER_S = 6
"""The number of looks per second. A copy may begin at any moment, and at two looks per second, a lively face would
match in none of them.
"""
MIN_SHARED_LOOKS = 2 * LOOKS_PER_S
"""The number of looks that two tracks must share to be copies. It amounts to 2 s, as the shortest samples last 2.7 s."""

FREQUENCIES = np.array(
    sorted(((y, x) for y in range(12) for x in range(12) if x + y), key=lambda frequency: (sum(frequency), frequency))[
        :64
    ]
)
"""The coefficients of a face's cosine transform that give the bits of its hash, as ``[64, 2]`` pairs of vertical and
horizontal frequency. The lowest frequencies come first.
"""
MIRRORED = np.packbits(FREQUENCIES[:, 1] % 2 == 1, bitorder="little").view(np.uint64)[0]
"""The bits that differ between the hash of a face and that of its mirror image. Mirroring negates the coefficients
whose horizontal frequency is odd.
"""
TURNED = (0, 2)
"""The columns of the motion whose sign changes in a mirror image: yaw and roll."""
MOTIONS = 9
"""The number of motion values per look, which describe the head pose and the expression."""
LOST = -128
"""The motion value of a look in which no face was found."""

SCHEMA = pa.schema(
    [
        pa.field("clip_id", pa.string(), nullable=False),
        pa.field("faces", pa.binary(), nullable=False),
        pa.field("motion", pa.binary(), nullable=False),
        pa.field("person", pa.binary()),
        pa.field("lane", pa.int32()),
        pa.field("t0_s", pa.float64()),
        pa.field("t1_s", pa.float64()),
        pa.field("face", pa.list_(pa.float64())),
    ]
)
_PLACE_COLUMNS = ("lane", "t0_s", "t1_s", "face")
ID_SEPARATOR = "/"
"""The id of an unsampled track is that of its manifest entry, this separator, and its number and start time."""


@dataclass(frozen=True, eq=False)
class Signature:
    """The fingerprint of one track, with ``T`` looks at :data:`LOOKS_PER_S`.

    Attributes:
        faces: The perceptual hash of the upright face in each look, uint64 ``[T]``. It is 0 where there is no face.
        motion: The quantised head pose and expression in each look, int8 ``[T, 9]``.
        person: The mean face embedding, float16 ``[D]`` with unit norm, or None if no recognition model has seen the
            face.
    """

    faces: npt.NDArray[np.uint64]
    motion: npt.NDArray[np.int8]
    person: npt.NDArray[np.float16] | None = None


@dataclass(frozen=True)
class SignedFaceTrack:
    """The signature of one face in one shot of a manifest entry, with its place there.

    Attributes:
        lane: The face track's number within its shot.
        face: The face's median box ``(x0, y0, x1, y1)``, as fractions of the frame.
        track: The id of its first chosen window, or None if none was chosen.
    """

    signature: Signature
    lane: int
    t0_s: float
    t1_s: float
    face: Sequence[float] | None
    track: str | None = None


def write_signatures(
    root: Path,
    block: int,
    signatures: Sequence[tuple[str, Signature]],
    unsampled: Sequence[tuple[str, SignedFaceTrack]] = (),
) -> None:
    """Write the signatures of ``block``. Equal signatures give equal bytes.

    Args:
        signatures: The id and the signature of each track that has samples.
        unsampled: The unsampled tracks, each after the id of its manifest entry. Their embeddings are not stored.
    """
    rows = [_to_row(clip_id, signature) for clip_id, signature in signatures]
    rows += [
        _to_row(clip_id, track.signature) | {"person": None} | {name: getattr(track, name) for name in _PLACE_COLUMNS}
        for clip_id, track in unsampled
    ]
    _write_block_file(root, block, pa.Table.from_pylist(rows, SCHEMA))


def _to_row(clip_id: str, signature: Signature) -> dict[str, object]:
    """Return the stored form of a signature."""
    return {
        "clip_id": clip_id,
        "faces": signature.faces.astype("<u8").tobytes(),
        "motion": signature.motion.tobytes(),
        "person": None if signature.person is None else signature.person.astype("<f2").tobytes(),
    }


def read_signatures(root: Path) -> Iterator[pa.Table]:
    """Yield the signatures of a dataset's tracks that have samples, as one table of :data:`SCHEMA` per file.

    Raises:
        UserError: If a file cannot be read.
    """
    for path, source in parquet_sources(block_tables(root / SIGNATURE_FOLDER)):
        yield _read_file(path, source).filter(pc.field("lane").is_null())


def read_signatures_by_track(root: Path, block: int) -> dict[str, Signature]:
    """Return the signatures of one block's tracks that have samples by their ids, without those in an outdated format.

    Raises:
        UserError: If the block's file cannot be read.
    """
    if not (path := _get_path(root, block)).exists():
        return {}
    table = _read_file(path, parquet_source(path)).filter(pc.field("lane").is_null())
    return {
        row["clip_id"]: Signature(
            faces := np.frombuffer(row["faces"], "<u8"),
            np.frombuffer(row["motion"], np.int8).reshape(len(faces), MOTIONS),
            None if row["person"] is None else np.frombuffer(row["person"], "<f2"),
        )
        for row in table.filter(_has_current_format(table)).to_pylist()
    }


def read_block(root: Path, block: int) -> pa.Table:
    """Return all signatures of one block, without the column ``person`` and without those in an outdated format.

    The added column ``track_id`` tells them apart. It equals ``clip_id``, except for an unsampled track.

    Raises:
        UserError: If the block's file cannot be read.
    """
    path = _get_path(root, block)
    table = _read_file(path, parquet_source(path)).drop_columns("person")
    table = table.filter(_has_current_format(table))
    unsampled_ids = pc.binary_join_element_wise(
        *(table[name].cast(pa.string()) for name in ("clip_id", "lane", "t0_s")), ID_SEPARATOR
    )
    return table.append_column("track_id", pc.coalesce(unsampled_ids, table["clip_id"]))


def strip_places(track_ids: pa.Array | pa.ChunkedArray) -> pa.Array | pa.ChunkedArray:
    """Replace the id of each unsampled track by that of its manifest entry, and leave the other ids as they are."""
    return pc.list_element(pc.split_pattern(track_ids, ID_SEPARATOR, max_splits=1), 0)


def prepare_signatures_without(
    root: Path, prepared: Path, block: int, gone: pa.Array, filter_unsampled: Callable[[pa.Table], pa.Table]
) -> None:
    """Write the remaining signatures of a block into the staging folder ``prepared``, if it has unsampled tracks.

    These are stored under the id of their entry, so that id alone cannot say which of them a takedown removes.

    Args:
        gone: The ids of the removed tracks that have samples.
        filter_unsampled: Returns those of the unsampled tracks that stay, each with the id that its entry now has.
    """
    if not (path := _get_path(root, block)).exists():
        return
    table = _read_file(path, parquet_source(path))
    if len(unsampled := table.filter(pc.field("lane").is_valid())):
        sampled = table.filter(pc.field("lane").is_null() & ~pc.field("clip_id").isin(gone))
        _write_block_file(prepared, block, pa.concat_tables([sampled, filter_unsampled(unsampled).cast(SCHEMA)]))


def list_removed_unsampled(
    root: Path, blocks: Iterable[int], filter_unsampled: Callable[[pa.Table], pa.Table]
) -> list[str]:
    """Return the ids of the unsampled tracks in some blocks that ``filter_unsampled`` does not let through."""
    removed_ids = set[str]()
    for block in blocks:
        if _get_path(root, block).exists():
            unsampled = read_block(root, block).filter(pc.field("lane").is_valid())
            removed_ids |= {*unsampled["track_id"].to_pylist()} - {*filter_unsampled(unsampled)["track_id"].to_pylist()}
    return sorted(removed_ids)


def _get_path(root: Path, block: int) -> Path:
    """Return the path of a block's signatures."""
    return root / SIGNATURE_FOLDER / f"{block_name(block)}.parquet"


def _read_file(path: Path, source: Path | BinaryIO) -> pa.Table:
    """Read a file of signatures as a table of :data:`SCHEMA`. Raise :class:`UserError`, with advice, if that fails."""
    try:
        with pq.ParquetFile(source, page_checksum_verification=True) as file:
            table = file.read(use_threads=False)
        columns = [
            table[field.name] if field.name in table.column_names else pa.nulls(len(table), field.type)
            for field in SCHEMA
        ]
        return pa.table(columns, schema=SCHEMA)
    except (pa.ArrowException, OSError) as error:
        raise UserError(
            f"{path} cannot be read ({error}); delete it to continue without detecting duplicates of its videos"
        ) from None


def copy_signatures(source: Path, out: Path, clip_ids: pa.Array, *, with_embeddings: bool) -> None:
    """Copy the signatures of ``clip_ids`` from the dataset ``source`` to the dataset ``out``.

    Copies can be found without the face embeddings, which are biometric data.
    """
    track_index = IdIndex(clip_ids)
    for block, table in enumerate(read_signatures(source)):
        selected_rows = table.filter(track_index.find(table["clip_id"]).is_valid())
        if not with_embeddings:
            selected_rows = with_columns(selected_rows, person=pa.nulls(len(selected_rows), pa.binary()))
        if len(selected_rows):
            _write_block_file(out, block, selected_rows)


def copy_block_signatures(
    source: Path,
    out: Path,
    block: int,
    track_index: IdIndex,
    places: Mapping[str, Mapping[str, Any]],
    *,
    with_embeddings: bool,
) -> None:
    """Copy a block's signatures, including the unsampled tracks, to a dataset that has the same ledger rows.

    Args:
        track_index: The tracks that have samples in ``out``. Any other track becomes an unsampled one, or is left out
            if its place is unknown.
        places: The entry's ``clip_id`` and the ``lane``, ``t0_s``, ``t1_s`` and ``face`` of tracks, by their ids.
    """
    path = _get_path(source, block)
    table = _read_file(path, parquet_source(path))
    if not with_embeddings:
        table = with_columns(table, person=pa.nulls(len(table), pa.binary()))
    is_unchanged = pc.or_(table["lane"].is_valid(), track_index.find(table["clip_id"]).is_valid())
    newly_unsampled = [
        {**row, **places[row["clip_id"]], "person": None}
        for row in table.filter(pc.invert(is_unchanged)).to_pylist()
        if row["clip_id"] in places
    ]
    table = pa.concat_tables([table.filter(is_unchanged).cast(SCHEMA), pa.Table.from_pylist(newly_unsampled, SCHEMA)])
    if len(table):
        _write_block_file(out, block, table)


@dataclass(frozen=True)
class Signatures:
    """The concatenated signatures of ``N`` tracks. A track without a signature has no rows.

    Attributes:
        faces: The face hash of each look. Track ``n`` has ``faces[starts[n]:starts[n + 1]]``.
        motion: The motion values of the same looks, ``[looks, 9]``.
        starts: The first row of each track, followed by the total number of rows, ``[N + 1]``.
        persons: Maps each embedding size ``D`` to the numbers of the tracks with such an embedding, ``[P]``, and their
            embeddings, ``[P, D]``.
    """

    faces: npt.NDArray[np.uint64]
    motion: npt.NDArray[np.int8]
    starts: npt.NDArray[np.int64]
    persons: Mapping[int, tuple[npt.NDArray[np.int64], npt.NDArray[np.float16]]]


@contextmanager
def gather_signatures(
    roots: Sequence[Path], clips: Sequence[pa.Array]
) -> Iterator[tuple[Signatures, npt.NDArray[np.int64]]]:
    """Load the signatures of tracks from several datasets, for the duration of the ``with`` block.

    The arrays are memory-mapped from temporary files, so they take no memory of their own.

    Args:
        clips: The ids of the tracks to load, for each dataset in ``roots``.

    Yields:
        The signatures, and their order: for each track in the signatures, its position in the concatenation of
        ``clips``.
    """
    with tempfile.TemporaryDirectory(prefix="faceloom-signatures-") as folder:
        faces, motion = (_RowFile(Path(folder) / name) for name in ("faces", "motion"))

        # For each size of an embedding in bytes: the numbers of the tracks that have one, in batches, and the file of
        # the embeddings.
        persons: dict[int, tuple[list[npt.NDArray[np.int64]], _RowFile]] = {}
        order = [np.empty(0, np.int64)]
        num_earlier_tracks = 0
        num_gathered = 0
        for root, ids in zip(roots, clips, strict=True):
            is_missing = np.ones(len(ids), bool)
            index = IdIndex(ids)
            for table in read_signatures(root):
                # Skip signatures in an earlier format, which have fewer face hashes than rows of motion.
                table = table.filter(_has_current_format(table))

                # Find each row's position in `ids`, and drop the rows that were not asked for. The tracks stay in the
                # order of the files, which `order` records.
                positions = index.find(table["clip_id"])
                table = table.filter(pc.is_valid(positions))
                positions = positions.drop_null().to_numpy()

                # A look takes 8 bytes for its hash, and one byte for each motion value.
                faces.add(table["faces"], 8)
                motion.add(table["motion"], MOTIONS)

                # Embeddings of different sizes go into separate files.
                track_numbers = np.arange(num_gathered, num_gathered + len(positions))
                for num_bytes in pc.unique(pc.binary_length(table["person"])).drop_null().to_pylist():
                    has_size = pc.equal(pc.binary_length(table["person"]), num_bytes).fill_null(False)
                    number_batches, rows = persons.setdefault(
                        num_bytes, ([], _RowFile(Path(folder) / f"persons-{num_bytes}"))
                    )
                    number_batches.append(track_numbers[has_size.to_numpy()])
                    rows.add(table["person"].filter(has_size), num_bytes)
                is_missing[positions] = False
                order.append(positions + num_earlier_tracks)
                num_gathered += len(positions)

            # The tracks without a signature come last in their dataset, and have no rows.
            missing_positions = np.flatnonzero(is_missing)
            order.append(missing_positions + num_earlier_tracks)
            num_gathered += len(missing_positions)
            for rows in (faces, motion):
                rows.skip(len(missing_positions))
            num_earlier_tracks += len(ids)

        # An embedding is float16, so it has half as many dimensions as bytes.
        yield (
            Signatures(
                faces.read(np.dtype("<u8")).reshape(-1),
                motion.read(np.dtype(np.int8)).reshape(-1, MOTIONS),
                faces.starts,
                {
                    num_bytes // 2: (
                        np.concatenate(number_batches),
                        rows.read(np.dtype("<f2")).reshape(-1, num_bytes // 2),
                    )
                    for num_bytes, (number_batches, rows) in persons.items()
                },
            ),
            np.concatenate(order),
        )


def _has_current_format(table: pa.Table) -> pa.ChunkedArray:
    """Return a mask of the signatures that have as many face hashes as rows of motion, as the current format requires."""
    return pc.equal(
        pc.divide(pc.binary_length(table["faces"]), 8), pc.divide(pc.binary_length(table["motion"]), MOTIONS)
    )


class _RowFile:
    """A temporary file that collects the fixed-size rows of many tracks, one track after the other."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lengths = [np.zeros(1, np.int64)]
        path.touch()

    def add(self, values: pa.ChunkedArray, row_bytes: int) -> None:
        """Append the rows of further tracks. ``values`` has the bytes of one track per element."""
        with self._path.open("ab") as stream:
            for value in values:
                stream.write(value.as_buffer())
        self._lengths.append(pc.binary_length(values).to_numpy().astype(np.int64) // row_bytes)

    def skip(self, num_clips: int) -> None:
        """Record that the next tracks have no rows."""
        self._lengths.append(np.zeros(num_clips, np.int64))

    @property
    def starts(self) -> npt.NDArray[np.int64]:
        """The first row of each track, followed by the total number of rows."""
        return np.cumsum(np.concatenate(self._lengths))

    def read(self, dtype: np.dtype[Any]) -> npt.NDArray[Any]:
        """Return the whole file as a flat array, which is memory-mapped and so only read when it is used."""
        # Convert to a plain array, because slicing a memmap is slow.
        return np.asarray(np.memmap(self._path, dtype, "r")) if self._path.stat().st_size else np.empty(0, dtype)


def _write_block_file(root: Path, block: int, table: pa.Table) -> None:
    """Write a table of signatures atomically as the file of a block."""
    make_folder(root / SIGNATURE_FOLDER)
    buffer = io.BytesIO()
    # Do not compress, because hashes and motion hardly shrink.
    pq.write_table(table, buffer, compression="none", use_dictionary=False, write_page_checksum=True)
    write_atomic(_get_path(root, block), buffer.getvalue())
