"""Datasets of sources with numbered frames and a click in their audio, and functions that find both again."""

import av
import cv2
import numpy as np
import pytest

from faceloom.curation.accounting.stretches import Stretch
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept, Rejected
from faceloom.exports.record import read_record
from faceloom.review.media.jobs import MediaItem
from faceloom.shards.schema import FRAMES
from faceloom.shards.side_tables.receipts import Receipt, write_receipt
from faceloom.video.config import SampleVideoConfig
from faceloom.video.sample_video import encode_sample
from tests import videos
from tests.curation.datasets import blank_sample, write_dataset
from tests.exports.numbered_footage import CROP, HEIGHT, WIDTH, export, numbered, sampled

TIMES_S = np.arange(125) / 25
START_S, CLICK_S = 0.4, 0.8
"""Of the sample, and of the click in its source."""
FACE = (0.25, 0.25, 0.5, 0.75)
GREEN = (0, 200, 0)
REJECTED = Rejected("yaw", 50.0, 45.0)


def jpeg_of(colour):
    return cv2.imencode(".jpg", np.full((64, 64, 3), colour[::-1], np.uint8))[1].tobytes()


def write_sample(root, source, *, meta=None, heard=True, stretches=None, **clip):
    """A dataset with one sample of ``source``, whose own video clicks at 1 s. Returns its item."""
    clip = Clip("set", "talk", str(source), **clip)
    sound = videos.clicks(FRAMES / 12, [1.0]) if heard else None
    frames = (videos.numbered(min(number, 40)) for number in range(FRAMES))
    video = encode_sample(frames, 12, sound, SampleVideoConfig(preset="ultrafast"))
    sample = blank_sample(clip) | {"video.mp4": video, "face.jpg": jpeg_of(GREEN), "reference.jpg": jpeg_of(GREEN)}
    sample["meta.json"] |= {"source_wh": [WIDTH, HEIGHT], "crop_xywh": list(CROP), "crop_mode": "wide"}
    sample["meta.json"] |= {"audio": "kept", "pts_s": sampled(TIMES_S, START_S)} | (meta or {})
    own = Stretch(0, START_S, 4.4, "kept", sample=clip.clip_id, face=FACE)
    write_dataset(root, [[Decision(clip, Kept(), stretches=[own, *(stretches or ())])]], {clip: sample})
    return MediaItem(0, clip.clip_id)


def write_rejected(root, source, config=None, **clip):
    """A dataset that has rejected ``source``. Returns the id of its row."""
    clip = Clip("set", "talk", str(source), **clip)
    record = write_dataset(root, [[Decision(clip, REJECTED)]], {})
    record.model_copy(update={"config": config or {}}).save(root)
    return clip.clip_id


@pytest.fixture(scope="module")
def talk(tmp_path_factory):
    frames = [numbered(number) for number in range(len(TIMES_S))]
    return videos.write(tmp_path_factory.mktemp("media") / "talk.mp4", frames, sound=videos.clicks(5, [CLICK_S]))


def exported(tmp_path, item, trainer="diffsynth", frames=17):
    (row,), _ = export(tmp_path / "dataset", tmp_path / "export", trainer, frames)
    assert row["outcome"] == "exported", row
    return tmp_path / "export" / read_record(tmp_path / "export").target.file("video", item.clip_id)


def packets(path):
    with av.open(str(path)) as container:
        return [(each.pts * each.time_base, bytes(each)) for each in container.demux(video=0) if each.size]


def click_s(path):
    with av.open(str(path)) as container:
        blocks = list(container.decode(audio=0))
    sound = np.concatenate([block.to_ndarray() for block in blocks], axis=1)
    assert np.abs(sound).max() > 0.2
    return blocks[0].time + videos.first_click_s(sound, blocks[0].sample_rate)


def at(seconds):
    return pytest.approx(seconds, abs=0.004)


def picture(jpeg):
    data = jpeg if isinstance(jpeg, bytes) else jpeg.read_bytes()
    assert data.startswith(b"\xff\xd8\xff")
    return cv2.imdecode(np.frombuffer(data, np.uint8), cv2.IMREAD_COLOR)[..., ::-1].astype(int)


def take_down(dataset, *keys):
    more = {"reason": "", "request": "0" * 8, "clips": 1, "samples": 1, "files": ()}
    write_receipt(dataset, Receipt(when="2026-01-01T00:00:00Z", keys=keys, **more))
