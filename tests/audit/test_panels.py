"""What explain says about footage that its panel has made fail, from a stand-in for the stored analysis."""

from types import SimpleNamespace

import numpy as np
import pytest

from faceloom.audit import panels
from faceloom.curation.accounting.words import describe_stretch_outcome
from faceloom.curation.config import CurationConfig
from faceloom.landmarks.landmarker import Box

CONFIG = CurationConfig()
PANEL = "the person's panel of a split screen, inset or padded video (640×720 px at x=640, y=0)"
VIDEO = {"clip_id": "a"}
INSIDE = Box(900, 200, 1100, 400)


def make_stretch(rule, lane=1):
    where = {"t0_s": 1.0, "t1_s": 3.0, "lane": lane, "face": [0.7, 0.3, 0.9, 0.6]}
    return {"outcome": "rejected", "rule": rule, "value": 2.0, "threshold": 0.5, **where}


def store_right_person(monkeypatch, box):
    """Store the right person of a split screen, in a file whose clock begins at 100 s. The face has ``box`` at 2 s."""
    times_s = 100 + np.arange(10.0)
    cast = SimpleNamespace(times_s=times_s, main=[SimpleNamespace(box=box if at == 102 else INSIDE) for at in times_s])
    face_track = SimpleNamespace(
        number=1,
        panel=(640, 0, 640, 720),
        census=SimpleNamespace(cast=cast, size=(1280, 720)),
        segment=SimpleNamespace(probed=SimpleNamespace(pts_s=times_s)),
        sampling=SimpleNamespace(times_s=times_s),
        end_s=110.0,
    )
    monkeypatch.setattr(panels, "read_record", lambda *_: SimpleNamespace(tables={}))
    monkeypatch.setattr(panels, "read_video_analyses", lambda *_: {"a": {}})
    monkeypatch.setattr(panels, "read_shots", lambda *_, **__: [[face_track]])


@pytest.mark.parametrize(
    ("stretch", "box", "clause"),
    [
        (make_stretch("face_outside"), Box(600, 200, 800, 400), f", because the left border of {PANEL} cuts it off"),
        (make_stretch("face_outside"), Box(1150, 200, 1350, 400), f"; the crop must stay within {PANEL}"),
        (make_stretch("face_outside"), INSIDE, f"; the crop must stay within {PANEL}"),
        (make_stretch("upscale"), Box(600, 200, 800, 400), f"; the crop must stay within {PANEL}"),
        (make_stretch("upscale", lane=0), INSIDE, ""),
        (make_stretch("no_speech"), INSIDE, ""),
    ],
    ids=["over the seam", "over the frame's edge", "inside", "another framing rule", "another person", "another rule"],
)
def test_the_panel_is_named_only_where_it_limits_the_crop(monkeypatch, tmp_path, stretch, box, clause):
    store_right_person(monkeypatch, box)
    (explained,) = panels.add_panels(tmp_path, 0, CONFIG, [stretch], VIDEO)
    assert describe_stretch_outcome(explained, CONFIG) == describe_stretch_outcome(stretch, CONFIG) + clause


def test_without_the_stored_analysis_no_panel_is_named(tmp_path):
    stretches = [make_stretch("face_outside")]
    assert panels.add_panels(tmp_path, 0, CONFIG, stretches, VIDEO) == stretches
