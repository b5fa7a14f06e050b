"""A disk fault while videos are measured is never reported as their failure."""

import errno
from pathlib import Path
from unittest.mock import Mock

import pytest

from faceloom.evaluation import video
from faceloom.evaluation.pairing import worker

FAULT = OSError(errno.EMFILE, "Too many open files")


def test_evaluate_stops(monkeypatch):
    monkeypatch.setattr(video, "_measurer", Mock(measure=Mock(side_effect=FAULT)))
    with pytest.raises(OSError, match="Too many open files"):
        video.measure(Mock())


def test_pairs_stops(monkeypatch):
    monkeypatch.setattr(worker, "_load_view", Mock(side_effect=FAULT))
    with pytest.raises(OSError, match="Too many open files"):
        worker.measure((Path(__file__), Path(__file__)), 1.0)
