"""Where the samples of a track lie in its signature, and how good its picture is."""

import itertools
import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from math import inf
from pathlib import Path
from statistics import fmean
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.codes import factorize
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.managing._copies.copies import Ints
from faceloom.shards._format.catalogue import Catalogue, CatalogueTable
from faceloom.shards._format.ledger_reading import read_verified_fragment
from faceloom.shards._format.tracks import Stretches, get_track_ids
from faceloom.shards._side_tables.signatures import LOOKS_PER_S, MOTIONS, SIGNATURE_FOLDER, Signatures, read_part
from faceloom.shards.dataset import DatasetRecord, index_path, part_name, tar_path
from faceloom.shards.index import DamageError, read_field, read_index
from faceloom.storage._whole_files import file_sizes, map_parts

SOURCE_COLUMNS = ["dataset", "source_key"]
_COLUMNS = ["clip_id", "of_clip", "track", "dataset", "source_key", "outcome", "stretches"]
_STATISTICS = ["face_height_px", "source_fps", "sharpness", "picture_clear_px"]
_SPANS = pa.list_(pa.list_(pa.int32()))
SCHEMA = pa.schema(
    {
        **dict.fromkeys(("track_id", "clip_id", "dataset", "source_key"), pa.string()),
        **dict.fromkeys(("part", "looks"), pa.int32()),
        **dict.fromkeys(("start_s", "face_px", "source_fps", "sharpness", "clear_px"), pa.float64()),
        "samples": pa.list_(pa.string()),
        **dict.fromkeys(("spans", "unused"), _SPANS),
        **dict.fromkeys(("faces", "motion"), pa.large_binary()),
    }
)
"""The catalogue's row for a :class:`SignatureTrack` with a signature. ``spans`` has the start and stop of each of the ``samples``."""


@dataclass(frozen=True)
class SignatureTrack:
    """One person in one shot. Times are looks of its signature, which has ``looks``.

    ``samples`` has the looks of each by its id, and ``unused`` are those that break no rule, but are in no sample. Where the
    ledger does not say when a sample is, it counts as the whole track, and ``start_s`` is None.
    """

    track_id: str
    clip_id: str
    """Of the clip of the manifest."""
    part: int
    source: tuple[str, str]
    """Its dataset and source key."""
    start_s: float | None
    looks: int
    samples: Mapping[str, range]
    unused: tuple[range, ...]
    face_px: float
    pictures_per_s: float
    """The frame rate, without frames that repeat."""
    sharpness: float
    clear_px: float | None = None
    """None without the measure ``picture``."""


def list_versions(root: Path, record: DatasetRecord) -> tuple[str, ...]:
    """The version of each block for :data:`TRACKS_TABLE`; empty if it has no signatures."""
    sizes = file_sizes(root / SIGNATURE_FOLDER)
    names = (f"{part_name(part)}.parquet" for part in itertools.count())
    return tuple(
        f"{ledger} {sizes[name]}" if name in sizes else "" for ledger, name in zip(record.ledger, names, strict=False)
    )


def _extract(root: Path, part: int, version: str) -> pa.Table:
    if not version or not len(signatures := read_part(root, part)):
        return SCHEMA.empty_table()
    ledger = read_verified_fragment(root, part, version.split()[0], _COLUMNS + _STATISTICS)
    kept = ledger.drop_columns("stretches").filter(pc.equal(ledger["outcome"], "kept"))
    lanes = _lanes(ledger)
    samples: dict[str, list[dict[str, Any]]] = {}
    for track, row in zip(get_track_ids(kept).to_pylist(), kept.to_pylist(), strict=True):
        samples.setdefault(track, []).append(row)
    found = [
        _describe(signature, part, rows, lanes.get(rows[0]["clip_id"], []))
        for signature in signatures.to_pylist()
        if (rows := samples.get(signature["clip_id"]))
    ]
    return pa.Table.from_pylist(found, SCHEMA)


TRACKS_TABLE = CatalogueTable("tracks", 1, _extract)


def read_tracks(catalogue: Catalogue, columns: Sequence[str], parts: Sequence[int]) -> pa.Table:
    """The rows of ``parts``, from a ``catalogue`` whose record has :func:`list_versions` as its ledger."""
    blocks = [SCHEMA.empty_table().select(columns), *catalogue.read_blocks(TRACKS_TABLE, parts, columns)]
    # An older catalogue lacks clear_px.
    return pa.concat_tables(blocks, promote_options="default").combine_chunks()


