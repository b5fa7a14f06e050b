"""A dataset of grey videos of known brightness, and the code of measures for it."""

import hashlib

import numpy as np
import pytest

from faceloom.curation.ledger import Decision, write_fragment
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept
from faceloom.landmarks.record import quantise
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.shards.format.writer import write_layer
from faceloom.shards.schema import FRAMES, encode_field
from faceloom.video.config import SampleVideoConfig
from faceloom.video.sample_video import encode_sample
from tests.curation.datasets import blank_sample, record_of

# Brightness and number of frames. The measure raises on the third sample, and cannot judge the fourth.
SAMPLES = [(30, 49), (120, 25), (200, 13), (90, 7), (60, 49), (20, 49)]
CLIPS = [Clip("set", f"{n}.mp4", f"{n}.mp4") for n in range(len(SAMPLES))]
IDS = [clip.clip_id for clip in CLIPS]
CODE = """
import time
from pathlib import Path
from faceloom import Limit, Measure

class Brightness(Measure):
    min_luma: float | None = 40
    per_s: float = 1
    statistics = {"luma": ("levels", "mean brightness")}
    limits = [Limit("dark", "luma", at_least="min_luma")]

    def __call__(self, window):
        while window.length == 7 and Path(__file__).with_name("hold").exists():
            time.sleep(0.05)
        if window.length == 13:
            raise KeyError("unlucky")
        return {"luma": None if window.length == 7 else window.frames(self.per_s).mean()}
"""


@pytest.fixture(scope="module")
def fields():
    """The encoded fields of each sample. The second has a tone of 440 Hz."""
    made = []
    for clip, (luma, length) in zip(CLIPS, SAMPLES, strict=True):
        tone = 0.5 * np.sin(2 * np.pi * 440 * np.arange(4000 * length, dtype=np.float32) / 48_000)[None]
        frames = [np.full((480, 720, 3), luma, np.uint8)] * FRAMES
        points = np.tile(np.linspace(0.25, 0.73, FRAMES, dtype=np.float32)[:, None, None], (1, 478, 3))
        sample = blank_sample(clip) | dict.fromkeys(("face.jpg", "reference.jpg"), b"\xff\xd8\xff")
        sample["video.mp4"] = encode_sample(
            frames, 12, tone if luma == 120 else None, SampleVideoConfig(preset="ultrafast")
        )
        sample["landmarks.u16.npy"] = quantise(points)
        sample["face_tokens.npy"] = np.full((729, 1152), luma, np.float16)
        crop = {"source_wh": [1000, 1000], "crop_xywh": [100, 200, 360, 240]}
        sample["meta.json"] |= crop | {"n_valid": length, "audio": "kept" if luma == 120 else "none"}
        made.append({name: encode_field(name, value) for name, value in sample.items()})
    return made


def write(root, fields, blocks):
    """A dataset with two samples in each block. If there is one at ``root``, blocks are added to it."""
    before = (DatasetRecord.load(root).checksum,) if root.exists() else ()
    shards = []
    for block in range(blocks):
        own = range(2 * block, 2 * block + 2)
        shards.append(write_layer(root, block, "base", [(IDS[n], fields[n]) for n in own]))
        write_fragment(root, block, [Decision(CLIPS[n], Kept()) for n in own], "run")
    ledger = tuple(hashlib.sha256(ledger_path(root, block).read_bytes()).hexdigest() for block in range(blocks))
    prints = {"face_tokens": "of base"}
    record_of(2 * blocks, blocks, shards=tuple(shards), ledger=ledger, continues=before, fingerprints=prints).save(root)
    return root
