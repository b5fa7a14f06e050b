"""Cuts the long clips of a manifest into pieces, which are clips of their own, and groups clips into blocks by their length.

The pieces of a clip depend on that clip alone. Its last piece ends where the clip does, so a wrong length loses nothing.
"""

import math
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from numpy.typing import NDArray

from faceloom._arrow.nulls import null_unless
from faceloom.curation._planning.lengths import (
    CLIP_LENGTH_DTYPE,
    LengthReader,
    LengthReadOptions,
    load_stored_lengths,
    merge_length_tables,
    read_lengths,
)
from faceloom.curation._planning.revisions import apply_revisions
from faceloom.curation.config import CurationConfig, recorded_config
from faceloom.curation.footage.video import _MAX_CLIP_HOURS
from faceloom.curation.manifest._unboxed import find_taken_down
from faceloom.curation.manifest.clips import SCHEMA, Manifest, _parse_ids, _with_ids
from faceloom.shards._side_tables.receipts import KeptOut
from faceloom.shards.dataset import DatasetRecord, _Revision
from faceloom.storage.transfers import current

_UNCUT = 1.5
"""A clip stays whole below this many pieces, so that no last piece is shorter than half of one."""
_BLOCKS = 32
_BLOCK_PIECES = (2, 8)
"""The footage in a block, in pieces, if a run has little and if it has more."""
_LARGE_BLOCKS = 256
"""A dataset that would have more blocks gets longer ones, up to :data:`_LONGEST_BLOCK_S`."""
_LONGEST_BLOCK_S = 3600
_WITH_TOKENS = 0.45
"""Blocks with face tokens are so much shorter. At the forecast's yield, a shard then has about 1 GB either way."""


@dataclass(frozen=True)
class SplitManifest:
    """The clips of ``listed``, with pieces in place of the long ones, as ``manifest``; ``seconds[N]`` of footage in each."""

    listed: Manifest
    manifest: Manifest
    seconds: NDArray[np.float64]
    lengths: NDArray[Any]
    """What the dataset is to store: see :mod:`faceloom.curation._planning.lengths`."""
    unread: int = 0
    """Clips that count as one piece, because their files were not asked."""
    made_with: object = None
    """All that decides the pieces besides ``listed`` and ``lengths``."""


def compute_piece_s(config: CurationConfig) -> float:
    """The seconds in a piece: the whole number of windows that is nearest to ``video.piece_s``, rounded up to 1 ms."""
    return math.ceil(round(_piece_frames(config) / config.video.fps * 1000, 6)) / 1000


def _piece_frames(config: CurationConfig) -> int:
    video = config.video
    frames = config.window.frames
    return video.piece_frames or max(1, round(video.piece_s / (frames / video.fps))) * frames


def get_matching_piece_settings(dataset: Path, config: CurationConfig) -> list[str]:
    """The setting, as ``--set`` takes it, with which ``config`` cuts long sources where ``dataset`` has cut them.

    Empty if it does so anyway, if no source is long, or if ``config`` asks for other frames or pieces.
    """
    was = recorded_config(DatasetRecord.load(dataset).config)
    alike = (was.video.fps, was.video.piece_s) == (config.video.fps, config.video.piece_s)
    if not (alike and was.video.piece_s) or config.video.piece_frames or _piece_frames(was) == _piece_frames(config):
        return []
    long = load_stored_lengths(dataset)["seconds"] >= _UNCUT * min(compute_piece_s(was), compute_piece_s(config))
    return [f"video.piece_frames={_piece_frames(was)}"] if long.any() else []


