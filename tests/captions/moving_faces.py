"""Samples whose heads and lips move as a test asks, and a dataset of them."""

import numpy as np
import pytest
from scipy.spatial.transform import Rotation

from faceloom.audit.sql import ask
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip, label_text
from faceloom.curation.rules.outcome import Kept, Rejected
from faceloom.landmarks.record import quantise
from faceloom.shards.schema import FRAMES
from faceloom.shards.video import encode_video
from tests.curation.datasets import blank_sample, write_dataset

CLIPS = [
    Clip("set", "talk.mp4", "talk.mp4"),
    Clip("set", "smile.mp4", "smile.mp4", labels=label_text(caption="Ann\n smiles")),
]
REJECTED = Clip("set", "gone.mp4", "gone.mp4")


def face(*, lips_hz=0.0, turn_deg=(0, 0, 0), blendshapes=(), height=0.4):
    """The fields of a sample whose head turns evenly by yaw, pitch and roll, and whose lips open and close."""
    t = np.arange(FRAMES) / 12
    points = np.full((FRAMES, 478, 3), 0.5, np.float32)
    points[:, 33, 0], points[:, 263, 0] = 0.4, 0.6
    points[:, 152, 1] = 0.05 + 0.48 * height  # the chin
    points[:, 14, 1] += 0.02 * (1 - np.cos(2 * np.pi * lips_hz * t))
    pose = np.tile(np.eye(4, dtype=np.float32), (FRAMES, 1, 1))
    pose[:, :3, :3] = Rotation.from_euler(
        "YXZ", np.linspace(0, 1, FRAMES)[:, None] * turn_deg, degrees=True
    ).as_matrix()
    values = np.zeros((FRAMES, 52), np.float16)
    values[:, list(blendshapes)] = 0.8
    meta = {"source_wh": [1000, 1000], "crop_xywh": [0, 0, 720, 480], "statistics": {"face_height_px": 480 * height}}
    return {
        "landmarks.u16.npy": quantise(points),
        "pose.npy": pose,
        "blendshapes.npy": values,
        "meta.json": meta | {"fps": 12.0, "n_valid": FRAMES, "pose_convention": "as_seen"},
    }


@pytest.fixture(scope="module")
def video():
    return encode_video([np.full((480, 720, 3), 5 * i, np.uint8) for i in range(FRAMES)], 12)


@pytest.fixture
def dataset(tmp_path, video):
    """Two kept clips, of which one has a caption among its labels, and a rejected one."""
    jpeg = b"\xff\xd8\xff"
    samples = {}
    for clip in CLIPS:
        made = face(lips_hz=2.0)
        samples[clip] = blank_sample(clip) | made | {"video.mp4": video, "face.jpg": jpeg, "reference.jpg": jpeg}
        samples[clip]["meta.json"] = blank_sample(clip)["meta.json"] | made["meta.json"]
    write_dataset(
        tmp_path / "dataset",
        [[Decision(CLIPS[0], Kept()), Decision(REJECTED, Rejected("too_short", 1, 2))], [Decision(CLIPS[1], Kept())]],
        samples,
    )
    return tmp_path / "dataset"


def of_ledger(root):
    return ask(root, "SELECT source_key, caption, caption_from FROM ledger ORDER BY part, source_key DESC").rows


FRAMED = {"framed": {"crop_xywh": [0, 0, 320, 320], "size": [624, 624]}}
LONGER = {"longer": {"pts_s": [0.0, 5.1], "crop_xywh": [0, 0, 720, 480], **FRAMED}}
SECONDS = np.arange(FRAMES) / 12


def poses(angles_deg):
    """For yaw, pitch and roll in each frame."""
    pose = np.tile(np.eye(4, dtype=np.float32), (len(angles_deg), 1, 1))
    pose[:, :3, :3] = Rotation.from_euler("YXZ", angles_deg, degrees=True).as_matrix()
    return pose


def moving(*, yaw=(0,), pitch=(0,), roll=(0,), smile=(0,), meta=None, **others):
    """A :func:`face` with these values at equal steps in time."""
    made = face(**others)
    along = [np.interp(SECONDS, np.linspace(0, 4, len(each)), each) for each in (yaw, pitch, roll, smile)]
    made["pose.npy"] = poses(np.stack(along[:3], axis=1))
    made["blendshapes.npy"][:, 44:46] = along[3][:, None]
    made["meta.json"] |= meta or {}
    return made
