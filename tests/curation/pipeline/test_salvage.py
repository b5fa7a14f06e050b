"""Damaged seconds are a stretch of their own, whether they are found early, late, or in a stored analysis."""

from dataclasses import replace
from itertools import pairwise

import pytest

from faceloom.audit.prediction.block import _reselect_clip
from faceloom.curation.analysis.faceless_spans import FacelessSpanFinder
from faceloom.curation.analysis.segments import split_into_segments
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.analysis.store.tables import SEGMENTS
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.clock import StepClock
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.video import containers
from faceloom.video import probe as video
from faceloom.video.config import VideoConfig
from faceloom.video.errors import SpanError
from faceloom.weights.models import model_path
from tests import videos
from tests.combs import pair_fields, weave
from tests.damage import FRAMES, list_packets, play, write_film
from tests.lean import load_lean

CONFIG = load_lean(None, ["edits.find=true", "occlusion.hands=false"])


@pytest.fixture(scope="module")
def tools():
    return FaceTools.load(model_path("face_landmarker", "census"), CONFIG, None)


def decide_uninspected(clip, tools):
    """The selection and the analysis without a search for damage, as old datasets have them."""
    store = AnalysisStore(clip.clip_id, "bytes")
    (segment,) = split_into_segments(clip, video.probe(clip.path), CONFIG.video)
    store.record_result(SEGMENTS, [segment.sampling.times_s], ("bytes", segment))
    return VideoPipeline(clip, tools, CONFIG, StepClock(), store).select_from_segments([segment]), store.to_tables()


@pytest.fixture(scope="module")
def decide(tools):
    def decide(clip, config=CONFIG, earlier=None):
        pipeline = VideoPipeline(clip, tools, config, StepClock(), AnalysisStore(clip.clip_id, "bytes", earlier))
        selection = pipeline.select_windows(video.probe(clip.path, salvage=True))
        # Faceless spans are sought only while no damage is known, so a second build does not store them.
        return selection, {name: rows for name, rows in pipeline.get_analysis_tables().items() if name != "skipped"}

    return decide


@pytest.fixture(scope="module")
def whole(tmp_path_factory):
    return write_film(tmp_path_factory.mktemp("film") / "whole.mp4", "libx264", options={"movflags": "faststart"})


def save(whole, data):
    whole.with_stem("damaged").write_bytes(data)
    return Clip("set", "damaged", str(whole.with_stem("damaged")))


def list_damaged(stretches):
    assert all(before.t1_s == pytest.approx(after.t0_s) for before, after in pairwise(stretches))
    assert (stretches[0].t0_s, stretches[-1].t1_s) == pytest.approx((0, 4))
    return [(each.t0_s, each.t1_s) for each in stretches if each.rule == "damaged"]


def test_a_whole_file_is_decoded_once_and_judged_as_without_the_search(decide, tools, whole, monkeypatch):
    clip, sizes, decode = Clip("set", "whole", str(whole)), [], containers.ResizeSafeDecoder.__call__
    before, _ = decide_uninspected(clip, tools)
    monkeypatch.setattr(
        containers.ResizeSafeDecoder, "__call__", lambda *given: sizes.append(given[1].size) or decode(*given)
    )
    monkeypatch.delattr("faceloom.video.frame_reader.decode_chosen")
    monkeypatch.setattr(FacelessSpanFinder, "find_spans", lambda _: [])  # It decodes a few frames of its own.
    selection, analysis = decide(clip)
    assert selection.stretches == before.stretches == decide(clip, earlier=analysis)[0].stretches
    assert sum(map(bool, sizes)) == FRAMES


def test_concealed_frames_are_a_stretch_also_with_a_stored_analysis(decide, tools, whole):
    data, (at, size, _) = bytearray(whole.read_bytes()), list_packets(whole)[48]
    data[at + size // 2 : at + size // 2 + 3] = b"\0\0\2"  # ends the slice of the key frame at 1.92 s
    clip = save(whole, data)
    assert play(whole.with_stem("damaged"))[1]
    (fresh, analysis), (_, older) = decide(clip), decide_uninspected(clip, tools)
    ((t0_s, t1_s),) = list_damaged(fresh.stretches)
    assert 1.7 < t0_s <= 1.92 < t1_s == 2.4
    assert {each.rule for each in fresh.stretches} == {"damaged", "shot_too_short"}
    for earlier in (analysis, older):
        again, stored = decide(clip, earlier=earlier)
        assert (again.stretches, stored) == (fresh.stretches, analysis)
    assert _reselect_clip(clip, analysis, CONFIG).stretches == fresh.stretches
    assert _reselect_clip(clip, older, CONFIG) is None


def test_the_pieces_of_a_cut_off_file_account_for_its_missing_tail(decide, whole):
    clip = save(whole, whole.read_bytes()[: list_packets(whole)[40][0]])
    edges_s = [0, 0.03, 1.01, 2.02, 3.03, None]
    segments = [decide(replace(clip, t0_s=t0_s, t1_s=t1_s))[0] for t0_s, t1_s in pairwise(edges_s)]
    assert list_damaged([each for segment in segments for each in segment.stretches])[1:] == [(2.02, 3.03), (3.03, 4)]
    ((t0_s, _),) = list_damaged(decide(clip)[0].stretches)
    alone, _ = decide(
        replace(clip, t0_s=t0_s - 0.04),
        CONFIG.model_copy(update={"window": CONFIG.window.model_copy(update={"min_frames": 5})}),
    )
    assert [each.rule for each in alone.stretches] == ["shot_too_short", "damaged"]
    with pytest.raises(SpanError):
        decide(replace(clip, t0_s=5))


def test_combs_are_found_on_both_sides_of_damage(decide, man, tmp_path):
    whole = videos.write(tmp_path / "whole.mp4", weave(man, pair_fields("telecine", 80)), rate=25, gop=12)
    data, (at, size, _) = bytearray(whole.read_bytes()), list_packets(whole)[48]
    data[at + size // 2 : at + size // 2 + 3] = b"\0\0\2"
    clip, config = save(whole, data), CONFIG.model_copy(update={"video": VideoConfig(decomb=True)})
    fresh, analysis = decide(clip, config)
    assert len(list_damaged(fresh.stretches)) == 1
    segments = AnalysisStore(clip.clip_id, "bytes", analysis).list_earlier_results(SEGMENTS)
    assert [
        segment.statistics["combed_share"] > 0.3 for _, segment in segments if not segment.statistics["damaged"]
    ] == [True] * 2
    assert decide(clip, config, analysis)[1] == analysis
