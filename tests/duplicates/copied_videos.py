"""Made-up videos that share footage, and datasets of them after the search for copies."""

import hashlib
from dataclasses import replace
from itertools import pairwise

import numpy as np

from faceloom.curation.accounting.stretches import Stretch
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept
from faceloom.duplicates.best_copies import choose_best_copies
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
from faceloom.shards.side_tables.signatures import read_signatures_by_track, write_signatures
from faceloom.shards.side_tables.worse_copies import COPIES_NAME, read_copies, select_worse_copies
from faceloom.training.batches.dataset_reader import open_datasets
from faceloom.training.config import DataConfig
from tests.curation import ledgers
from tests.shards.footage import clip, copy

TALK = clip(np.random.default_rng(0), 40)
FACE = (0.2, 0.2, 0.6, 0.7)


def video(name, shows=(0, 12), windows=(0.5,), *, of=TALK, px=300, fps=30, rejected=(), at_s=0, licence="CC0", clear=0):
    """Rows and signature of a clip that ``shows`` these seconds of ``of``, from ``at_s`` in its file on.

    ``windows`` of 5 s begin at these seconds of ``of``. So do the gaps that are ``rejected``.
    """
    shift = at_s - shows[0]
    whole = Clip("set", name, f"/{name}", at_s, at_s + shows[1] - shows[0], licence=licence)
    clips = [whole, *(replace(whole, t0_s=start + shift, t1_s=start + shift + 5) for start in windows[1:])]
    edges = sorted({*shows, *windows, *(start + 5 for start in windows)})
    stretches = []
    for start, stop in pairwise(edges):
        sample = clips[windows.index(start)].clip_id if start in windows else None
        fate = ("kept", None) if sample else ("rejected", "yaw") if start in rejected else ("unused", "leftover")
        stretches.append(Stretch(0, start + shift, stop + shift, *fate, sample=sample, face=FACE))
    statistics = {"face_height_px": px, "source_fps": fps, "sharpness": 200} | (
        {"picture_clear_px": clear} if clear else {}
    )
    rows = [Decision(each, Kept(), statistics, track=whole.clip_id, lane=0) for each in clips]
    further = [replace(row, of_clip=whole.clip_id, window=number) for number, row in enumerate(rows[1:], 1)]
    noise = np.random.default_rng(hashlib.sha256(name.encode()).digest()[0])
    return [replace(rows[0], stretches=stretches), *further], copy(noise, of, *shows)


def built(root, *videos, keep="best", replays=True):
    """A dataset with a block for each video, after the search. If there is one already, it has grown."""
    continues = (DatasetRecord.load(root).checksum,) if (root / RECORD_NAME).exists() else ()
    record = ledgers.write_whole_dataset(root, [rows for rows, _ in videos])
    manifest = record.manifest.of(record.manifest.sha256, 0, 1, (1,) * len(videos))
    config = record.config | {"copies": {"keep": keep}, "edits": {"replays": replays}}
    record.model_copy(update={"config": config, "continues": continues, "manifest": manifest}).save(root)
    for block, (rows, signature) in enumerate(videos):
        write_signatures(root, block, [(rows[0].clip.clip_id, signature)])
    choose_best_copies(root, "build")
    return root


def worse(root):
    return sorted(
        (row["source_key"], row["better_source"]) for row in select_worse_copies(read_copies(root)).to_pylist()
    )


def ids(*videos):
    return [row.clip.clip_id for rows, _ in videos for row in rows]


def trained_on(root):
    (dataset,) = open_datasets([root], ["meta.json"], DataConfig())
    assert dataset.excluded_count == 0
    return [dataset[number]["meta.json"]["clip_id"] for number in range(len(dataset))]


CAMERA, PROXY = video("camera.mp4", licence="NC"), video("a_proxy.mp4", px=180)
OTHER = video("other.mp4", (20, 32), (21,))


def tell_apart(root):
    """Give each track of a real build a signature of its own, so that one actor can play all parts."""
    for block in range(len(DatasetRecord.load(root).ledger)):
        tracks = read_signatures_by_track(root, block)
        write_signatures(root, block, [(track, clip(np.random.default_rng(list(track.encode())))) for track in tracks])
    (root / COPIES_NAME).unlink()
    choose_best_copies(root, "build")
