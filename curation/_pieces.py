"""Cuts the long clips of a manifest into pieces, which are clips of their own, and groups clips into blocks by their length.

The pieces of a clip depend on that clip alone. Its last piece ends where the clip does, so a wrong length loses nothing.
"""

import math
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from itertools import compress
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow.parquet as pq
from numpy.typing import NDArray

from faceloom.curation._lengths import LENGTH, LengthReader, merged, stored_lengths
from faceloom.curation.additions import _READ_CLIPS, _ids
from faceloom.curation.config import CurationConfig, recorded_config
from faceloom.curation.footage.video import _LONGEST_H
from faceloom.curation.manifest._unboxed import stays_out
from faceloom.curation.manifest.clips import SCHEMA, Clip, Manifest, record_batches
from faceloom.shards._format.receipts import KeptOut
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage.transfers import current

_UNCUT = 1.5
"""A clip stays whole below this many pieces, so that no last piece is shorter than half of one."""
_BLOCKS = 32
_BLOCK_PIECES = (2, 8)
"""The footage in a block, in pieces, if a run has little and if it has more."""
_LARGE_BLOCKS = 256
"""A dataset that would have more blocks gets longer ones, up to :data:`_LONGEST_BLOCK_S`."""
_LONGEST_BLOCK_S = 3600


@dataclass(frozen=True)
class Pieces:
    """The clips of ``listed``, with pieces in place of the long ones, as ``manifest``; ``seconds[N]`` of footage in each."""

    listed: Manifest
    manifest: Manifest
    seconds: NDArray[np.float64]
    lengths: NDArray[Any]
    """What the dataset is to store: see :mod:`faceloom.curation._lengths`."""
    unread: int = 0
    """Clips that count as one piece, because their files were not asked."""


def piece_s(config: CurationConfig) -> float:
    """The seconds in a piece: the whole number of windows that is nearest to ``video.piece_s``, rounded up to 1 ms."""
    return math.ceil(round(_piece_frames(config) / config.video.fps * 1000, 6)) / 1000


def _piece_frames(config: CurationConfig) -> int:
    video, frames = config.video, config.window.frames
    return video.piece_frames or max(1, round(video.piece_s / (frames / video.fps))) * frames


def same_pieces(dataset: Path, config: CurationConfig) -> list[str]:
    """The setting, as ``--set`` takes it, with which ``config`` cuts long sources where ``dataset`` has cut them.

    Empty if it does so anyway, if no source is long, or if ``config`` asks for other frames or pieces.
    """
    was = recorded_config(DatasetRecord.load(dataset).config)
    alike = (was.video.fps, was.video.piece_s) == (config.video.fps, config.video.piece_s)
    if not (alike and was.video.piece_s) or config.video.piece_frames or _piece_frames(was) == _piece_frames(config):
        return []
    long = stored_lengths(dataset)["seconds"] >= _UNCUT * min(piece_s(was), piece_s(config))
    return [f"video.piece_frames={_piece_frames(was)}"] if long.any() else []


def pieces_of(clip: Clip, seconds: float, step_s: float) -> list[tuple[Clip, float]]:
    """The pieces of a clip that lasts ``seconds``, each with its seconds. It stays whole if they are NaN or too many."""
    if not _UNCUT * step_s <= seconds <= _LONGEST_H * 3600:
        return [(clip, seconds if seconds < _UNCUT * step_s else 0.0)]
    if clip.person_id is not None and clip.may_show is None and clip.box is None and not clip.single_shot:
        clip = replace(clip, person_id=None, may_show=clip.person_id)  # the whole of a piece may show the host
    count = int(seconds / step_s + 0.5)
    starts = [clip.t0_s, *(round(clip.t0_s + number * step_s, 6) for number in range(1, count))]
    spans = zip(
        starts, [*starts[1:], clip.t1_s], [*[step_s] * (count - 1), seconds - (count - 1) * step_s], strict=True
    )
    return [(replace(clip, t0_s=t0_s, t1_s=t1_s), lasts_s) for t0_s, t1_s, lasts_s in spans]


