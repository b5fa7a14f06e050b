from unittest.mock import patch

import numpy as np
import pytest

from faceloom.landmarks.geometry import read_geometry
from faceloom.landmarks.landmarker import landmarker_file
from faceloom.video.mp4 import Mp4Writer


@pytest.fixture(scope="module", autouse=True)
def _quick_compression():
    """These tests ask which frames a clip shows, not how small it is. Those of ``tests/e2e`` compress as users do."""

    def writer(*given, **named):
        return Mp4Writer(*given, **named | {"preset": "ultrafast", "quick": True})

    with patch("faceloom.exports.clips.videos.Mp4Writer", writer):
        yield


@pytest.fixture
def _imagined_face(monkeypatch):
    """Lets the targets that follow a face export footage without one, as if it stood in the middle of the crop."""

    def track_face(spec, *_, **__):
        crop = spec.crop
        points = read_geometry(landmarker_file("a test")).vertices[:, :2] * (1, -1) * crop.h / 40
        points = np.tile(points + np.array([crop.x + crop.w / 2, crop.y + crop.h / 2]), (spec.frames, 1, 1))
        return points, points

    monkeypatch.setattr("faceloom.exports.clips.videos.track_face", track_face)
