"""Read the face embeddings of a dataset's face tracks from its stored analysis, together with what the ledger says
about each face track.

The *analysis* holds the intermediate results of curation. The *catalogue* caches small tables of all blocks in a few files.

A block's *fragment* is its file of the ledger. It has a row for each manifest entry, and one for each further sample of
an entry. The column ``stretches`` divides each face track into time spans with one outcome. A stretch names its face
track in ``lane``, and the ``sample`` that it became or the ``rule`` that rejected it. A takedown marks the stretches
that it removes with :data:`TAKEN_DOWN_RULE`.

A replaced row that counts again is *restored*.
"""

import hashlib
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache, partial
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from numpy.typing import NDArray

from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.nulls import null_where
from faceloom.errors import UserError
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.record_types import RowDict
from faceloom.shards.catalogue.tables import VOLUME_BLOCKS, Catalogue, CatalogueTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.replaced import ReplacedRows
from faceloom.shards.format.tracks import TAKEN_DOWN_RULE, get_track_ids
from faceloom.shards.side_tables.analysis import (
    AnalysisError,
    list_analysed_blocks,
    list_versions,
    read_columns,
    read_with_fragment,
)
from faceloom.shards.side_tables.people import EMBEDDING_COLUMNS, EMBEDDINGS_TABLE, SCHEMA
from faceloom.storage.whole_files import map_blocks

_PEOPLE_COLUMNS = ("lane_id", "clip_id", "part", "dataset", "source_key", "lane", "t0_s", "t1_s", "face", "track")
"""The columns that a face track shares with ``people.parquet``."""
_ANALYSIS_COLUMNS = ("frames", "face_height_px", "turn_deg", "best_s", "best_box")
FACE_TRACKS_SCHEMA = pa.schema(
    [
        *map(SCHEMA.field, _PEOPLE_COLUMNS),
        *((name, EMBEDDING_COLUMNS[name]) for name in _ANALYSIS_COLUMNS),
        ("person_id", pa.string()),
        ("aside", pa.bool_()),
    ]
)
"""The row of a face track. ``person_id`` is null unless the manifest names this very face. ``aside`` marks a poster or
a mirror image. ``track`` is the id that the face track's samples share, or null if it has none. ``frames`` is the
number of embedded frames that show the face track's usual face, and ``best_s`` and ``best_box`` are the time and the
face box of the best one.
"""
REPLACED_IN_COLUMN = "replaced_in"
"""A further column that exists if any row was replaced. It has the number of the revision that replaced the face
track's entry, counted from 1, or 0 if none did.
"""

_CATALOGUE_SCHEMA = pa.schema(
    [*FACE_TRACKS_SCHEMA, ("network", pa.string()), ("embedding", pa.binary()), ("stranger", pa.binary())]
)
"""The row of a face track in the catalogue. ``embedding`` and ``stranger`` are the bytes of float16 vectors.
``stranger`` is null unless some frames seem to show somebody else. ``network`` names the recognition model.
"""
_LEDGER_COLUMNS = ["clip_id", "of_clip", "track", "dataset", "source_key", "person_id", "outcome", "stretches"]
_ASIDE_RULES = ("poster", "mirror")
"""The filters that reject a face because it is only an image of a person."""
_SLICE = 1 << 20
"""The number of rows in a slice. It equals the size of a Parquet row group, so that slicing does not change a written
file.
"""


@dataclass(frozen=True)
class FaceTrackEmbeddings:
    """``N`` face tracks with their face embeddings, sorted by ``lane_id``.

    Attributes:
        rows: The face tracks, with the columns of :data:`FACE_TRACKS_SCHEMA`.
        embeddings: The embedding of each face track, ``[N, D]``.
        mixed: The indices of the face tracks that seem to show somebody else in some frames, ``[M]``.
        strangers: The embeddings of those other faces, ``[M, D]``.
    """

    rows: pa.Table
    embeddings: NDArray[np.float16]
    mixed: NDArray[np.int64]
    strangers: NDArray[np.float16]


