"""A real speech in several shots gets one shift, which the stored analysis alone gives again."""

import numpy as np
import pytest

from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.analysis.store.cache import AnalysisStore, iter_stored_results
from faceloom.curation.analysis.store.tables import SEGMENTS
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.clock import StepClock
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.video.probe import probe
from tests import videos
from tests.e2e.command import SMALL_FACES
from tests.e2e.speaking_man import FPS, speech


def test_a_first_shot_without_evidence_is_shifted_like_the_later_ones(task_file, tmp_path):
    frames, voice = speech(late_s=0.25)
    hiss = np.random.default_rng(0).normal(0, 0.003, voice.shape).astype(np.float32)
    gap, pause = np.zeros_like(frames[:3]), hiss[:, : 3 * videos.SOUND_RATE // FPS]
    sound = np.hstack([hiss, pause, voice, pause, voice])
    path = videos.write(tmp_path / "a.mp4", [*frames, *gap, *frames, *gap, *frames], rate=FPS, sound=sound)
    clip = Clip("set", "a", str(path))
    settings = [*SMALL_FACES, "measures={}", "edits.find=false", "overlays.find=false", "window.most=8"]
    config = BuildRecipe(config="demo", overrides=settings).make_config()
    tools, store = FaceTools.load(task_file, config), AnalysisStore(clip.clip_id, "source")
    pipeline = VideoPipeline(clip, tools, config, StepClock(), store)
    chosen = pipeline.select_windows(probe(clip.path)).chosen

    # The recording's own audio is late by about 30 ms.
    shifts_ms = [sample.window.statistics.get("audio_moved_ms") for sample in chosen]
    assert shifts_ms == [pytest.approx(-280, abs=40)] * 3
    assert {pipeline.extract(sample, StepClock()).meta["audio_moved_ms"] for sample in chosen} == {shifts_ms[0]}

    segments = [segment for _, segment in iter_stored_results(store.to_tables(), SEGMENTS)]
    stored = AnalysisStore(clip.clip_id, "source", store.to_tables(), footage=False)
    again = VideoPipeline(clip, tools.canonical, config, StepClock(), stored).select_from_segments(segments)
    assert [sample.window.statistics["audio_moved_ms"] for sample in again.chosen] == shifts_ms
    assert not any(sample.guessed_measures for sample in again.chosen)
