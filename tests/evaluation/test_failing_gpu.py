"""A video is not blamed for the GPU that measures it."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from faceloom.errors import UserError
from faceloom.evaluation import runner, video
from faceloom.evaluation.config import EvaluateConfig
from faceloom.evaluation.pairs import Pair


def test_an_error_of_the_gpu_ends_the_evaluation_and_another_fails_the_video(monkeypatch):
    errors = [RuntimeError("bad frame"), RuntimeError("CUDA error: CUBLAS_STATUS_ALLOC_FAILED")]
    monkeypatch.setattr(video, "_measurer", Mock(measure=Mock(side_effect=errors)))
    monkeypatch.setattr(runner, "map_in_subprocesses", lambda work, items, *_: map(work, items))
    asked = [Pair("a", Path("a.mp4"), None, None, None)], [], EvaluateConfig()
    assert runner.evaluate(*asked).reports[0].failure == "RuntimeError: bad frame"
    with pytest.raises(UserError, match=r"the GPU has failed .*ALLOC_FAILED"):
        runner.evaluate(*asked)