def have_same_embedder(*configs: Mapping[str, Any]) -> bool:
    """Return whether datasets with these stored configurations have the same recognition model, so that their
    embeddings are comparable.
    """
    return len({config.get("people", {}).get("model", "dlib") for config in configs}) == 1


def compute_face_track_id(clip_id: str, lane: int, t0_s: float, face: Sequence[float] | None) -> str:
    """Return a face track's id, which has 16 hexadecimal digits.

    Besides the entry's id and ``lane``, the face track's number within its shot, it depends only on the census (the sparse
    face detection). So it stays the same when the footage is divided into samples again, unless the census is repeated.
    """
    box = [round(coordinate * 1000) for coordinate in face or ()]
    return hashlib.blake2b(f"{clip_id} {lane} {round(t0_s * 1000)} {box}".encode(), digest_size=8).hexdigest()


def read_face_tracks(
    root: Path, block_numbers: Collection[int] | None = None, *, skip_damaged: bool = False, skip_replaced: bool = False
) -> FaceTrackEmbeddings:
    """Read all face tracks that have an embedding, from the blocks ``block_numbers`` or from the whole dataset, which
    must then be complete.

    Args:
        skip_damaged: Treat a block that is damaged or not committed as having no face tracks, unless the catalogue
            still has them.
        skip_replaced: Leave out the face tracks of replaced entries.

    Raises:
        UserError: If the dataset is damaged, or has embeddings from several models.
    """
    record = DatasetRecord.load_complete(root) if block_numbers is None else DatasetRecord.load(root)
    block_numbers = range(record.manifest.blocks) if block_numbers is None else sorted(block_numbers)
    get_analysed_blocks = cache(lambda: set(list_analysed_blocks(root)))

    # If an unfinished run is adding videos, `in_work` returns that run's record, so that its replacements count too.
    replaced = ReplacedRows(root, record.in_work(root))

    def read_directly(batch: Sequence[int]) -> list[pa.Table]:
        return map_blocks(
            root, partial(_read_block, root, skip_damaged=skip_damaged), sorted(get_analysed_blocks() & set(batch))
        )

    # Take the blocks from the catalogue. `read_directly` reads those that it does not supply from the analysis.
    blocks = iter_with_progress(
        Catalogue(root, record).read_blocks(FACE_TRACKS_CATALOGUE_TABLE, block_numbers, None, read_directly),
        len(block_numbers),
        "block",
    )
    tables = [_CATALOGUE_SCHEMA.empty_table().select([*FACE_TRACKS_SCHEMA.names, "stranger"])]
    vectors = []
    model_names = set()
    while batch := list(islice(blocks, VOLUME_BLOCKS)):
        stored_face_tracks = pa.concat_tables(batch)
        stored_face_tracks = replaced.drop_replaced(stored_face_tracks) if skip_replaced else stored_face_tracks
        model_names.update(stored_face_tracks["network"].unique().to_pylist())
        if len(model_names) > 1:
            raise UserError(
                f"{root} has face embeddings from several models ({', '.join(sorted(model_names))}), which cannot be "
                "compared; build into a new folder with --reuse"
            )
        if len(stored_face_tracks):
            tables.append(stored_face_tracks.select(tables[0].column_names))
            vectors.append(_decode_vectors(stored_face_tracks["embedding"]))
    face_tracks = pa.concat_tables(tables).combine_chunks()
    del tables

    # Sort by face track id. The source keys are sorted in encoded form and decoded in slices, because their text may be
    # too large for one array.
    order = pc.sort_indices(face_tracks["lane_id"]).to_numpy()
    keys = pc.dictionary_encode(face_tracks["source_key"]).combine_chunks().take(order)
    keys = pa.chunked_array([chunk.dictionary_decode() for chunk in slice_rows(keys)])
    face_tracks = (
        face_tracks.drop_columns("source_key").take(order).append_column(FACE_TRACKS_SCHEMA.field("source_key"), keys)
    )
    sorted_positions = np.argsort(order)
    pa.default_memory_pool().release_unused()
    embeddings = np.empty((len(order), vectors[0].shape[1] if vectors else 0), np.float16)
    start = 0
    for chunk in vectors:  # Copy chunk by chunk, because concatenating them first would need a third copy.
        embeddings[sorted_positions[start : start + len(chunk)]] = chunk
        start += len(chunk)
    mixed = np.flatnonzero(face_tracks["stranger"].is_valid())
    rows = face_tracks.select(FACE_TRACKS_SCHEMA.names)

    # `replaced` is true if any row is replaced now.
    if replaced or replaced.restored:
        # Forget the name of a replaced face track, because its file may have been replaced for showing somebody other
        # than the manifest says.
        rows = with_columns(rows, person_id=null_where(replaced.is_replaced(rows), rows["person_id"]))
        # Count restored face tracks as replaced here, because they too come from another file than the other face
        # tracks of their source.
        ever_replaced = (
            ReplacedRows(root, record.model_copy(update={"restored": ()})) if replaced.restored else replaced
        )
        rows = rows.append_column(REPLACED_IN_COLUMN, [ever_replaced.find_revisions(rows)])
    return FaceTrackEmbeddings(rows, embeddings, mixed, _decode_vectors(face_tracks["stranger"].drop_null()))


