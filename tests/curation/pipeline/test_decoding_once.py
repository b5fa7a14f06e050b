"""How many frames are decoded for a clip's analysis, measures, samples and export; and that no result depends on it."""

from dataclasses import replace

import numpy as np
import pytest

from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.analysis import interlacing
from faceloom.curation.analysis.faceless_spans import FacelessSpanFinder
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.clock import StepClock
from faceloom.curation.config import with_measures
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.video import containers
from faceloom.video.damage.decoding import DamageInspection
from faceloom.video.frame_reader import FrameReader
from faceloom.video.frame_times import sample_indices
from faceloom.video.probe import probe
from tests import videos
from tests.combs import find_segments, pair_fields, weave
from tests.e2e.command import SMALL_FACES
from tests.e2e.speaking_man import FPS, speech
from tests.lean import load_lean

SETTINGS = [
    *("character.each=true", "window.most=16", "edits.find=true", "video.decomb=true"),
    *("occlusion.hands=false", "measures.picture={}", "sample_video.preset=ultrafast"),
]


@pytest.fixture
def decoded(monkeypatch):
    """Gets an item for each packet that is decoded, except in H.264, and except the few of the first look for faces."""
    packets, decode = [], containers.ResizeSafeDecoder.__call__

    def count(self, packet):
        packets.extend([packet.pts] * bool(packet.size))
        return decode(self, packet)

    monkeypatch.setattr(containers.ResizeSafeDecoder, "__call__", count)
    monkeypatch.setattr(FacelessSpanFinder, "find_spans", lambda _: [])
    return packets


def configure(mib):
    return with_measures(load_lean("demo", [*SETTINGS, f"run.face.kept_mib={mib}"]))


def write(folder, frames):
    """With one key frame, so that beginning again is costly."""
    path = videos.write(folder / "x.mp4", frames, rate=30, codec="mpeg4", gop=600, options={"qmax": "2"})
    return Clip("set", "talk", str(path))


def export(draft, probed, reader, _clock):
    first, last = np.searchsorted(probed.pts_s, np.array(draft.meta["pts_s"])[[0, -1]] - 1e-4)
    shown = first + sample_indices(probed.pts_s[first : last + 1], 16)
    return replace(draft, early_clip=np.stack([*reader.frames(shown)]).tobytes())


def test_less_memory_costs_few_passes_and_changes_nothing(man, task_file, tmp_path, decoded):
    clip, results = write(tmp_path, man[np.abs((np.arange(375) + 119) % 238 - 119)]), []
    probed, tools = (
        probe(clip.path, salvage=True),
        FaceTools.load(task_file, configure(0)),
    )
    for mib, passes in (16, 1), (7, 2), (5, 3):  # for all frames, the analysed ones, and those of a window
        config = configure(mib)
        pipeline = VideoPipeline(clip, tools, config, StepClock(), AnalysisStore(clip.clip_id, "bytes"), export=export)
        decoded.clear()
        drafts = [pipeline.extract(chosen, StepClock()) for chosen in pipeline.select_windows(probed).chosen]
        assert 375 * (passes - 1) < len(decoded) <= 375 * passes
        results.append((drafts, pipeline.get_analysis_tables()["videos"]))
    assert len(drafts) == 3
    assert results[0] == results[1] == results[2]
    assert drafts[2] == export(drafts[2], probed, FrameReader(probed), None)


