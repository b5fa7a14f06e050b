"""The page of a build decodes few frames, and each picture still shows its stretch."""

import base64
import io
import json

import av
import cv2
import numpy as np
import pytest

from faceloom.audit.page.budget import FrameRequest
from faceloom.audit.page.page import write_page
from faceloom.audit.page.stills import FrameRequestBatch, _read_source_thumbnails
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.curated_source import CuratedSource
from tests import videos
from tests.audit.page.made_up_pages import TOLD, brightness, film, written
from tests.audit.page.page_controls import click, shown_s
from tests.curation.ledgers import write_whole_dataset
from tests.curation.shows import show


@pytest.mark.parametrize("name", ["a.mp4", "a.ts", "a.mkv"])
def test_key_frames_are_taken_but_not_at_the_edge_and_a_dear_stretch_only_if_it_is_important(tmp_path, name):
    source = CuratedSource(film(tmp_path / name))
    wishes = [
        FrameRequest(9, 17),
        FrameRequest(8, 12),
        FrameRequest(17, 20.05),
        FrameRequest(24.1, 28.1, is_important=True),
        FrameRequest(29, 40),
        FrameRequest(50, 60),
    ]
    stills = _read_source_thumbnails((source, FrameRequestBatch(wishes, 10), 60.0))
    assert stills.times_s == pytest.approx([10, 10, None, 25, 30, None])
    for time_s, jpeg in stills.pictures.items():
        assert cv2.imdecode(np.frombuffer(jpeg, np.uint8), 0).mean() == pytest.approx(20 + 5 * time_s, abs=3)
    assert 17.5 < _read_source_thumbnails((source, FrameRequestBatch(wishes, 1000), 60.0)).times_s[2] < 19.5


def test_kept_stretches_show_their_samples_and_the_opening_has_all_its_frames(tmp_path, visit):
    file = written(tmp_path, film(tmp_path / "a.mp4"), TOLD)
    write_page(tmp_path / "set", file, sparing=True)
    visit.open(file)
    found = visit.page.locator
    assert found(".reasons img").count() == 5
    click(visit.page, 8, 0)
    assert brightness(found(".viewer img")) == pytest.approx([150], abs=2)
    assert (found(".viewer .at").inner_text(), found(".viewer .face").count()) == ("sample", 0)
    click(visit.page, 14, 0)
    assert shown_s(visit.page) == pytest.approx(20, abs=0.6)


def test_rejected_clips_beyond_the_budget_show_one_frame(tmp_path, monkeypatch):
    monkeypatch.setattr("faceloom.audit.page.budget._LOOP_S", 25.0)
    path = film(tmp_path / "a.mp4").path
    write_whole_dataset(tmp_path / "set", [show(Clip("set", name, path), (0, 11, 25, "yaw")) for name in "ab"])
    write_page(tmp_path / "set", tmp_path / "audit.html", review=1, sparing=True)
    page = (tmp_path / "audit.html").read_text("utf-8")
    examples = json.JSONDecoder().raw_decode(page, page.index('{"name":'))[0]["examples"]
    for example, length in zip(examples, (1, 18), strict=True):
        with av.open(io.BytesIO(base64.b64decode(example["video"]))) as video:
            frames = videos.to_arrays(video.decode(video=0))
        assert (len(frames), "a single frame" in example["note"]) == (length, length == 1)
        assert frames[0].mean() == pytest.approx(120, abs=4)