def split_long_clips(
    manifest: Manifest,
    limit: int | None,
    config: CurationConfig,
    known: NDArray[Any],
    taken_down: KeptOut,
    reading: LengthReadOptions,
    earlier: SplitManifest | None = None,
    revisions: tuple[_Revision, ...] = (),
) -> SplitManifest:
    """Cut the first ``limit`` clips. Only files are read whose lengths neither are ``known`` nor were found ``earlier``.

    Clips that were taken down stay whole, as receipts know them. So do copies, which are rejected unseen.
    """
    step_s = compute_piece_s(config)
    made_with = limit, step_s, taken_down, revisions
    if earlier is not None:
        known = merge_length_tables(known, earlier.lengths)
        is_same = (earlier.listed, earlier.made_with) == (manifest, made_with)
        if is_same and not earlier.unread and known.tobytes() == earlier.lengths.tobytes():
            return earlier
    listed, manifest = manifest, apply_revisions(manifest, revisions)  # under its new id, a clip has no stored length
    table, missing, copies = _look_up(manifest, limit, known, _UNCUT * step_s)
    stays_out = find_taken_down(manifest, missing | (table["seconds"] >= _UNCUT * step_s), taken_down)
    table["seconds"][stays_out] = 0.0
    missing &= ~stays_out
    asked = missing & (missing.cumsum() <= reading.most)
    reader = LengthReader(config.storage, _UNCUT * step_s, config.run.face.deadline_s)
    with closing(reader):
        table[asked] = read_lengths(manifest._iter_chosen_clips(asked), table["clip"][asked], reader, reading)
    # A copy stays whole, also when its original has left the manifest.
    lengths = merge_length_tables(known, table[asked | (copies & (table["seconds"] == 0))])
    made, seconds = _split(manifest, table["seconds"], step_s)
    if made is not manifest and any(each.clips for each in revisions):
        made = apply_revisions(made, revisions)
    return SplitManifest(listed, made, seconds, lengths, int((missing & ~asked).sum()), made_with)


def _look_up(
    manifest: Manifest, limit: int | None, known: NDArray[Any], uncut_s: float
) -> tuple[NDArray[Any], NDArray[np.bool_], NDArray[np.bool_]]:
    """The lengths of the clips as far as no file need be read, which clips lack one, and which are copies."""
    table = np.zeros(manifest.count(limit), CLIP_LENGTH_DTYPE)
    copies = np.zeros(len(table), bool)
    spans_s = np.zeros(len(table))
    for place, rows in manifest._iter_row_batches(limit, ["clip_id", "t0_s", "t1_s", "duplicate_of"]):
        table["clip"][place] = _parse_ids(rows["clip_id"])
        copies[place] = np.asarray(rows["duplicate_of"].is_valid())
        spans_s[place] = np.asarray(pc.subtract(rows["t1_s"], rows["t0_s"]).fill_null(math.inf))
    has_length = spans_s < uncut_s
    table["seconds"][has_length] = np.maximum(0.0, spans_s[has_length])
    if len(known):
        nearest = known.take(np.searchsorted(known["clip"], table["clip"]), mode="clip")
        is_known = nearest["clip"] == table["clip"]
        table[is_known] = nearest[is_known]
        has_length |= is_known
    return table, ~has_length & ~copies, copies


def _split(manifest: Manifest, seconds: NDArray[np.float64], step_s: float) -> tuple[Manifest, NDArray[np.float64]]:
    """The pieces of the clips that last ``seconds``, and their seconds. A clip stays whole if these are NaN or too many."""
    seconds = np.where((seconds < _UNCUT * step_s) | (seconds <= _MAX_CLIP_HOURS * 3600), seconds, 0.0)
    counts = np.where(seconds < _UNCUT * step_s, 1, (seconds / step_s + 0.5).astype(np.int64))
    if (counts == 1).all():
        return manifest, seconds
    lasts = np.full(counts.sum(), step_s)
    lasts[counts.cumsum() - 1] = seconds - (counts - 1) * step_s
    file = current().scratch.file(".parquet")
    ids = []
    with pq.ParquetWriter(file, SCHEMA) as writer:
        for place, rows in manifest._iter_row_batches(len(seconds)):
            is_long = counts[place] > 1
            pieces = _cut_rows(rows.filter(is_long), counts[place][is_long], step_s)
            order = np.repeat(np.arange(len(rows)), counts[place])
            order[is_long[order]] = len(rows) + np.arange(len(pieces))
            whole = pa.RecordBatch.from_arrays([rows[name] for name in SCHEMA.names], schema=SCHEMA)
            writer.write_table(table := pa.Table.from_batches([whole, pieces]).take(order))
            ids.append(_parse_ids(table["clip_id"]))
    # Spans of a manifest may overlap, and then share pieces.
    first = np.zeros(len(lasts), bool)
    first[np.unique(np.concatenate(ids), return_index=True)[1]] = True
    made = replace(manifest, file=file, clips=len(lasts))
    return made if first.all() else _only(made, first), lasts[first]


