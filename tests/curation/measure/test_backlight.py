"""A face in the dark is rejected, although the window beside it is bright."""

import numpy as np
import pytest

from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.execution.workers import FaceWork
from faceloom.curation.manifest.clips import Clip
from tests import videos
from tests.e2e.command import SMALL_FACES


@pytest.mark.parametrize(("gain", "rule"), [(0.33, "backlight_dark"), (0.6, None)])
def test_only_the_light_inside_the_face_counts(man, tmp_path, gain, rule):
    frames = np.uint8(man[:72] * np.interp(np.arange(176), [125, 140], [gain, 1])[:, None])
    others = "measures.company=false", "measures.cover=false", "overlays.find=false", "quality.min_sharpness=0"
    config = BuildRecipe(overrides=[*SMALL_FACES, *others]).make_config()
    ((decision, _),) = FaceWork(config).decide(Clip("set", "a", str(videos.write(tmp_path / "a.mp4", frames, rate=24))))
    assert decision.statistics["picture_light"] > 200
    assert getattr(decision.outcome, "rule", None) == rule
