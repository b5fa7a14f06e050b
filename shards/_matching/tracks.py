"""Where the samples of a track lie in its signature, and how good its picture is."""

import itertools
import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from math import inf
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.shards._format.signatures import LOOKS_PER_S
from faceloom.shards._format.storage import parquet_sources
from faceloom.shards._format.tracks import Stretches, track_of
from faceloom.shards.dataset import index_path, ledger_path, tar_path
from faceloom.shards.index import DamageError, read_field, read_index

_COLUMNS = ["clip_id", "of_clip", "track", "dataset", "source_key", "outcome", "stretches"]
_STATISTICS = ["face_height_px", "source_fps", "sharpness"]


@dataclass(frozen=True)
class Track:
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


def read_tracks(root: Path, parts: int, looks: Mapping[str, int]) -> Iterator[Track]:
    """The tracks that ``looks`` names, with the lengths of their signatures. Reads no video.

    Raises :class:`UserError` if the dataset is damaged.
    """
    for part, (path, file) in enumerate(parquet_sources([ledger_path(root, part) for part in range(parts)])):
        try:
            with pq.ParquetFile(file) as opened:
                ledger = opened.read(columns=_COLUMNS + _STATISTICS)
            kept = ledger.filter(pc.equal(ledger["outcome"], "kept")).drop_columns("stretches")
            samples: dict[str, list[dict[str, Any]]] = {}
            for at, track in enumerate(track_of(kept).to_pylist()):
                if track in looks:
                    samples.setdefault(track, []).extend(kept.slice(at, 1).to_pylist())
            if not samples:
                continue
            index, lanes = read_index(index_path(root, part)), _lanes(ledger)
            for track, rows in samples.items():
                meta = json.loads(read_field(tar_path(root, part), index.entry(rows[0]["clip_id"], "meta.json")))
                yield _track(track, part, rows, lanes.get(rows[0]["clip_id"], []), looks[track], meta)
        except DamageError as error:
            raise UserError(f"{error}; see what is damaged: faceloom verify {root}") from None
        except (pa.ArrowException, OSError) as error:
            raise UserError(f"{path} cannot be read ({error}); see what is damaged: faceloom verify {root}") from None


def _lanes(ledger: pa.Table) -> dict[str, Stretches]:
    """For each sample, all stretches of its track. They follow one another, with one lane and one face."""
    found: dict[str, Stretches] = {}
    for stretches in ledger["stretches"].drop_null().to_pylist():
        for _, run in itertools.groupby(stretches, lambda each: (each["lane"], each["face"])):
            lane = list(run)
            found |= {each["sample"]: lane for each in lane if each["sample"]}
    return found


def _track(
    track: str, part: int, rows: list[dict[str, Any]], lane: Stretches, looks: int, meta: Mapping[str, Any]
) -> Track:
    first, start_s = rows[0], None
    samples = {row["clip_id"]: range(looks) for row in rows}
    unused = []
    if lane and abs(lane[-1]["t1_s"] - lane[0]["t0_s"] - looks / LOOKS_PER_S) < 0.5:
        start_s = lane[0]["t0_s"]
        for each in lane:
            span = range(*(min(looks, round((each[end] - start_s) * LOOKS_PER_S)) for end in ("t0_s", "t1_s")))
            if each["sample"] in samples:
                samples[each["sample"]] = span
            elif each["outcome"] == "unused":
                unused.append(span)
    return Track(
        track_id=track,
        clip_id=first["of_clip"] or first["clip_id"],
        part=part,
        source=(first["dataset"], first["source_key"]),
        start_s=start_s,
        looks=looks,
        samples=samples,
        unused=tuple(unused),
        face_px=first["face_height_px"] or 0.0,
        pictures_per_s=min(first["source_fps"] or inf, meta.get("pictures_per_s", inf)),
        sharpness=sum(row["sharpness"] or 0.0 for row in rows) / len(rows),
    )
