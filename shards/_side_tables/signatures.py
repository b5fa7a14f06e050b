"""The signatures of a dataset's kept clips, by which copies and people are found again: ``signatures/part-NNNNN.parquet``.

They are about 100 bytes for each second of a clip, and describe the face only, so that they survive whatever is done to the
picture around it. No reader of samples needs them. Datasets of earlier releases have none.
"""

import io
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom._arrow.id_index import IdIndex
from faceloom.errors import UserError
from faceloom.shards.dataset import part_name
from faceloom.storage._whole_files import make_folder, parquet_source, parquet_sources, part_tables, write_atomic

SIGNATURE_FOLDER = "signatures"

LOOKS_PER_S = 6
"""A copy may begin at any moment. At two looks a second, lively faces would look alike in none."""

FREQUENCIES = np.array(
    sorted(((y, x) for y in range(12) for x in range(12) if x + y), key=lambda at: (sum(at), at))[:64]
)
"""Which coefficients of the cosine transform of a face give the bits of its hash, the lowest frequencies first: ``[64, 2]``,
vertical and horizontal."""
MIRRORED = np.packbits(FREQUENCIES[:, 1] % 2 == 1, bitorder="little").view(np.uint64)[0]
"""The bits that differ between the hash of a face and that of its mirror image."""
TURNED = (0, 2)
"""The columns of the motion whose sign changes in a mirror: yaw and roll."""
MOTIONS = 9
LOST = -128
"""A value of the motion where the face was not found."""

SCHEMA = pa.schema(
    [
        pa.field("clip_id", pa.string(), nullable=False),
        pa.field("faces", pa.binary(), nullable=False),
        pa.field("motion", pa.binary(), nullable=False),
        pa.field("person", pa.binary()),
    ]
)


@dataclass(frozen=True, eq=False)
class Signature:
    """What a clip shows.

    ``faces``, uint64 ``[T]``, are hashes of the upright face, six times a second; 0 where there is none. ``motion``, int8
    ``[T, 9]``, is how it moves meanwhile. ``person``, float16 ``[D]`` of length 1, is the mean embedding of the face, if a
    recognition network has seen it.
    """

    faces: npt.NDArray[np.uint64]
    motion: npt.NDArray[np.int8]
    person: npt.NDArray[np.float16] | None = None


def write_signatures(root: Path, part: int, signatures: Sequence[tuple[str, Signature]]) -> None:
    """Write the signatures of part ``part``, each with its clip id. Equal signatures give equal bytes."""
    rows = [
        {
            "clip_id": clip_id,
            "faces": each.faces.astype("<u8").tobytes(),
            "motion": each.motion.tobytes(),
            "person": None if each.person is None else each.person.astype("<f2").tobytes(),
        }
        for clip_id, each in signatures
    ]
    _write(root, part, pa.Table.from_pylist(rows, SCHEMA))


def read_signatures(root: Path, columns: Sequence[str] = tuple(SCHEMA.names)) -> Iterator[pa.Table]:
    """The signatures of ``root``, part by part: tables with these columns of :data:`SCHEMA`.

    Raises :class:`UserError` that names a file which cannot be read.
    """
    for path, source in parquet_sources(part_tables(root / SIGNATURE_FOLDER)):
        with _explained(path), pq.ParquetFile(source) as file:
            yield file.read(columns=list(columns))


def read_part(root: Path, part: int) -> pa.Table:
    """The usable signatures of one part, without ``person``. Raises like :func:`read_signatures`."""
    path = root / SIGNATURE_FOLDER / f"{part_name(part)}.parquet"
    with _explained(path), pq.ParquetFile(parquet_source(path), page_checksum_verification=True) as file:
        table = file.read(["clip_id", "faces", "motion"], use_threads=False)
    return table.filter(_even(table))


@contextmanager
def _explained(path: Path) -> Iterator[None]:
    try:
        yield
    except (pa.ArrowException, OSError) as error:
        raise UserError(
            f"{path} cannot be read ({error}); delete it to continue without the copies of its clips"
        ) from None


def copy_signatures(source: Path, out: Path, clip_ids: pa.Array) -> None:
    """Copy the signatures of these clips to another dataset."""
    wanted = IdIndex(clip_ids)
    for part, table in enumerate(read_signatures(source)):
        chosen = table.filter(wanted.find(table["clip_id"]).is_valid())
        if len(chosen):
            _write(out, part, chosen)