def test_the_lip_sync_costs_no_further_pass_and_the_cache_changes_no_result(task_file, tmp_path, decoded):
    frames, voice = speech(late_s=0.25)
    hiss = np.random.default_rng(0).normal(0, 0.003, voice.shape).astype(np.float32)
    gap, pause = np.zeros_like(frames[:3]), hiss[:, : 3 * videos.SOUND_RATE // FPS]
    frames, sound = [*frames, *gap, *frames, *gap, *frames], np.hstack([hiss, pause, voice, pause, voice])
    path = videos.write(tmp_path / "a.mp4", frames, rate=FPS, codec="mpeg4", options={"qmax": "2"}, sound=sound)
    clip, results = Clip("set", "a", str(path)), []
    settings = [*SMALL_FACES, "measures={}", "measures.picture={}", "overlays.find=false", "window.most=8"]
    for mib in 64, 4:  # for all frames, and for one shot
        config = BuildRecipe(config="demo", overrides=[*settings, f"run.face.kept_mib={mib}"]).make_config()
        tools, probed = FaceTools.load(task_file, config), probe(clip.path, salvage=True)
        pipeline = VideoPipeline(clip, tools, config, StepClock(), AnalysisStore(clip.clip_id, "bytes"))
        decoded.clear()
        drafts = [pipeline.extract(chosen, StepClock()) for chosen in pipeline.select_windows(probed).chosen]
        results.append((drafts, {name: str(rows.to_pylist()) for name, rows in pipeline.get_analysis_tables().items()}))
    assert len(frames) < len(decoded) <= 2 * len(frames)
    assert [draft.meta["audio_moved_ms"] < -200 for draft in drafts] == [True] * 3
    assert results[0] == results[1]


def test_frames_are_decoded_once_even_if_no_filter_needs_them_all(man, task_file, tmp_path, decoded, monkeypatch):
    config = with_measures(load_lean("demo", ["occlusion.hands=false", "sample_video.preset=ultrafast"]))
    clip = write(tmp_path, man)
    probed = probe(clip.path, salvage=True)
    tools = FaceTools.load(task_file, config)

    def cut_drafts():
        decoded.clear()
        pipeline = VideoPipeline(clip, tools, config, StepClock(), AnalysisStore(clip.clip_id, "bytes"))
        drafts = [pipeline.extract(chosen, StepClock()) for chosen in pipeline.select_windows(probed).chosen]
        assert "changes" not in pipeline.get_analysis_tables()
        return drafts

    (draft,) = cut_drafts()
    assert len(decoded) == len(man)
    monkeypatch.setattr(DamageInspection, "lend_frames", lambda _: None)
    assert cut_drafts() == [draft]
    assert len(decoded) > len(man)


def test_a_worker_with_spare_memory_decodes_nothing_again_for_a_late_suspicion_of_combs(
    man, task_file, tmp_path, decoded, monkeypatch
):
    monkeypatch.setattr(interlacing, "_RECENT_BYTES", 1)
    monkeypatch.setattr(interlacing._InterlacingWatcher, "_suspects", lambda _self, index, _columns: index == 90)
    clip, counts = write(tmp_path, man[:100]), []
    probed, tools = probe(clip.path, salvage=True), FaceTools.load(task_file, configure(0))
    for mib in 8, 64:  # both hold all frames
        decoded.clear()
        VideoPipeline(clip, tools, configure(mib), StepClock(), AnalysisStore(clip.clip_id, "bytes")).select_windows(
            probed
        )
        counts.append(len(decoded))
    assert counts[0] > counts[1] == 100


class Watching(VideoPipeline):
    """Only reads the frames of a segment that is watched for interlacing, and returns the segment in place of a selection."""

    def select_from_segments(self, parts):
        if parts[0].probed.on_watched_frame:
            list(FrameReader(parts[0].probed).iter_watched_frames(parts[0].sampling.indices, (8, 8), lambda *_: None))
        return parts[0]


def watch(clip):
    """The segment of ``clip``, after an analysis that only watches it."""
    pipeline = Watching(clip, None, configure(0), StepClock(), AnalysisStore("talk"))
    return pipeline.select_windows(probe(clip.path, salvage=True))


@pytest.mark.parametrize("frames", [98, 100])
def test_combs_are_examined_in_the_first_pass_as_in_a_pass_of_their_own(man, tmp_path, decoded, monkeypatch, frames):
    clip = write(tmp_path, [*man[:40], *weave(man[40:], pair_fields("telecine", 60))][:frames])
    letters = find_segments(clip.path)[0].probed.combing.letters
    decoded.clear()
    assert watch(clip).probed.combing.letters == letters
    assert len(decoded) == frames
    monkeypatch.setattr(interlacing, "_RECENT_BYTES", 1)
    assert watch(clip).probed.combing.letters == letters