def slice_rows(rows: pa.Array | pa.Table) -> list[Any]:
    """Split ``rows`` into one or more slices. An Arrow array holds only 2 GiB of text, which the face tracks of a
    dataset may exceed.
    """
    return [rows[start : start + _SLICE] for start in range(0, max(1, len(rows)), _SLICE)]


def _extract_block_face_tracks(root: Path, block: int, version: str) -> pa.Table:
    """Return a block's face tracks for the catalogue. An empty ``version`` means that the block has no analysis."""
    return _read_block(root, block) if version else _CATALOGUE_SCHEMA.empty_table()


FACE_TRACKS_CATALOGUE_TABLE = CatalogueTable(
    "lanes", 1, _extract_block_face_tracks, partial(list_versions, EMBEDDINGS_TABLE)
)
"""How the catalogue makes and caches a block's face tracks. The number is a revision, to be raised when the rows change
in meaning. The last argument lists a version for each block, which changes with its ledger fragment or the size of its
embeddings' file.
"""


def _read_block(root: Path, block: int, *, skip_damaged: bool = False) -> pa.Table:
    """Read the face tracks of one block as rows of :data:`_CATALOGUE_SCHEMA`. Face tracks without a finite embedding
    are skipped.

    Raises:
        AnalysisError: If the block's analysis is missing or damaged, unless ``skip_damaged`` is set.
    """
    try:
        record, fragment = read_with_fragment(root, block)
        if EMBEDDINGS_TABLE not in record.tables:
            return _CATALOGUE_SCHEMA.empty_table()
        embedding_rows = read_columns(root, EMBEDDINGS_TABLE, block, record, ["clip_id", *EMBEDDING_COLUMNS])
    except AnalysisError:
        if skip_damaged:
            return _CATALOGUE_SCHEMA.empty_table()
        raise
    ledger = pq.ParquetFile(pa.BufferReader(fragment)).read(_LEDGER_COLUMNS, use_threads=False)
    ledger = ledger.set_column(ledger.schema.get_field_index("track"), "track", get_track_ids(ledger))
    embedding_rows = embedding_rows.filter(pc.greater(pc.list_value_length(embedding_rows["embedding"]), 0))
    vectors = embedding_rows["embedding"].to_numpy()
    rows = [
        row
        | {
            "embedding": _encode_vector(vectors[index]),
            "stranger": _encode_vector(row["stranger"]) if row["stranger"] else None,
        }
        for index, row in _join_with_ledger(embedding_rows.drop_columns("embedding").to_pylist(), ledger, block)
        if np.isfinite(vectors[index]).all()
    ]
    return pa.Table.from_pylist(rows, _CATALOGUE_SCHEMA)


def _encode_vector(vector: Sequence[float]) -> bytes:
    """Return a vector as little-endian float16 bytes."""
    return np.asarray(vector, "<f2").tobytes()


