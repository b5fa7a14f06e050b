"""A man before a striped wall, as a begun build and a new one crop him."""

import numpy as np

from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.clock import StepClock
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.clip import ClipPipeline
from faceloom.video.probe import probe
from tests import videos
from tests.curation.pipeline.test_edited_footage import FPS, settings


def test_a_new_build_does_not_inherit_the_panel_or_the_overlays_of_a_begun_one(man, task_file, tmp_path):
    frames = np.empty((45, 240, 480, 3), np.uint8)
    frames[:] = np.linspace(190, 150, 240)[:, None, None]
    frames[:, :, np.arange(480) % 30 < 3] = 70
    frames[:, 96:, 150:324] = man[:45, :, :174]
    clip = Clip("set", "a", str(videos.write(tmp_path / "a.mp4", list(frames), rate=FPS)))
    small_face = "character.min_face_px=40", "crop.max_upscale=5", "inset.max_support=1"
    tools = FaceTools.load(task_file, settings(*small_face))

    def analyse(*overrides, earlier=None):
        store = AnalysisStore(clip.clip_id, "source", earlier)
        ClipPipeline(clip, tools, settings(*small_face, *overrides), StepClock(), store).select_windows(
            probe(clip.path)
        )
        return store.to_tables()

    former = analyse("history.fixes=1")
    new = analyse(earlier=former)
    assert former["panels"]["panel"].to_pylist()[0][2] < 240
    assert new["panels"]["panel"].to_pylist() == [[0, 0, 480, 240]]
    kept = {name for name in former if former[name]["key"].to_pylist() == new[name]["key"].to_pylist()}
    assert {"shots", "census", "changes", "emblems"} <= kept
    assert not {"panels", "overlays"} & kept
