"""Frames of real people, and curated datasets of them."""

from itertools import islice

import av
import numpy as np

from faceloom.curation.execution.workers import FaceWork, FlowWork
from faceloom.curation.manifest.clips import Clip
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.schema import decode_field
from tests import fetched, videos
from tests.curation.datasets import write_dataset

CHEAP = [
    "flow.model=none",
    "face.encoder=none",
    "sample_video.preset=ultrafast",
    "window.most=1",
    "occlusion.hands=false",
    "edits.replays=false",  # the footage runs forth and back
]
WOMAN = (336, 115, 540, 351)  # in frames 95 to 103


def curated(folder, frames, config, **more):
    """A dataset of one source, and the ``meta.json`` of its sample, which also gets ``more``."""
    clip = Clip("set", "talk", str(videos.write(folder / "source.mp4", frames, rate=30)))
    ((decision, draft),) = FaceWork(config).decide(clip)
    assert draft is not None, decision.outcome
    decision, fields = FlowWork(config).finish(decision, draft)
    sample = {name: decode_field(name, data) for name, data in fields.items()}
    sample["meta.json"] |= more
    write_dataset(folder / "dataset", [[decision]], {clip: sample})
    DatasetRecord.load(folder / "dataset").model_copy(update={"config": config.model_dump(mode="json")}).save(
        folder / "dataset"
    )
    return folder / "dataset", sample["meta.json"]


def first_frame(path):
    with av.open(str(path)) as container:
        return container.streams.video[0].frames, next(container.decode(video=0)).to_ndarray(format="rgb24")


def some_frames(name, first, end):
    with av.open(str(fetched.model(name))) as container:
        return np.stack([frame.to_ndarray(format="rgb24") for frame in islice(container.decode(video=0), first, end)])
