"""The patch probe, on footage and graphics that its fit has not seen. The search for overlays is made to miss them."""

from dataclasses import replace
from unittest.mock import Mock

import cv2
import numpy as np
import pytest

from faceloom.audit.prediction.block import _reselect_clip
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.clock import StepClock
from faceloom.curation.config import with_measures
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.overlays import overlay_search
from faceloom.curation.overlays.overlays import ShotOverlays
from faceloom.curation.overlays.patches import PatchProbe
from faceloom.curation.overlays.views import SURE_PROBABILITY, OverlayDetection
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.curation.reconfiguration import reconfigured
from faceloom.landmarks.landmarker import Box
from faceloom.video.probe import probe
from faceloom.weights.own import WeightsConfig
from tests import fetched, videos
from tests.lean import lean

SETTINGS = {
    "overlays": {"find": True, "probe": True},
    "window": {"min_frames": 12, "frames": 12},
    "character": {"each": True, "min_face_px": 30},
    "crop": {"max_upscale": 3, "min_headroom": 0},
    "export": {"framing": "auto", "sizes": [(320, 192), (192, 320)]},
    "motion": {"min_mouth_aspect_range": 1e-4, "max_roll_deg": 35},
    "occlusion": {"hands": False},
    "measures": {"company": {}},
}


@pytest.fixture(scope="module")
def man():
    fetched.model("dinov2-small")
    return fetched.frames("demo/man.mp4")[:14]


def test_the_surround_of_a_round_inset_is_found_and_a_clean_window_costs_one_look(man):
    def find(frame):
        show = Mock(side_effect=lambda at: [frame] * len(at))
        found = PatchProbe(WeightsConfig()).find(show, np.arange(49.0), (1000, 0, 640, 360), is_edited=False)
        return found, show.call_count

    assert find(man[0]) == (([], []), 1)
    inside = cv2.ellipse(np.zeros_like(man[0]), (320, 180), (200, 160), 0, 0, 360, (1, 1, 1), -1)
    (sure, _), _ = find(np.where(inside, man[0], np.uint8([250, 90, 200])))
    assert [any(each.box.holds((1000 + x, 170)) for each in sure) for x in (40, 310, 600)] == [True, False, True]


def test_a_sure_shape_is_dropped_if_it_is_part_of_the_scene(man):
    picture = cv2.drawMarker(man[0].copy(), (500, 100), (255, 220, 0), cv2.MARKER_STAR, 50, 6)
    star, chest = (
        OverlayDetection(Box(470, 70, 530, 130), 0, 0, SURE_PROBABILITY),
        OverlayDetection(Box(280, 280, 340, 330), 0, 0, SURE_PROBABILITY),
    )
    assert [
        *overlay_search._confirm_graphics(Mock(frames=[picture]), [star, chest], [], PatchProbe(WeightsConfig()))
    ] == [star]


def test_a_tag_moves_the_crop_or_else_rejects_and_the_store_knows_it(man, task_file, tmp_path):
    frames, tag = man.copy(), Box(470, 215, 610, 260)
    for frame in frames:
        frame[tag.y0 : tag.y1, tag.x0 : tag.x1] = (220, 0, 0)
        cv2.putText(frame, "LIVE 24", (tag.x0 + 8, tag.y1 - 12), cv2.FONT_HERSHEY_DUPLEX, 1, (255, 255, 255), 2)
    clip = Clip("set", "a", str(videos.write(tmp_path / "a.mp4", list(frames), rate=12)))
    config = with_measures(lean(SETTINGS))
    tools = replace(FaceTools.load(task_file, config), overlays=Mock(find=lambda *_, **__: ShotOverlays([], [])))
    store = AnalysisStore(clip.clip_id, "source")

    def decide(*changes):
        return VideoPipeline(clip, tools, reconfigured(config, None, changes), StepClock(), store).select_windows(
            probe(clip.path)
        )

    plain = decide("overlays.probe=false").chosen[0].window.crop
    assert plain.part_inside(tag) > 0.5
    moved = decide().chosen[0].window.crop
    assert not moved.part_inside(tag)
    again = _reselect_clip(clip, store.to_tables(), config)
    assert (again.chosen[0].window.crop, again.unmeasured_spans) == (moved, [])
    unprobed = {name: rows for name, rows in store.to_tables().items() if name != "patches"}
    assert "patches" in _reselect_clip(clip, unprobed, config).chosen[0].guessed_measures
    stuck = decide("export.sizes=[[640,384]]", f"crop.max_upscale={2.02 * plain.upscale}")
    assert {each.rule for each in stuck.stretches} == {"upscale"}  # only that limit keeps the tag in the crop
