"""The lost pictures of the rules' cards, in real footage whose tilt and cut are known."""

import base64
from dataclasses import replace
from unittest.mock import patch

import cv2
import numpy as np
import pytest

from faceloom.audit.prediction.report import report_selection
from faceloom.curation import run
from faceloom.curation.execution import workers
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.reconfiguration import reconfigured
from faceloom.landmarks.landmarker import Landmarker
from faceloom.runtime import subprocesses
from faceloom.shards.index import read_layer_file
from tests import videos
from tests.audit.page_data import contents
from tests.curation.datasets import record_of
from tests.curation.pipeline.edited_footage import FPS, settings, talk  # noqa: F401

CONFIG = settings(
    *("window.frames=25", "window.min_frames=25", "flow.model=none", "people.find=false"),
    *("motion.max_roll_deg=12", "motion.max_speed_deg_s=1"),
)


@pytest.fixture(scope="module")
def dataset(talk, task_file, tmp_path_factory):  # noqa: F811
    """The picture tilts by up to 25° at 1.9 s, and is level at 1.3 s. At 2.5 s, it is cut to red stripes."""
    height, width = talk.shape[1:3]
    angles = np.interp(np.arange(int(2.5 * FPS)) / FPS, [1.3, 1.9, 2.5], [0, 25, 10])
    turns = (cv2.getRotationMatrix2D((width / 2, height / 2), angle, 1) for angle in angles)
    frames = [
        cv2.warpAffine(*each, (width, height), borderMode=cv2.BORDER_REPLICATE)
        for each in zip(talk, turns, strict=False)
    ]
    stripes = np.zeros(talk.shape[1:], np.uint8)
    stripes[:, np.arange(width) % 160 < 80, 0] = 220
    folder = tmp_path_factory.mktemp("tilted")
    path, root = videos.write(folder / "a.mp4", [*frames, *[stripes] * FPS], rate=FPS), folder / "dataset"
    work = workers.FaceWork(CONFIG)
    ((decision, _),) = work.decide(Clip("set", "a.mp4", str(path)))
    root.mkdir()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("ray.get", lambda value: value)
        run.write_block.target(str(root), 0, [replace(decision, analysis=work._analysis)], [], "run", CONFIG.storage)
    record_of(1, config=CONFIG.model_dump(mode="json"), shards=(read_layer_file(root, 0),)).save(root)
    return root


def decode(picture):
    return cv2.imdecode(np.frombuffer(base64.b64decode(picture), np.uint8), cv2.IMREAD_COLOR_RGB)


def test_one_process_reads_all_images_of_a_page(dataset, monkeypatch):
    monkeypatch.setattr("faceloom.audit.page.page.cores", lambda: 1)
    with patch.object(subprocesses, "SubprocessWorker", wraps=subprocesses.SubprocessWorker) as start:
        page = contents(dataset, sparing=False)
    (tilted,) = next(card for card in page["by_rule"]["cards"] if card["name"] == "roll")["nearest"][1]
    assert (len(tilted["pictures"]), start.call_count) == (1, 1)


@pytest.mark.parametrize("sparing", [False, True])
def test_a_picture_has_the_angle_of_its_label_and_a_cut_both_sides(dataset, task_file, monkeypatch, sparing):
    monkeypatch.setattr("faceloom.audit.sources._map_in_readers", lambda work, items, *_: map(work, items))
    cards = {card["name"]: card for card in contents(dataset, sparing=sparing)["by_rule"]["cards"]}
    (tilted,), (short,) = (cards[name]["nearest"][1] for name in ("roll", "shot_too_short"))
    (picture,) = map(decode, tilted["pictures"])
    (face,) = Landmarker(task_file).faces(picture, (0, 0, *picture.shape[1::-1]))
    across, down = face.points[263, :2] - face.points[33, :2]  # the outer corners of the eyes
    assert abs(np.degrees(np.arctan2(down, across))) == pytest.approx(tilted["value"], abs=3)
    assert tilted["value"] > 18
    assert face.box.height / len(picture) == pytest.approx(0.6, abs=0.08)
    assert short["own"] == pytest.approx(2.5, abs=0.05)
    assert [decode(each)[..., 1].mean() < 10 for each in short["pictures"]] == [False, True]
    assert (cards["roll"]["analysed"], cards["shot_too_short"]["analysed"]) == (True, False)


@pytest.mark.parametrize(
    ("limit", "why"), [(40, "other reasons: 2.5 s head moves too fast (speed)"), (13, "same filters")]
)
def test_what_if_says_why_no_sample_changes(dataset, limit, why):
    config = reconfigured(CONFIG, None, [f"motion.max_roll_deg={limit}"])
    assert list(report_selection(dataset, config, np.inf, 5).format_lines())[-1].endswith(why)
