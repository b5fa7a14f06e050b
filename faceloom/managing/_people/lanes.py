"""Reads the embeddings of a dataset's lanes from its analysis, with what the ledger says of each lane."""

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

from faceloom._arrow.changed_columns import with_columns
from faceloom._arrow.nulls import null_where
from faceloom.errors import UserError
from faceloom.host._counting import iter_with_progress
from faceloom.shards._decisions.replaced import ReplacedRows
from faceloom.shards._format.catalogue import VOLUME_BLOCKS, Catalogue, CatalogueTable
from faceloom.shards._format.tracks import TAKEN_DOWN_RULE, get_track_ids
from faceloom.shards._side_tables.analysis import (
    AnalysisError,
    list_analysed_parts,
    list_versions,
    read_columns,
    read_with_fragment,
)
from faceloom.shards._side_tables.people import EMBEDDING_COLUMNS, EMBEDDINGS_TABLE, SCHEMA
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import map_parts

_OF_PEOPLE = ("lane_id", "clip_id", "part", "dataset", "source_key", "lane", "t0_s", "t1_s", "face", "track")
_OF_ANALYSIS = ("frames", "face_height_px", "turn_deg", "best_s", "best_box")
LANES_SCHEMA = pa.schema(
    [
        *map(SCHEMA.field, _OF_PEOPLE),
        *((name, EMBEDDING_COLUMNS[name]) for name in _OF_ANALYSIS),
        ("person_id", pa.string()),
        ("aside", pa.bool_()),
    ]
)
"""``person_id`` is null unless the user's list names this very face. ``aside`` marks a poster or a mirror image."""
REPLACED_IN_COLUMN = "replaced_in"
"""A further column, if any clip was decided again: :meth:`Replaced.find_revisions`."""

_STORED = pa.schema([*LANES_SCHEMA, ("network", pa.string()), ("embedding", pa.binary()), ("stranger", pa.binary())])
"""In the catalogue. The last two are the bytes of float16 vectors."""
_OF_LEDGER = ["clip_id", "of_clip", "track", "dataset", "source_key", "person_id", "outcome", "stretches"]
_ASIDE_RULES = ("poster", "mirror")
_SLICE = 1 << 20
"""As many rows as Parquet puts into a group, so that slices do not change a file."""

Row = dict[str, Any]


@dataclass(frozen=True)
class LaneEmbeddings:
    """The ``rows`` (:data:`LANES_SCHEMA`) of N lanes in the order of ``lane_id``, and their ``embeddings``: float16 ``[N, D]``.

    The lanes ``mixed`` seem to show somebody else in some frames, whose embeddings are ``strangers``: ``[M, D]``.
    """

    rows: pa.Table
    embeddings: NDArray[np.float16]
    mixed: NDArray[np.int64]
    strangers: NDArray[np.float16]


def have_same_embedder(*configs: Mapping[str, Any]) -> bool:
    """Whether the embeddings of datasets with these recorded settings can be compared."""
    return len({config.get("people", {}).get("model", "dlib") for config in configs}) == 1


def compute_lane_id(clip_id: str, lane: int, t0_s: float, face: Sequence[float] | None) -> str:
    """16 hex digits. They come from the census alone, so another cut has the same unless it repeats that."""
    box = [round(share * 1000) for share in face or ()]
    return hashlib.blake2b(f"{clip_id} {lane} {round(t0_s * 1000)} {box}".encode(), digest_size=8).hexdigest()


def read_lanes(
    root: Path, parts: Collection[int] | None = None, *, skip_damaged: bool = False, skip_replaced: bool = False
) -> LaneEmbeddings:
    """All lanes with an embedding in ``parts``, or in the complete dataset ``root``. Raises :class:`UserError` for damage.

    With ``skip_damaged``, a block that is damaged or not committed has no lanes, unless the catalogue still has them.
    """
    record = DatasetRecord.load_complete(root) if parts is None else DatasetRecord.load(root)
    parts = range(record.manifest.blocks) if parts is None else sorted(parts)
    analysed = cache(lambda: set(list_analysed_parts(root)))
    replaced = ReplacedRows(root, record.in_work(root))

    def read_directly(some: Sequence[int]) -> list[pa.Table]:
        return map_parts(root, partial(_read_block, root, skip_damaged=skip_damaged), sorted(analysed() & set(some)))

    blocks = iter_with_progress(
        Catalogue(root, record).read_blocks(LANES_CATALOGUE_TABLE, parts, None, read_directly), len(parts), "block"
    )
    tables = [_STORED.empty_table().select([*LANES_SCHEMA.names, "stranger"])]
    vectors = []
    networks = set()
    while some := list(islice(blocks, VOLUME_BLOCKS)):
        stored = pa.concat_tables(some)
        stored = replaced.drop_replaced(stored) if skip_replaced else stored
        networks.update(stored["network"].unique().to_pylist())
        if len(networks) > 1:
            raise UserError(
                f"{root} has embeddings of several networks ({', '.join(sorted(networks))}), which cannot be compared; "
                "build into a new folder with --reuse"
            )
        if len(stored):
            tables.append(stored.select(tables[0].column_names))
            vectors.append(_decode(stored["embedding"]))
    lanes = pa.concat_tables(tables).combine_chunks()
    del tables
    order = pc.sort_indices(lanes["lane_id"]).to_numpy()
    keys = pc.dictionary_encode(lanes["source_key"]).combine_chunks().take(order)
    keys = pa.chunked_array([each.dictionary_decode() for each in slice_rows(keys)])
    lanes = lanes.drop_columns("source_key").take(order).append_column(LANES_SCHEMA.field("source_key"), keys)
    places = np.argsort(order)
    pa.default_memory_pool().release_unused()
    embeddings = np.empty((len(order), vectors[0].shape[1] if vectors else 0), np.float16)
    start = 0
    for each in vectors:  # joining them first would take a third copy
        embeddings[places[start : start + len(each)]] = each
        start += len(each)
    mixed = np.flatnonzero(lanes["stranger"].is_valid())
    rows = lanes.select(LANES_SCHEMA.names)
    if replaced or replaced.restored:
        # The file may have been replaced because it showed somebody else than the list says.
        rows = with_columns(rows, person_id=null_where(replaced.is_replaced(rows), rows["person_id"]))
        # Restored lanes, too, are of another file than the other lanes of their source.
        ever = ReplacedRows(root, record.model_copy(update={"restored": ()})) if replaced.restored else replaced
        rows = rows.append_column(REPLACED_IN_COLUMN, [ever.find_revisions(rows)])
    return LaneEmbeddings(rows, embeddings, mixed, _decode(lanes["stranger"].drop_null()))


