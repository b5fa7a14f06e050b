"""Datasets whose videos show several people side by side."""

from dataclasses import replace

import numpy as np

from faceloom.curation.accounting.stretches import Stretch
from faceloom.curation.manifest.clips import Clip, open_manifest, write_manifest
from faceloom.shards.dataset import ManifestSummary
from faceloom.shards.side_tables.signatures import write_signatures
from faceloom.shards.verify import verify
from tests.curation.ledgers import decided, write_whole_dataset
from tests.shards import footage
from tests.takedown.datasets import members

FACES = [(0.125, 0.25, 0.375, 0.75), (0.625, 0.25, 0.875, 0.75)]


def show(name, face_tracks=2, first=None, **fields):
    """Rows as curation writes them for ``face_tracks`` people side by side: two samples each, then a second that is lost."""
    clip = Clip("set", name, f"/{name}", **fields)
    rows, stretches = [], [[] for _ in range(face_tracks)]
    for window, (t0_s, face_track) in enumerate(
        (t0_s, face_track) for t0_s in (0, 4) for face_track in range(face_tracks)
    ):
        own = replace(clip, t0_s=t0_s, t1_s=t0_s + 4, box=clip.box or FACES[face_track]) if window else clip
        track = rows[face_track].track if t0_s else own.clip_id
        good = decided(**({} if window else first or {}))
        rows.append(
            replace(
                good, clip=own, of_clip=clip.clip_id if window else None, window=window, track=track, lane=face_track
            )
        )
        stretches[face_track].append(
            Stretch(face_track, t0_s, t0_s + 4, "kept", sample=own.clip_id, face=FACES[face_track])
        )
    for face_track in range(face_tracks):
        stretches[face_track].append(Stretch(face_track, 8, 9, "rejected", "blurred", 1, 2, face=FACES[face_track]))
    return [replace(rows[0], stretches=[each for face_track in stretches for each in face_track]), *rows[1:]]


def make(root, *clips, copied=()):
    """One block for each clip. Tracks move unlike all others, but for the rows in ``copied``."""
    record = write_whole_dataset(root, clips)
    write_manifest([rows[0].clip for rows in clips], manifest := root.with_suffix(".parquet"))
    summary = ManifestSummary.of(open_manifest(manifest).sha256, len(clips), 1)
    record.model_copy(update={"manifest": summary}).save(root)
    random = np.random.default_rng(list(root.name.encode()))
    original, same = footage.clip(random), {row.track for row in copied}
    for block, rows in enumerate(clips):
        tracks = dict.fromkeys(row.track for row in rows)
        signed = [
            (track, footage.copy(random, original) if track in same else footage.clip(random)) for track in tracks
        ]
        write_signatures(root, block, signed)
    assert verify(root) == []
    return root


def ids(*rows):
    return {row.clip.clip_id for row in rows}


def samples(root):
    assert verify(root) == []
    return {name.partition(".")[0] for name in members(root)}