def name_sources(tracks: pa.Table) -> pa.ChunkedArray:
    """The same text for ``tracks`` of one source."""
    return pc.binary_join_element_wise(tracks["dataset"], tracks["source_key"], "/")


def factorize_sources(tracks: pa.Table) -> Ints:
    """The same number for ``tracks`` of one source, from 0."""
    return factorize(name_sources(tracks))


def add_frame_rates(root: Path, tracks: pa.Table) -> pa.Table:
    """``tracks``, which are in the order of their parts, with ``pictures_per_s``. Only the shards have it.

    Raises :class:`UserError` if they are damaged.
    """
    firsts: dict[int, list[str]] = {}
    for part, samples in zip(tracks["part"].to_pylist(), tracks["samples"].to_pylist(), strict=True):
        firsts.setdefault(part, []).append(samples[0])

    def read(part: int) -> list[float]:
        index = read_index(index_path(root, part))
        tar = tar_path(root, part)
        metas = (json.loads(read_field(tar, index.entry(sample, "meta.json"))) for sample in firsts[part])
        return [meta.get("pictures_per_s", inf) for meta in metas]

    try:
        rates = list(itertools.chain.from_iterable(map_parts(root, read, firsts)))
    except (DamageError, OSError) as error:
        raise UserError(f"{error}; see what is damaged: faceloom verify {quote_path(root)}") from None
    return tracks.append_column("pictures_per_s", [np.minimum(tracks["source_fps"].to_numpy(), rates)])


def parse_tracks(tracks: pa.Table) -> Iterator[SignatureTrack]:
    """The rows that :func:`add_frame_rates` gives."""
    same = ("track_id", "clip_id", "part", "start_s", "looks", "face_px", "pictures_per_s", "sharpness", "clear_px")
    for row in tracks.drop_columns(["faces", "motion"]).to_pylist():
        yield SignatureTrack(
            source=(row["dataset"], row["source_key"]),
            samples={sample: range(*span) for sample, span in zip(row["samples"], row["spans"], strict=True)},
            unused=tuple(range(*span) for span in row["unused"]),
            **{name: row[name] for name in same},
        )


def join_signatures(tracks: pa.Table) -> Signatures:
    """The signatures in some rows of :data:`SCHEMA`."""
    faces, motion = (b"".join(tracks[name].to_numpy()) for name in ("faces", "motion"))
    starts = np.append([0], tracks["looks"].to_numpy()).cumsum(dtype=np.int64)
    return Signatures(np.frombuffer(faces, "<u8"), np.frombuffer(motion, np.int8).reshape(-1, MOTIONS), starts, {})


def _lanes(ledger: pa.Table) -> dict[str, Stretches]:
    """For each sample, all stretches of its track. They follow one another, with one lane and one face."""
    found: dict[str, Stretches] = {}
    for stretches in ledger["stretches"].drop_null().to_pylist():
        for _, run in itertools.groupby(stretches, lambda each: (each["lane"], each["face"])):
            lane = list(run)
            found |= {each["sample"]: lane for each in lane if each["sample"]}
    return found


def _describe(signature: Mapping[str, Any], part: int, rows: list[dict[str, Any]], lane: Stretches) -> dict[str, Any]:
    first = rows[0]
    start_s = None
    looks = len(signature["faces"]) // 8
    samples = {row["clip_id"]: [0, looks] for row in rows}
    unused = []
    if lane and abs(lane[-1]["t1_s"] - lane[0]["t0_s"] - looks / LOOKS_PER_S) < 0.5:
        start_s = lane[0]["t0_s"]
        for each in lane:
            span = [min(looks, round((each[end] - start_s) * LOOKS_PER_S)) for end in ("t0_s", "t1_s")]
            if each["sample"] in samples:
                samples[each["sample"]] = span
            elif each["outcome"] == "unused":
                unused.append(span)
    clear_px = [row["picture_clear_px"] for row in rows if row.get("picture_clear_px")]
    return {
        **signature,
        "track_id": signature["clip_id"],
        "clip_id": first["of_clip"] or first["clip_id"],
        "dataset": first["dataset"],
        "source_key": first["source_key"],
        "part": part,
        "looks": looks,
        "start_s": start_s,
        "face_px": first["face_height_px"] or 0.0,
        "source_fps": first["source_fps"] or inf,
        "sharpness": sum(row["sharpness"] or 0.0 for row in rows) / len(rows),
        "clear_px": fmean(clear_px) if clear_px else None,
        "samples": list(samples),
        "spans": list(samples.values()),
        "unused": unused,
    }
