"""A man before a striped wall."""

import numpy as np

from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.clock import StepClock
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.video.probe import probe
from tests import videos
from tests.curation.pipeline.edited_footage import FPS, settings


def test_the_stripes_are_no_seams(man, task_file, tmp_path):
    frames = np.empty((45, 240, 480, 3), np.uint8)
    frames[:] = np.linspace(190, 150, 240)[:, None, None]
    frames[:, :, np.arange(480) % 30 < 3] = 70
    frames[:, 96:, 150:324] = man[:45, :, :174]
    clip = Clip("set", "a", str(videos.write(tmp_path / "a.mp4", list(frames), rate=FPS)))
    small_face = "character.min_face_px=40", "crop.max_upscale=5", "inset.max_support=1"
    tools = FaceTools.load(task_file, settings(*small_face))

    store = AnalysisStore(clip.clip_id, "source")
    VideoPipeline(clip, tools, settings(*small_face), StepClock(), store).select_windows(probe(clip.path))
    assert store.to_tables()["panels"]["panel"].to_pylist() == [[0, 0, 480, 240]]