def _cut_rows(rows: pa.RecordBatch, counts: NDArray[np.int64], step_s: float) -> pa.RecordBatch:
    """So many pieces of each of the ``rows`` of a manifest."""
    starts: list[float] = []
    ends: list[float | None] = []
    for t0_s, t1_s, count in zip(rows["t0_s"].to_pylist(), rows["t1_s"].to_pylist(), counts.tolist(), strict=True):
        cuts = [round(t0_s + number * step_s, 6) for number in range(1, count)]
        starts += [t0_s, *cuts]
        ends += [*cuts, t1_s]
    pieces = rows.take(np.repeat(np.arange(len(rows)), counts))
    # The whole of a piece may show the host.
    is_sure = pc.or_(pieces["box"].is_valid(), pieces["single_shot"].fill_null(False))
    stays = pc.or_(is_sure, pieces["may_show"].is_valid())
    changed = {
        "t0_s": pa.array(starts, pa.float64()),
        "t1_s": pa.array(ends, pa.float64()),
        "person_id": null_unless(stays, pieces["person_id"]),
        "may_show": pc.if_else(stays, pieces["may_show"], pieces["person_id"]),
    }
    return _with_ids({name: pieces[name] for name in SCHEMA.names} | changed)


def _only(manifest: Manifest, wanted: NDArray[np.bool_]) -> Manifest:
    file = current().scratch.file(".parquet")
    with pq.ParquetWriter(file, SCHEMA) as writer:
        for place, rows in manifest._iter_row_batches():
            writer.write_batch(rows.filter(wanted[place]))
    manifest.file.unlink()
    return replace(manifest, file=file, clips=int(wanted.sum()))


def count_block_pieces(new_s: float, all_s: float, step_s: float, *, tokens: bool = False) -> float:
    """The footage in a block, in pieces, for a run that decides ``new_s`` of a dataset's ``all_s`` seconds."""
    large = min(all_s / _LARGE_BLOCKS, _LONGEST_BLOCK_S * (_WITH_TOKENS if tokens else 1)) // step_s
    return large if is_large_dataset(all_s, step_s) else float(np.clip(new_s / step_s // _BLOCKS, *_BLOCK_PIECES))


def is_large_dataset(all_s: float, step_s: float) -> bool:
    """Whether a dataset of so much footage gets blocks of more than a few pieces."""
    return min(all_s / _LARGE_BLOCKS, _LONGEST_BLOCK_S) // step_s > _BLOCK_PIECES[1]


def plan_block_sizes(
    seconds: NDArray[np.float64], most_clips: int, step_s: float, all_s: float = 0.0, *, tokens: bool = False
) -> Iterator[int]:
    """The number of clips in each block, up to ``most_clips``, for clips of ``seconds[N]`` in a dataset of ``all_s``."""
    pieces = count_block_pieces(float(seconds.sum()), all_s, step_s, tokens=tokens)
    ends_s = np.concatenate([[0.0], seconds.cumsum()])
    at = 0
    while at < len(seconds):
        fitting = int(np.searchsorted(ends_s, ends_s[at] + (pieces + 0.5) * step_s, "right")) - 1 - at
        yield (size := min(max(fitting, 1), most_clips))
        at += size