@dataclass(frozen=True)
class Signatures:
    """The signatures of N clips, one after the other. A clip without one has no rows.

    Clip n has ``faces[starts[n]:starts[n + 1]]`` and the same rows of ``motion``. ``persons`` has, for each length D of
    embeddings, the numbers of the clips that have one, ``[P]``, and their embeddings, ``[P, D]``.
    """

    faces: npt.NDArray[np.uint64]
    motion: npt.NDArray[np.int8]
    starts: npt.NDArray[np.int64]
    persons: Mapping[int, tuple[npt.NDArray[np.int64], npt.NDArray[np.float16]]]


@contextmanager
def gathered(roots: Sequence[Path], clips: Sequence[pa.Array]) -> Iterator[tuple[Signatures, npt.NDArray[np.int64]]]:
    """The signatures of all ``clips``, given as the clip ids of each dataset in ``roots``, and in which order they are.

    The order has the position of each clip among all ``clips``. Signatures lie in temporary files, so they take no memory of
    their own.
    """
    with tempfile.TemporaryDirectory(prefix="faceloom-signatures-") as folder:
        faces, motion = (_Rows(Path(folder) / name) for name in ("faces", "motion"))
        persons: dict[int, tuple[list[npt.NDArray[np.int64]], _Rows]] = {}
        order = [np.empty(0, np.int64)]
        before = 0
        count = 0
        for root, ids in zip(roots, clips, strict=True):
            missing, index = np.ones(len(ids), bool), IdIndex(ids)
            for table in read_signatures(root):
                # Those of an earlier form have fewer looks than motions.
                table = table.filter(_even(table))
                at = index.find(table["clip_id"])
                table, at = table.filter(pc.is_valid(at)), at.drop_null().to_numpy()
                faces.add(table["faces"], 8)
                motion.add(table["motion"], MOTIONS)
                numbers = np.arange(count, count + len(at))
                for size in pc.unique(pc.binary_length(table["person"])).drop_null().to_pylist():
                    of_size = pc.equal(pc.binary_length(table["person"]), size).fill_null(False)
                    found, rows = persons.setdefault(size, ([], _Rows(Path(folder) / f"persons-{size}")))
                    found.append(numbers[of_size.to_numpy()])
                    rows.add(table["person"].filter(of_size), size)
                missing[at] = False
                order.append(at + before)
                count += len(at)
            rest = np.flatnonzero(missing)
            order.append(rest + before)
            count += len(rest)
            for rows in (faces, motion):
                rows.skip(len(rest))
            before += len(ids)
        yield (
            Signatures(
                faces.read(np.dtype("<u8")).reshape(-1),
                motion.read(np.dtype(np.int8)).reshape(-1, MOTIONS),
                faces.starts,
                {
                    size // 2: (np.concatenate(found), rows.read(np.dtype("<f2")).reshape(-1, size // 2))
                    for size, (found, rows) in persons.items()
                },
            ),
            np.concatenate(order),
        )


def _even(table: pa.Table) -> pa.ChunkedArray:
    """Which signatures have as many looks as motions."""
    return pc.equal(
        pc.divide(pc.binary_length(table["faces"]), 8), pc.divide(pc.binary_length(table["motion"]), MOTIONS)
    )


class _Rows:
    """A temporary file with the rows of one clip after the other."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lengths = [np.zeros(1, np.int64)]
        path.touch()

    def add(self, values: pa.ChunkedArray, row_bytes: int) -> None:
        """Append the rows of further clips."""
        with self._path.open("ab") as stream:
            for value in values:
                stream.write(value.as_buffer())
        self._lengths.append(pc.binary_length(values).to_numpy().astype(np.int64) // row_bytes)

    def skip(self, clips: int) -> None:
        """Go on after so many clips without rows."""
        self._lengths.append(np.zeros(clips, np.int64))

    @property
    def starts(self) -> npt.NDArray[np.int64]:
        """Where the rows of each clip begin, and where the last ones end."""
        return np.cumsum(np.concatenate(self._lengths))

    def read(self, dtype: np.dtype[Any]) -> npt.NDArray[Any]:
        """All rows as one array, which is read from the file when it is used."""
        # A plain array, because taking parts of a memmap is slow.
        return np.asarray(np.memmap(self._path, dtype, "r")) if self._path.stat().st_size else np.empty(0, dtype)


def _write(root: Path, part: int, table: pa.Table) -> None:
    make_folder(root / SIGNATURE_FOLDER)
    buffer = io.BytesIO()
    # Hashes and motion hardly shrink.
    pq.write_table(table, buffer, compression="none", use_dictionary=False, write_page_checksum=True)
    write_atomic(root / SIGNATURE_FOLDER / f"{part_name(part)}.parquet", buffer.getvalue())
