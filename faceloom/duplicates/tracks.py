"""Build and read the table of tracks for the search for copies: their signatures, the positions of their samples, and
their quality.

A block's *fragment* is its file of the ledger. Its column ``stretches`` divides each face track into time spans with
one outcome. A manifest entry's further samples have rows of their own, in which ``of_clip`` names the entry.
"""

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

from faceloom.array_types import Ints
from faceloom.arrow.codes import factorize
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.shards.catalogue.ledger_reader import read_verified_fragment
from faceloom.shards.catalogue.tables import Catalogue, CatalogueTable
from faceloom.shards.dataset import DatasetRecord, block_name, index_path, tar_path
from faceloom.shards.format.tracks import Stretches, get_track_ids
from faceloom.shards.index import DamageError, read_field, read_index
from faceloom.shards.side_tables.signatures import LOOKS_PER_S, MOTIONS, SIGNATURE_FOLDER, Signatures, read_block
from faceloom.storage.whole_files import file_sizes, map_blocks

SOURCE_COLUMNS = ["dataset", "source_key"]
_LEDGER_COLUMNS = ["clip_id", "of_clip", "track", "dataset", "source_key", "outcome", "stretches"]
_QUALITY_COLUMNS = ["face_height_px", "source_fps", "sharpness", "picture_clear_px"]
_SPAN_LIST_TYPE = pa.list_(pa.list_(pa.int32()))
SCHEMA = pa.schema(
    {
        **dict.fromkeys(("track_id", "clip_id", "dataset", "source_key"), pa.string()),
        **dict.fromkeys(("part", "looks"), pa.int32()),
        **dict.fromkeys(("start_s", "face_px", "source_fps", "sharpness", "clear_px"), pa.float64()),
        "samples": pa.list_(pa.string()),
        **dict.fromkeys(("spans", "unused"), _SPAN_LIST_TYPE),
        **dict.fromkeys(("faces", "motion"), pa.large_binary()),
    }
)
"""The catalogue's row for a track, from which a :class:`SignatureTrack` is made. ``spans`` has the start and stop look
of each of the ``samples``, and ``faces`` and ``motion`` are the signature.
"""


@dataclass(frozen=True)
class SignatureTrack:
    """One person in one shot. Ranges are looks of the track's signature.

    Attributes:
        start_s: The track's start in its source. It is None if the ledger does not say when the samples are, and each
            sample then counts as the whole track.
        looks: The number of looks in the signature.
        samples: The looks of each sample, by sample id. It is empty for an unsampled track.
        unused: The ranges that fail no filter, but are in no sample.
        face_px: The height of the face in the first sample, or 0 if it is unknown.
        sharpness: The mean sharpness of the samples.
    """

    track_id: str
    clip_id: str
    """The id of the manifest entry that the track comes from."""
    part: int
    source: tuple[str, str]
    """The source's dataset and key."""
    start_s: float | None
    looks: int
    samples: Mapping[str, range]
    unused: tuple[range, ...]
    face_px: float
    pictures_per_s: float
    """The frame rate, not counting repeated frames."""
    sharpness: float
    clear_px: float | None = None
    """The mean of the samples' ``picture_clear_px``, or None if that was not measured. It is the detail that the
    face really has, in pixels, discounted for compression.
    """


def list_versions(root: Path, record: DatasetRecord) -> tuple[str, ...]:
    """Return the version of each block for :data:`TRACKS_TABLE`.

    A version is the digest of the block's ledger fragment and the size of its signature file, or is empty if it has no
    such file.
    """
    sizes = file_sizes(root / SIGNATURE_FOLDER)
    names = (f"{block_name(block)}.parquet" for block in itertools.count())
    return tuple(
        f"{ledger_sha256} {sizes[name]}" if name in sizes else ""
        for ledger_sha256, name in zip(record.ledger, names, strict=False)
    )