def slice_rows(rows: pa.Array | pa.Table) -> list[Any]:
    """``rows`` in at least one slice. An array of Arrow holds only 2 GiB of text, which the lanes of a dataset may exceed."""
    return [rows[start : start + _SLICE] for start in range(0, max(1, len(rows)), _SLICE)]


def _extract(root: Path, part: int, version: str) -> pa.Table:
    return _read_block(root, part) if version else _STORED.empty_table()


LANES_CATALOGUE_TABLE = CatalogueTable("lanes", 1, _extract, partial(list_versions, EMBEDDINGS_TABLE))


def _read_block(root: Path, part: int, *, skip_damaged: bool = False) -> pa.Table:
    try:
        record, fragment = read_with_fragment(root, part)
        if EMBEDDINGS_TABLE not in record.tables:
            return _STORED.empty_table()
        embedded = read_columns(root, EMBEDDINGS_TABLE, part, record, ["clip_id", *EMBEDDING_COLUMNS])
    except AnalysisError:
        if skip_damaged:
            return _STORED.empty_table()
        raise
    ledger = pq.ParquetFile(pa.BufferReader(fragment)).read(_OF_LEDGER, use_threads=False)
    ledger = ledger.set_column(ledger.schema.get_field_index("track"), "track", get_track_ids(ledger))
    embedded = embedded.filter(pc.greater(pc.list_value_length(embedded["embedding"]), 0))
    vectors = embedded["embedding"].to_numpy()
    rows = [
        row | {"embedding": _encode(vectors[at]), "stranger": _encode(row["stranger"]) if row["stranger"] else None}
        for at, row in _joined(embedded.drop_columns("embedding").to_pylist(), ledger, part)
        if np.isfinite(vectors[at]).all()
    ]
    return pa.Table.from_pylist(rows, _STORED)


def _encode(vector: Sequence[float]) -> bytes:
    return np.asarray(vector, "<f2").tobytes()


def _decode(vectors: pa.ChunkedArray) -> NDArray[np.float16]:
    if not len(vectors):
        return np.zeros((0, 0), np.float16)
    size = len(vectors[0].as_py())
    # Arrow's own memory, which it gives back. The cast checks that all have one size.
    data = pa.concat_arrays(vectors.cast(pa.binary(size)).chunks).buffers()[1]
    return np.frombuffer(data, "<f2", len(vectors) * size // 2).reshape(len(vectors), -1)


def _joined(embedded: Sequence[Row], fragment: pa.Table, part: int) -> Iterator[tuple[int, Row]]:
    """Those of ``embedded`` that the ledger knows, each with its position, as rows of :data:`LANES_SCHEMA`."""
    ledger = {row["clip_id"]: row for row in fragment.to_pylist()}
    by_clip: dict[str, dict[str, int]] = defaultdict(dict)
    for at, row in enumerate(embedded):
        row["lane"] = row["lane"] or 0
        by_clip[row["clip_id"]][compute_lane_id(row["clip_id"], row["lane"], row["t0_s"], row["face"])] = at
    for clip_id, lanes in by_clip.items():
        if (clip := ledger.get(clip_id)) is None:
            continue
        by_number = defaultdict(list)
        for stretch in clip["stretches"] or ():
            by_number[stretch["lane"]].append(stretch)
        for name, at in lanes.items():
            row = embedded[at]
            own = [each for each in by_number[row["lane"]] if _is_within(each, row)]
            if clip["stretches"] is None:  # the clip is one lane
                samples = [clip]
            elif own and all(each["rule"] != TAKEN_DOWN_RULE for each in own):
                samples = [ledger[each["sample"]] for each in own if each["sample"] in ledger]
            else:
                continue
            # The row of a clip without samples keeps its name, however many people it shows.
            named = samples[0] if samples else clip if len(lanes) == 1 and _is_alone(clip, own) else {}
            row |= {
                "lane_id": name,
                "part": part,
                "dataset": clip["dataset"],
                "source_key": clip["source_key"],
                "track": next((each["track"] for each in samples if each["outcome"] == "kept"), None),
                "person_id": named.get("person_id") or None,
                "aside": bool(own) and all(each["rule"] in _ASIDE_RULES for each in own),
            }
            yield at, row


def _is_within(stretch: Mapping[str, Any], lane: Row) -> bool:
    return bool(lane["t0_s"] <= (stretch["t0_s"] + stretch["t1_s"]) / 2 < lane["t1_s"])


def _is_alone(clip: Row, own: Sequence[Row]) -> bool:
    return sum(each["lane"] is not None for each in clip["stretches"]) == len(own)
