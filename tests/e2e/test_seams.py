"""A man who leans across an upright behind him."""

import numpy as np
import pytest

from faceloom.audit.explain import explain
from tests import videos
from tests.curation.pipeline.edited_footage import talking
from tests.e2e.command import BARE, SMALL_FACES, faceloom
from tests.e2e.takedown_traces import sets

pytestmark = pytest.mark.e2e

FPS = 12
LINE_X = 150


def draw_leaning_man(man):
    """Paste the man's head on a wall. After 10 s, his face reaches over the line."""
    heads = talking(man, 14)[:, 15:125, 45:130]
    frames = np.empty((len(heads), 200, 400, 3), np.uint8)
    frames[:] = np.linspace(190, 150, 200)[:, None, None]
    frames[:, :, LINE_X - 6 : LINE_X] = 40
    lefts = np.interp(np.arange(len(heads)), [9 * FPS, 10 * FPS], [LINE_X + 20, LINE_X - 30]).astype(int)
    for frame, head, left in zip(frames, heads, lefts, strict=True):
        frame[50:160, left : left + 85] = head
    return frames


@pytest.fixture(scope="module")
def dataset(man, tmp_path_factory):
    folder = tmp_path_factory.mktemp("seams")
    (footage := folder / "footage").mkdir()
    videos.write(footage / "upright.mp4", draw_leaning_man(man), rate=FPS)
    settings = sets(*SMALL_FACES, "run.face.workers=1", "sample_video.preset=ultrafast", "edits.replays=false")
    faceloom(
        "build", footage, "--out", folder / "out", *BARE, *settings, *sets("overlays.find=false", "inset.max_support=1")
    )
    return folder / "out/dataset"


def test_the_time_in_front_of_an_upright_is_kept(dataset):
    stretches = explain(dataset, "upright.mp4").stretches
    assert max(stretch["t1_s"] for stretch in stretches if stretch["outcome"] == "kept") > 12
