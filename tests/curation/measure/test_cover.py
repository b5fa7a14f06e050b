"""What hides mouth or eyes is found, and clips end before it and begin after it."""

from types import SimpleNamespace

import cv2
import numpy as np
import pytest
import torch
from safetensors.torch import load_file

from bench.fitting.covers import fit
from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.execution.workers import FaceWork
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure.cover import Cover
from faceloom.curation.measure.view import Shot, SourceWindow, Window
from faceloom.curation.networks.dino import Dino
from faceloom.curation.quality.config import DINO_FILE
from faceloom.curation.quality.covers import CoverFinder
from faceloom.landmarks.landmarker import Landmarker
from faceloom.weights.own import locate_weights
from tests import fetched, videos


@pytest.fixture(scope="module")
def finder():
    return CoverFinder(fetched.model(DINO_FILE), locate_weights("covers", 2))


@pytest.fixture(scope="module")
def woman():
    """At 12 fps. Her hand is at her mouth from frame 29 to 113. The fit has not seen her."""
    return fetched.frames("demo/woman.mp4")[::2, :, 160:].copy()


@pytest.fixture(scope="module")
def points_of(task_file):
    landmarker = Landmarker(task_file)
    return lambda frame: landmarker.faces(frame, (0, 0, 480, 360))[0].points[:, :2] * [480, 360]


def test_the_network_agrees_with_transformers(woman):
    from transformers import Dinov2Config, Dinov2Model

    file, picture = fetched.model(DINO_FILE), cv2.resize(woman[0], (98, 70))
    config = Dinov2Config(hidden_size=384, num_attention_heads=6, num_hidden_layers=2, image_size=518)
    theirs = Dinov2Model.from_pretrained(None, config=config, state_dict=load_file(file))
    theirs.layernorm = torch.nn.LayerNorm(384)
    pixels = torch.tensor((picture / 255 - [0.485, 0.456, 0.406]) / [0.229, 0.224, 0.225]).float()
    expected = theirs(pixels.permute(2, 0, 1)[None]).last_hidden_state[0, 1:].detach().reshape(5, 7, 384)
    np.testing.assert_allclose(Dino(file, (98, 70), 2).extract_patch_features(picture), expected, atol=1e-3)


@pytest.mark.parametrize("light", [1, 0.4])
@pytest.mark.parametrize(
    ("landmarks", "below_px", "radius_px", "line", "covered"),
    [([14], 8, 28, -1, True), ([152], 22, 28, -1, False), ([468, 473], 0, 26, -1, True), ([468, 473], 0, 26, 2, False)],
    ids=["microphone", "below the chin", "sunglasses", "clear glasses"],
)
def test_only_what_hides_mouth_or_eyes_counts(
    finder, woman, points_of, light, landmarks, below_px, radius_px, line, covered
):
    frame = woman[130].copy()
    for x, y in points_of(frame)[landmarks].astype(int).tolist():
        cv2.circle(frame, (x, y + below_px), radius_px, (30, 30, 35), line)
    frame = (frame * light).astype(np.uint8)
    assert Cover().is_covered(finder.estimate(frame, points_of(frame))) == covered


def test_the_second_version_finds_smaller_things_at_the_lips_and_on_one_eye(finder, woman, points_of):
    finders = CoverFinder(fetched.model(DINO_FILE), locate_weights("covers", 1)), finder
    (x, y), eye = points_of(woman[0])[[14, 468]].astype(int).tolist()
    fingers = np.roll(woman[54], (eye - points_of(woman[54])[14].astype(int))[::-1], axis=(0, 1))
    playing = [cv2.line(woman[0].copy(), (x, y + 4), (x, y + 150), (30, 30, 35), 14)]
    masks = (cv2.circle(np.zeros_like(fingers), eye, px, (1, 1, 1), -1) for px in range(14, 35, 4))
    for frames in (playing, [np.where(mask, fingers, woman[0]) for mask in masks]):
        seen = [(frame, points_of(frame)) for frame in frames]
        first, second = (sum(Cover().is_covered(each.estimate(*face)) for face in seen) for each in finders)
        assert first < second


def test_a_build_leaves_out_a_real_hand_that_stays_for_half_a_second(woman, tmp_path):
    frames = [*woman[150:110:-1], *woman[111:162]]  # covered from 37 to 42
    path = videos.write(tmp_path / "hand.mp4", frames, rate=12)
    cheap = "edits.find=false", "overlays.find=false", "people.find=false", "sample_video.preset=ultrafast"
    config = BuildRecipe(
        "musubi", {"frames": "auto"}, overrides=[*cheap, "crop.max_upscale=2", "edits.replays=false"]
    ).make_config()
    decided = FaceWork(config).decide(Clip("set", "hand", str(path)))
    stretches = [each for decision, _ in decided for each in decision.stretches or ()]
    before, after = (each for each in stretches if each.outcome == "kept")
    assert round(before.t1_s * 12) <= 38
    assert round(after.t0_s * 12) >= 42
    assert "cover_on_face" in {each.rule for each in stretches}


def test_a_fit_on_drawings_tells_a_real_hand_from_a_smile(finder, woman, points_of):
    smile, other, hand = ((frame, points_of(frame)) for frame in woman[[130, 160, 56]])
    weights = fit([[smile]], finder, drawings=24)["mouth"]
    assert (finder.extract_landmark_features(*hand)["mouth"] @ weights).mean() > (
        finder.extract_landmark_features(*other)["mouth"] @ weights
    ).mean() + 1


class Take:
    """A shot whose frames are their own numbers. The ``covered`` ones have this ``colour`` of the skin, and the others 0."""

    def __init__(self, covered, colour=0):
        self.covered, self.seen, skin = covered, [], np.zeros((120, 1, 3), np.float16)
        skin[covered] = colour
        self.shot = Shot(None, np.arange(120) / 12, 12, None, None, skin=skin)

    def estimate(self, frame, _points):
        self.seen.append(frame)
        return {"mouth": float(frame in self.covered), "eyes": 0.0}

    def count(self, start, stop):
        record = SimpleNamespace(points=np.zeros((stop - start, 478, 3)), width=1, height=1)
        reader = SimpleNamespace(frames=lambda indices, **_: indices)
        window = SourceWindow(self.shot, start, reader, np.arange(start, stop), record, None)
        return round(Cover().using(self)(window)["time_s"] * 12)


@pytest.mark.parametrize(("length", "colour"), [(3, 50), (3, np.nan), (10, 0), (50, 50)])
def test_a_cover_is_timed_to_the_frame_wherever_it_lies(length, colour):
    for first in range(70):
        covered = range(first, first + length)
        assert Take(covered, colour).count(5, 65) == len({*covered} & {*range(5, 65)})


def test_overlapping_windows_share_their_looks():
    take = Take([])
    assert take.count(0, 60) == take.count(12, 60) == 0
    assert len(take.seen) == len({*take.seen}) <= 10


def test_a_stored_sample_is_measured_too():
    class Sample(Window):
        fps, length, audio = 12, 48, None
        frames_at = landmarks_at = list

    assert Cover().using(Take(range(7, 31)))(Sample()) == {"time_s": 2}


def test_a_build_searches_for_hands_only_if_they_have_a_limit():
    assert not BuildRecipe().make_config().occlusion.hands
    assert BuildRecipe(overrides=["occlusion.max_hand_share=0"]).make_config().occlusion.hands
