"""Finds the samples or lanes at a place in the footage, however that was cut."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.host._commands import quote_path
from faceloom.shards._decisions.decisions import FaceSpan
from faceloom.shards._format.ledger_reading import read_ledger_parts
from faceloom.shards._format.tracks import get_track_ids
from faceloom.shards.dataset import LEDGER_FOLDER
from faceloom.storage._whole_files import part_tables

SAMPLE_SPANS_SCHEMA = pa.schema(
    [
        ("clip_id", pa.string()),
        ("part", pa.int32()),
        ("track", pa.string()),
        ("dataset", pa.string()),
        ("source_key", pa.string()),
        ("t0_s", pa.float64()),
        ("t1_s", pa.float64()),
        ("face", pa.list_(pa.float32())),
    ]
)
"""The kept samples with the time and the face of their stretches; these are null for a sample that has no stretch."""
SPAN_LEDGER_COLUMNS = ["clip_id", "of_clip", "track", "dataset", "source_key", "outcome", "stretches"]
OVERLAP_TOLERANCE_S = 0.1
"""Spans that overlap by no more than this only touch. Another cut may move a border by a frame."""
_MOST_ANCHORS = 5
_MOST_OF = 0.5
_ROUNDING = 0.001
"""Of the times and faces of places."""

RowIndices = NDArray[np.intp]


def read_sample_spans(root: Path, parts: Iterable[int] | None = None) -> pa.Table:
    """The :data:`SAMPLE_SPANS_SCHEMA` of these ``parts`` of a dataset, or of all. Raises :class:`UserError` if the ledger is damaged."""
    found = (
        extract_sample_spans(fragment, part)
        for part, fragment in iter_ledger_fragments(root, SPAN_LEDGER_COLUMNS, parts)
    )
    return pa.concat_tables([SAMPLE_SPANS_SCHEMA.empty_table(), *found]).combine_chunks()


def list_committed_parts(root: Path) -> list[int]:
    """The parts that have a fragment of the ledger, from one listing."""
    return [int(path.stem.removeprefix("part-")) for path in part_tables(root / LEDGER_FOLDER)]


def iter_ledger_fragments(
    root: Path, columns: list[str] | None, parts: Iterable[int] | None = None
) -> Iterator[tuple[int, pa.Table]]:
    """The number of each fragment of the ledger, and those of ``columns`` that it has."""
    parts = list_committed_parts(root) if parts is None else list(parts)
    yield from zip(
        parts,
        read_ledger_parts(root, parts, columns, f"see what is damaged: faceloom verify {quote_path(root)}"),
        strict=True,
    )


def extract_sample_spans(fragment: pa.Table, part: int) -> pa.Table:
    """The :data:`SAMPLE_SPANS_SCHEMA` of a fragment of the ledger with the columns :data:`SPAN_LEDGER_COLUMNS`."""
    kept = fragment.select([name for name in SPAN_LEDGER_COLUMNS[:-1] if name in fragment.column_names])
    kept = kept.filter(pc.equal(kept["outcome"], "kept"))
    columns = {name: kept[name].cast(pa.string()) for name in ("clip_id", "dataset", "source_key")}
    columns |= {"part": pa.repeat(pa.scalar(part, pa.int32()), len(kept)), "track": get_track_ids(kept)}
    if "stretches" in fragment.column_names:
        stretches = pc.list_flatten(fragment["stretches"].combine_chunks())
        own = stretches.take(pc.index_in(columns["clip_id"].combine_chunks(), stretches.field("sample")))
        columns |= {name: pc.struct_field(own, name) for name in ("t0_s", "t1_s", "face")}
    return pa.table(
        [columns.get(field.name, pa.nulls(len(kept), field.type)) for field in SAMPLE_SPANS_SCHEMA],
        schema=SAMPLE_SPANS_SCHEMA,
    )


def get_face_span(row: Mapping[str, Any], sample: str | None = None) -> FaceSpan:
    """The place of a ``sample``, a stretch or a lane, whose ``row`` has its source, its times and its face."""
    t0_s, t1_s = (None if row[name] is None else round(row[name], 3) for name in ("t0_s", "t1_s"))
    face = row["face"] and tuple(round(share, 3) for share in row["face"])
    return FaceSpan(dataset=row["dataset"], source=row["source_key"], t0_s=t0_s, t1_s=t1_s, face=face, sample=sample)


def choose_anchor_spans(lanes: pa.Table) -> tuple[FaceSpan, ...]:
    """The places that stand for a person in a decision. ``lanes`` are all their rows of ``people.parquet``."""
    ranked = lanes.append_column("seen_s", pc.subtract(lanes["t1_s"], lanes["t0_s"]))
    ranked = ranked.sort_by([("sure", "descending"), ("seen_s", "descending"), ("lane_id", "ascending")])
    return tuple(map(get_face_span, ranked.slice(0, _MOST_ANCHORS).to_pylist()))


@dataclass(frozen=True)
class _Source:
    """The ``rows`` of a source that have a time, by their start. ``reach_s`` is the latest end so far."""

    rows: RowIndices
    starts_s: NDArray[np.float64]
    reach_s: NDArray[np.float64]


class FaceSpanIndex:
    """An index of ``rows`` with ``dataset``, ``source_key``, ``t0_s``, ``t1_s`` and ``face``: samples, lanes or stretches."""

    def __init__(self, rows: pa.Table) -> None:
        self.t0_s, self.t1_s = (np.asarray(rows[name].cast(pa.float64()), np.float64) for name in ("t0_s", "t1_s"))
        faces = _as_array(rows["face"].cast(pa.list_(pa.float32())))
        self._faces = known = np.asarray(faces.flatten()).reshape(-1, 2, 2)
        if faces.null_count:
            self._faces = np.full((len(rows), 2, 2), np.nan, np.float32)
            self._faces[np.asarray(faces.is_valid())] = known
        self._ids = _as_array(rows["clip_id"]) if "clip_id" in rows.column_names else None
        self._keys = rows.select(["dataset", "source_key"])
        self._lists = pa.array([], pa.list_(pa.int64()))
        self._numbers: dict[tuple[str, str], int] = {}
        self._indexed: set[str] | None = set()
        """The keys of the sources that are indexed so far; None if all are."""
        self._timed: dict[int, _Source] = {}
        self._named: dict[int, dict[str, list[int]]] = {}

    def index_sources(self, places: Iterable[FaceSpan]) -> None:
        """Index only the sources of ``places``. The first question about any other place indexes all, which takes longer."""
        if self._indexed is not None and (new := {place.source for place in places} - self._indexed):
            self._index(np.flatnonzero(pc.is_in(self._keys["source_key"], pa.array(new))))
            self._indexed |= new

    def find_overlapping(self, place: FaceSpan, least_share: float = 0.0) -> RowIndices:
        """The rows that show the face of ``place`` during its time, for more than ``least_share`` of their own. Ascending."""
        found = np.zeros(0, np.intp)
        if (number := self._find(place)) is None:
            return found
        if place.t0_s is None or place.t1_s is None or place.file:
            return self._find_sample_rows(number, place.sample)
        source = self._source(number)
        rows = source.rows[source.reach_s.searchsorted(place.t0_s) : source.starts_s.searchsorted(place.t1_s)]
        t0_s = self.t0_s[rows]
        t1_s = self.t1_s[rows]
        shared_s = np.minimum(t1_s, place.t1_s) - np.maximum(t0_s, place.t0_s)
        slack_s = min(OVERLAP_TOLERANCE_S, (place.t1_s - place.t0_s) / 2)
        found = rows[shared_s > np.maximum(slack_s, least_share * (t1_s - t0_s))]
        if place.face is not None:
            found = found[~_is_elsewhere(self._faces[found], np.reshape(place.face, (2, 2)))]
        if len(source.rows) < len(self._lists[number]):
            named = self._find_sample_rows(number, place.sample)
            found = np.append(found, named[np.isnan(self.t0_s[named])])
        return np.sort(found)

    def match_lanes(self, place: FaceSpan) -> RowIndices:
        """The lane that has this very place. If there is none, as after another analysis, the lanes mostly within it."""
        rows = self.find_overlapping(place, _MOST_OF)
        if len(rows) < 2 or place.t0_s is None or place.t1_s is None:
            return rows
        off = np.maximum(np.abs(self.t0_s[rows] - place.t0_s), np.abs(self.t1_s[rows] - place.t1_s))
        if place.face is not None:
            off = np.fmax(off, np.abs(self._faces[rows].reshape(-1, 4) - place.face).max(axis=1))
        return rows[off <= _ROUNDING] if off.min() <= _ROUNDING else rows

    def find_source_rows(self, place: FaceSpan) -> RowIndices:
        """All rows of the source of ``place``."""
        number = self._find(place)
        return np.asarray(() if number is None else self._lists[number].values, np.intp)

    def _find(self, place: FaceSpan) -> int | None:
        if self._indexed is not None and place.source not in self._indexed:
            self._index(np.arange(len(self._keys)))
            self._indexed = None
        return self._numbers.get((place.dataset, place.source))

    def _index(self, rows: RowIndices) -> None:
        named = self._keys.take(rows).append_column("row", pa.array(rows, pa.int64()))
        grouped = named.group_by(["dataset", "source_key"], use_threads=False).aggregate([("row", "list")])
        keys = zip(grouped["dataset"].to_pylist(), grouped["source_key"].to_pylist(), strict=True)
        self._numbers |= {key: number for number, key in enumerate(keys, len(self._lists))}
        self._lists = pa.concat_arrays([self._lists, *grouped["row_list"].chunks])

    def _source(self, number: int) -> _Source:
        if number not in self._timed:
            rows = np.asarray(self._lists[number].values, np.intp)
            rows = rows[~np.isnan(self.t0_s[rows] + self.t1_s[rows])]
            rows = rows[np.argsort(self.t0_s[rows])]
            self._timed[number] = _Source(rows, self.t0_s[rows], np.maximum.accumulate(self.t1_s[rows]))
        return self._timed[number]

    def _find_sample_rows(self, number: int, sample: str | None) -> RowIndices:
        if sample is None or self._ids is None:
            return np.zeros(0, np.intp)
        if number not in self._named:
            rows = self._lists[number].values
            named = dict[str, list[int]]()
            for row, name in zip(rows.to_pylist(), self._ids.take(rows).to_pylist(), strict=True):
                named.setdefault(name, []).append(row)
            self._named[number] = named
        return np.array(self._named[number].get(sample, ()), np.intp)


def _as_array(column: pa.ChunkedArray) -> pa.Array:
    """``combine_chunks`` would copy even a single chunk."""
    return column.chunk(0) if column.num_chunks == 1 else column.combine_chunks()


def is_same_face(face: Sequence[float] | None, other: Sequence[float] | None) -> bool:
    """Whether two faces of one time are at the same place. None stands for everybody."""
    if face is None or other is None:
        return True
    return not _is_elsewhere(np.array(face, np.float32).reshape(1, 2, 2), np.reshape(other, (2, 2)))[0]


def _is_elsewhere(boxes: NDArray[np.float32], box: NDArray[np.float64]) -> NDArray[np.bool_]:
    """Whether the centres of two faces are further apart than half of the smaller one. Not if a box is unknown."""
    halves = np.minimum(boxes[:, 1] - boxes[:, 0], box[1] - box[0]) / 2
    return np.asarray((np.abs(boxes.mean(axis=1) - box.mean(axis=0)) > halves).any(axis=1))