def _extract_block_tracks(root: Path, block: int, version: str) -> pa.Table:
    """Return a row of :data:`SCHEMA` for each track of one block that has a signature. ``version`` comes from
    :func:`list_versions`.
    """
    if not version or not len(signatures := read_block(root, block)):
        return SCHEMA.empty_table()
    ledger = read_verified_fragment(root, block, version.split()[0], _LEDGER_COLUMNS + _QUALITY_COLUMNS)
    kept_rows = ledger.drop_columns("stretches").filter(pc.equal(ledger["outcome"], "kept"))
    stretches_by_sample = _map_samples_to_stretches(ledger)
    rows_by_track: dict[str, list[dict[str, Any]]] = {}
    for track, row in zip(get_track_ids(kept_rows).to_pylist(), kept_rows.to_pylist(), strict=True):
        rows_by_track.setdefault(track, []).append(row)

    entries = {row["clip_id"]: row for row in ledger.select(["clip_id", *SOURCE_COLUMNS]).to_pylist()}
    track_rows = []
    for signature in signatures.to_pylist():
        if rows := rows_by_track.get(signature["track_id"]):
            track_rows.append(_build_track_row(signature, block, rows, stretches_by_sample.get(rows[0]["clip_id"], [])))
        elif signature["lane"] is not None and (entry := entries.get(signature["clip_id"])):
            track_rows.append(_build_unsampled_track_row(signature, block, entry))
    return pa.Table.from_pylist(track_rows, SCHEMA)


TRACKS_TABLE = CatalogueTable("tracks", 1, _extract_block_tracks)
"""How the catalogue makes and caches a block's tracks. The number is a revision, to be raised when the rows change in
meaning.
"""


def read_tracks(catalogue: Catalogue, columns: Sequence[str], block_numbers: Sequence[int]) -> pa.Table:
    """Return the given columns of the tracks in these blocks.

    Args:
        catalogue: A catalogue whose record has the result of :func:`list_versions` in place of its ledger digests.
    """
    blocks = [SCHEMA.empty_table().select(columns), *catalogue.read_blocks(TRACKS_TABLE, block_numbers, columns)]
    # Promote the schemas, because an older catalogue lacks `clear_px`.
    return pa.concat_tables(blocks, promote_options="default").combine_chunks()


def name_track_sources(tracks: pa.Table) -> pa.ChunkedArray:
    """Return the source of each track as ``dataset/source_key``."""
    return pc.binary_join_element_wise(tracks["dataset"], tracks["source_key"], "/")


def factorize_sources(tracks: pa.Table) -> Ints:
    """Return a source number for each track, counting from 0."""
    return factorize(name_track_sources(tracks))


def add_frame_rates(root: Path, tracks: pa.Table) -> pa.Table:
    """Return ``tracks`` with the column ``pictures_per_s``, the frame rate without repeated frames.

    Only the shards store this rate, so it is read from the ``meta.json`` of each track's first sample.

    Args:
        tracks: Rows of :data:`SCHEMA`, ordered by block.

    Raises:
        UserError: If a shard is damaged.
    """
    first_samples_by_block: dict[int, list[str]] = {}
    for block, samples in zip(tracks["part"].to_pylist(), tracks["samples"].to_pylist(), strict=True):
        if samples:
            first_samples_by_block.setdefault(block, []).append(samples[0])

    def read_block_rates(block: int) -> list[float]:
        index = read_index(index_path(root, block))
        tar = tar_path(root, block)
        metas = (
            json.loads(read_field(tar, index.entry(sample, "meta.json"))) for sample in first_samples_by_block[block]
        )
        return [meta.get("pictures_per_s", inf) for meta in metas]

    rates = np.full(len(tracks), inf)
    has_samples = pc.list_value_length(tracks["samples"]).to_numpy() > 0
    try:
        rates[has_samples] = list(
            itertools.chain.from_iterable(map_blocks(root, read_block_rates, first_samples_by_block))
        )
    except (DamageError, OSError) as error:
        raise UserError(f"{error}; to see what is damaged, run: faceloom verify {quote_path(root)}") from None

    # A track without such a rate has infinity here, so that the source's own frame rate applies.
    return tracks.append_column("pictures_per_s", [np.minimum(tracks["source_fps"].to_numpy(), rates)])