def cut(
    manifest: Manifest,
    limit: int | None,
    config: CurationConfig,
    known: NDArray[Any],
    taken_down: KeptOut,
    most_read: float = math.inf,
) -> Pieces:
    """Cut the first ``limit`` clips. Only files of clips whose lengths are not ``known`` are read, at most ``most_read``.

    Clips that were taken down stay whole, as receipts know them. So do copies, which are rejected unseen.
    """
    step_s, known_ids = piece_s(config), np.ascontiguousarray(known["clip"])
    found, ids, seconds, unread, is_cut = [known], [], [], 0, False
    file = current().scratch.file(".parquet")
    reader = LengthReader(config.storage, _UNCUT * step_s, config.run.face.deadline_s)
    with closing(reader), pq.ParquetWriter(file, SCHEMA) as writer:
        for clips in manifest.blocks(_READ_CLIPS, limit):
            table, missing = _looked_up(clips, known, known_ids, _UNCUT * step_s, taken_down)
            asked = missing[: int(min(most_read, len(missing)))]
            most_read, unread = most_read - len(asked), unread + len(missing) - len(asked)
            table["seconds"][asked] = reader.lengths([clips[at] for at in asked])
            # A copy stays whole, also when its original has left the manifest.
            copies = [at for at, clip in enumerate(clips) if clip.duplicate_of and not table["seconds"][at]]
            found.append(table[asked + copies])
            lasting = zip(clips, table["seconds"].tolist(), strict=True)
            pieces = [piece for clip, lasts_s in lasting for piece in pieces_of(clip, lasts_s, step_s)]
            is_cut = is_cut or len(pieces) > len(clips)
            seconds.append(np.array([lasts_s for _, lasts_s in pieces]))
            for batch in record_batches(piece for piece, _ in pieces):
                ids.append(_ids(batch["clip_id"].to_pylist()))
                writer.write_batch(batch)
    lengths, lasts = merged(*found), np.concatenate(seconds)
    if not is_cut:
        file.unlink()
        return Pieces(manifest, manifest, lasts, lengths, unread)
    # Spans of a manifest may overlap, and then share pieces.
    first = np.zeros(len(lasts), bool)
    first[np.unique(np.concatenate(ids), return_index=True)[1]] = True
    made = replace(manifest, file=file, clips=len(lasts))
    return Pieces(manifest, made if first.all() else _only(made, first), lasts[first], lengths, unread)


def _looked_up(
    clips: list[Clip], known: NDArray[Any], known_ids: NDArray[np.uint64], uncut_s: float, taken_down: KeptOut
) -> tuple[NDArray[Any], list[int]]:
    """The lengths of ``clips`` as far as no file need be read, and the positions of the others."""
    table = np.zeros(len(clips), LENGTH)
    table["clip"] = _ids([clip.clip_id for clip in clips])
    first, stop = np.searchsorted(known_ids, table["clip"]), np.searchsorted(known_ids, table["clip"], "right")
    missing = []
    for at, clip in enumerate(clips):
        if stays_out(clip, taken_down):
            continue
        if first[at] < stop[at]:
            table["seconds"][at] = known["seconds"][first[at]]
        elif clip.t1_s is not None and clip.t1_s - clip.t0_s < uncut_s:
            table["seconds"][at] = max(0.0, clip.t1_s - clip.t0_s)
        elif clip.duplicate_of is None:
            missing.append(at)
    return table, missing


def _only(manifest: Manifest, wanted: NDArray[np.bool_]) -> Manifest:
    file = current().scratch.file(".parquet")
    clips = (clip for block in manifest.blocks(_READ_CLIPS) for clip in block)
    with pq.ParquetWriter(file, SCHEMA) as writer:
        for batch in record_batches(compress(clips, wanted)):
            writer.write_batch(batch)
    manifest.file.unlink()
    return replace(manifest, file=file, clips=int(wanted.sum()))


def count_block_pieces(new_s: float, all_s: float, step_s: float) -> float:
    """The footage in a block, in pieces, for a run that decides ``new_s`` of a dataset's ``all_s`` seconds."""
    large = min(all_s / _LARGE_BLOCKS, _LONGEST_BLOCK_S) // step_s
    return large if is_large(all_s, step_s) else float(np.clip(new_s / step_s // _BLOCKS, *_BLOCK_PIECES))


def is_large(all_s: float, step_s: float) -> bool:
    """Whether a dataset of so much footage gets blocks of more than a few pieces."""
    return min(all_s / _LARGE_BLOCKS, _LONGEST_BLOCK_S) // step_s > _BLOCK_PIECES[1]


def block_sizes(seconds: NDArray[np.float64], most_clips: int, step_s: float, all_s: float = 0.0) -> Iterator[int]:
    """The number of clips in each block, up to ``most_clips``, for clips of ``seconds[N]`` in a dataset of ``all_s``."""
    pieces = count_block_pieces(float(seconds.sum()), all_s, step_s)
    ends_s, at = np.concatenate([[0.0], seconds.cumsum()]), 0
    while at < len(seconds):
        fitting = int(np.searchsorted(ends_s, ends_s[at] + (pieces + 0.5) * step_s, "right")) - 1 - at
        yield (size := min(max(fitting, 1), most_clips))
        at += size
