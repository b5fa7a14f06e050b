"""Export clips with ``--for webdataset``, using made-up landmarks."""

import numpy as np
import pytest

from faceloom.exports.tars import volumes
from faceloom.landmarks.record import LandmarkRecord
from tests.exports import remote_exports
from tests.exports.coded_footage import SQUARE, Sample
from tests.exports.export_updates import speaking


class Follower:
    def __init__(self, take, *_, **__):
        self.frames, self.size = take.frames, take.crop.size

    def add(self, *_):
        pass

    def finish(self):
        arrays = (np.full((self.frames, *shape), 0.5, np.float32) for shape in ((478, 3), (52,), (4, 4)))
        return LandmarkRecord(*arrays, np.arange(self.frames) > 0, *self.size)


@pytest.fixture(autouse=True)
def _small(monkeypatch, task_file):
    monkeypatch.setattr("faceloom.exports.clips.videos.ClipFaceTracker", Follower)
    monkeypatch.setattr(volumes, "MIN_CLIPS_PER_SHAPE", 2)


@pytest.fixture
def made(tmp_path, footage):
    """Anna's two clips are in two blocks, and lend each other their image. Bob's has another shape."""
    samples = Sample("a", 2), Sample("b"), Sample("c", person="bob", size=SQUARE)
    return speaking(tmp_path, footage, samples[:1], samples[1:]), tmp_path / "out", samples


def export(dataset, out, **options):
    return remote_exports.export(dataset, out, "webdataset", **options)