def parse_tracks(tracks: pa.Table) -> Iterator[SignatureTrack]:
    """Yield a :class:`SignatureTrack` for each row. The rows need the columns of :data:`SCHEMA` and ``pictures_per_s``."""
    copied_fields = (
        "track_id",
        "clip_id",
        "part",
        "start_s",
        "looks",
        "face_px",
        "pictures_per_s",
        "sharpness",
        "clear_px",
    )
    for row in tracks.drop_columns(["faces", "motion"]).to_pylist():
        yield SignatureTrack(
            source=(row["dataset"], row["source_key"]),
            samples={sample: range(*span) for sample, span in zip(row["samples"], row["spans"], strict=True)},
            unused=tuple(range(*span) for span in row["unused"]),
            **{name: row[name] for name in copied_fields},
        )


def join_signatures(tracks: pa.Table) -> Signatures:
    """Concatenate the signatures in rows of :data:`SCHEMA`. The result has no face embeddings."""
    faces, motion = (b"".join(tracks[name].to_numpy()) for name in ("faces", "motion"))
    starts = np.append([0], tracks["looks"].to_numpy()).cumsum(dtype=np.int64)
    return Signatures(np.frombuffer(faces, "<u8"), np.frombuffer(motion, np.int8).reshape(-1, MOTIONS), starts, {})


def _map_samples_to_stretches(ledger: pa.Table) -> dict[str, Stretches]:
    """Map each sample's id to all stretches of its track, which are the consecutive ones with the same ``lane`` and
    face box.
    """
    stretches_by_sample: dict[str, Stretches] = {}
    for stretches in ledger["stretches"].drop_null().to_pylist():
        for _, run in itertools.groupby(stretches, lambda stretch: (stretch["lane"], stretch["face"])):
            face_track = list(run)
            stretches_by_sample |= {stretch["sample"]: face_track for stretch in face_track if stretch["sample"]}
    return stretches_by_sample


def _build_unsampled_track_row(signature: Mapping[str, Any], block: int, entry: Mapping[str, Any]) -> dict[str, Any]:
    """Return the row of :data:`SCHEMA` for a track without samples, given the ledger row of its manifest entry.

    It gets no start time, which keeps it out of the searches for replays and for the copies of reviewed places.
    """
    return {
        **signature,
        **entry,
        "part": block,
        "looks": len(signature["faces"]) // 8,
        "face_px": 0.0,
        "source_fps": inf,
        "sharpness": 0.0,
        "samples": [],
        "spans": [],
        "unused": [],
    }


def _build_track_row(
    signature: Mapping[str, Any], block: int, rows: list[dict[str, Any]], face_track: Stretches
) -> dict[str, Any]:
    """Return the row of :data:`SCHEMA` for one track.

    Args:
        rows: The ledger rows of the track's samples.
        face_track: The track's stretches. They are used only if their duration agrees with that of the signature.
    """
    first_row = rows[0]
    start_s = None

    # Each look has a hash of 8 bytes.
    num_looks = len(signature["faces"]) // 8
    span_by_sample = {row["clip_id"]: [0, num_looks] for row in rows}
    unused_spans = []
    if face_track and abs(face_track[-1]["t1_s"] - face_track[0]["t0_s"] - num_looks / LOOKS_PER_S) < 0.5:
        start_s = face_track[0]["t0_s"]
        for stretch in face_track:
            span = [min(num_looks, round((stretch[end] - start_s) * LOOKS_PER_S)) for end in ("t0_s", "t1_s")]
            if stretch["sample"] in span_by_sample:
                span_by_sample[stretch["sample"]] = span
            elif stretch["outcome"] == "unused":
                unused_spans.append(span)
    clear_px = [row["picture_clear_px"] for row in rows if row.get("picture_clear_px")]
    return {
        **signature,
        "clip_id": first_row["of_clip"] or first_row["clip_id"],
        "dataset": first_row["dataset"],
        "source_key": first_row["source_key"],
        "part": block,
        "looks": num_looks,
        "start_s": start_s,
        "face_px": first_row["face_height_px"] or 0.0,
        "source_fps": first_row["source_fps"] or inf,
        "sharpness": sum(row["sharpness"] or 0.0 for row in rows) / len(rows),
        "clear_px": fmean(clear_px) if clear_px else None,
        "samples": list(span_by_sample),
        "spans": list(span_by_sample.values()),
        "unused": unused_spans,
    }