def _decode_vectors(vectors: pa.ChunkedArray) -> NDArray[np.float16]:
    """Convert a column of encoded vectors into a float16 array, ``[N, D]``."""
    if not len(vectors):
        return np.zeros((0, 0), np.float16)
    num_bytes = len(vectors[0].as_py())
    # Use Arrow's memory, which it can release. The cast checks that all vectors have the same size.
    data = pa.concat_arrays(vectors.cast(pa.binary(num_bytes)).chunks).buffers()[1]
    return np.frombuffer(data, "<f2", len(vectors) * num_bytes // 2).reshape(len(vectors), -1)


def _join_with_ledger(
    embedding_rows: Sequence[RowDict], fragment: pa.Table, block: int
) -> Iterator[tuple[int, RowDict]]:
    """Yield the index of each embedding row that the ledger knows, and that row with the columns of
    :data:`FACE_TRACKS_SCHEMA` added in place.

    Face tracks that were taken down are skipped.

    Args:
        fragment: The ledger rows of the block.
    """
    ledger = {row["clip_id"]: row for row in fragment.to_pylist()}
    face_tracks_by_entry: dict[str, dict[str, int]] = defaultdict(dict)
    for index, row in enumerate(embedding_rows):
        row["lane"] = row["lane"] or 0
        face_tracks_by_entry[row["clip_id"]][
            compute_face_track_id(row["clip_id"], row["lane"], row["t0_s"], row["face"])
        ] = index
    for clip_id, face_tracks in face_tracks_by_entry.items():
        if (entry := ledger.get(clip_id)) is None:
            continue
        stretches_by_face_track = defaultdict(list)
        for stretch in entry["stretches"] or ():
            stretches_by_face_track[stretch["lane"]].append(stretch)
        for lane_id, index in face_tracks.items():
            row = embedding_rows[index]

            # Face track numbers restart with each shot, so the stretches must also match in time.
            face_track_stretches = [
                face_track_stretch
                for face_track_stretch in stretches_by_face_track[row["lane"]]
                if _is_within_face_track(face_track_stretch, row)
            ]
            if entry["stretches"] is None:  # Without stretches, the whole entry is one face track.
                samples = [entry]
            elif face_track_stretches and all(
                face_track_stretch["rule"] != TAKEN_DOWN_RULE for face_track_stretch in face_track_stretches
            ):
                samples = [
                    ledger[face_track_stretch["sample"]]
                    for face_track_stretch in face_track_stretches
                    if face_track_stretch["sample"] in ledger
                ]
            else:
                continue
            # Take the person's name (`person_id`) from the face track's first sample. Without a sample, there is only
            # the entry's row, which has the manifest's name even if the video shows several people. So that name is
            # used only if this is the entry's only face track.
            naming_row = (
                samples[0]
                if samples
                else entry
                if len(face_tracks) == 1 and _is_only_face_track(entry, face_track_stretches)
                else {}
            )
            row |= {
                "lane_id": lane_id,
                "part": block,
                "dataset": entry["dataset"],
                "source_key": entry["source_key"],
                "track": next((sample["track"] for sample in samples if sample["outcome"] == "kept"), None),
                "person_id": naming_row.get("person_id") or None,
                "aside": bool(face_track_stretches)
                and all(face_track_stretch["rule"] in _ASIDE_RULES for face_track_stretch in face_track_stretches),
            }
            yield index, row


def _is_within_face_track(stretch: Mapping[str, Any], face_track: RowDict) -> bool:
    """Return whether the middle of a stretch lies within the time span of a face track."""
    return bool(face_track["t0_s"] <= (stretch["t0_s"] + stretch["t1_s"]) / 2 < face_track["t1_s"])


def _is_only_face_track(entry: RowDict, face_track_stretches: Sequence[RowDict]) -> bool:
    """Return whether ``face_track_stretches`` are all the stretches of the ledger row ``entry`` that belong to any face
    track.
    """
    return sum(stretch["lane"] is not None for stretch in entry["stretches"]) == len(face_track_stretches)
