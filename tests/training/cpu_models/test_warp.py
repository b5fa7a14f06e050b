"""The demo's warp model: its lips follow by geometry, it touches nothing else, and it says everywhere what it is."""

import json

import numpy as np
import pytest
import torch

from bench.training.learning.puppets import _draw_puppet, _move_face, write_puppets
from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.app.page import page
from faceloom.animation.app.studio import Studio
from faceloom.animation.checkpoint import find_checkpoint
from faceloom.config import load
from faceloom.errors import UserError
from faceloom.landmarks.drawing import draw_clip
from faceloom.landmarks.geometry import read_geometry
from faceloom.landmarks.topology import INNER_LIP_MIDDLES
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.training.config import TrainConfig
from faceloom.training.cpu_models.preview.lips import trace_lips, warp_lips
from faceloom.training.cpu_models.preview.views import VIEW_SIZE, draw_face_view, find_drawn_face
from faceloom.training.estimates.plan import plan
from faceloom.training.job import Job
from faceloom.training.networks.model import build_model
from faceloom.training.trainer import train
from tests.training.cpu_models.mouth_motion import FACE, follow, load_export

WARP = "model.scratch.warp=true"
SHORT = [WARP, "stages.joint.steps=80", "stages.joint.warmup_steps=5", "metrics.tensorboard=false"]


@pytest.fixture(scope="module")
def puppets(tmp_path_factory, task_file):
    return write_puppets(tmp_path_factory.mktemp("puppets") / "seen", range(2))


@pytest.fixture(scope="module")
def points_px(task_file):
    """A puppet that is not in the training data."""
    return _move_face(read_geometry(task_file).vertices, 1000, 2.0)[:24, :, :2]


@pytest.fixture(scope="module")
def frames(points_px):
    colours = np.array([[150, 105, 85], [30, 25, 20], [200, 210, 220]])
    return np.stack([_draw_puppet(points, *colours) for points in points_px])


@pytest.fixture(scope="module")
def faces(points_px):
    return [find_drawn_face(drawing) for drawing in draw_clip(points_px, HEIGHT, WIDTH)]


@pytest.fixture(scope="module")
def warp_run(puppets, tmp_path_factory):
    out = tmp_path_factory.mktemp("warp") / "run"
    assert train(Job(load(TrainConfig, "preview", SHORT), [puppets], out, None))
    return out


@pytest.fixture(scope="module")
def pipeline(warp_run):
    return load_export(warp_run)


@pytest.fixture
def model(warp_run, pipeline):
    return warp_run.parent / "model"


def draw_views(faces):
    return torch.from_numpy(np.array([draw_face_view(face) for face in faces]))[None]


def test_the_traced_gap_is_that_of_the_landmarks(points_px, faces):
    upper, lower = INNER_LIP_MIDDLES
    gaps = np.linalg.norm(points_px[:, upper] - points_px[:, lower], axis=1) / [abs(face.scale) for face in faces]
    assert np.ptp(gaps) > 2
    assert np.abs(trace_lips(draw_views(faces)).gap[0, :, 8].numpy() - gaps).mean() < 0.5


def test_nothing_moves_before_training_and_only_the_lower_face_moves_after_it(faces):
    portrait = torch.zeros(1, 3, *VIEW_SIZE)
    assert warp_lips(draw_views(faces), portrait, torch.zeros(4)).abs().max() < 1e-4
    changes = warp_lips(draw_views(faces), portrait, torch.ones(4))[0]
    assert changes[:, 1].abs().max() > 2
    assert not changes[:, :, :24].any()


def test_the_lips_of_an_unseen_puppet_follow(pipeline, frames, points_px):
    correlation, amplitude = follow(pipeline, frames, points_px)
    assert correlation > 0.8
    assert amplitude > 0.5


def test_paint_appears_only_between_the_lips(pipeline, points_px):
    upper, lower = INNER_LIP_MIDDLES
    order = np.argsort(np.linalg.norm(points_px[:, upper] - points_px[:, lower], axis=1))
    closed, opened = points_px[order[[0, -1]]]
    portrait = np.full((HEIGHT, WIDTH, 3), 120, np.uint8)
    still, moved = pipeline(portrait, FACE, draw_clip(np.stack([closed, opened]), HEIGHT, WIDTH))
    assert np.array_equal(still, portrait)
    painted = np.argwhere((np.abs(moved.astype(int) - 120) > 8).any(axis=2))[:, ::-1]
    outer_lips = opened[[61, 291, 0, 17]]
    assert len(painted) > 100
    assert (painted >= outer_lips.min(axis=0) - 3).all()
    assert (painted <= outer_lips.max(axis=0) + 3).all()


def test_the_export_and_the_app_say_what_the_model_is(model, tmp_path):
    blocks = page(Studio(str(model), AnimateConfig(), tmp_path), AnimateConfig()).blocks.values()
    page_text = " ".join(str(getattr(block, "value", "")) for block in blocks)
    for text in (
        json.loads((model / "faceloom.json").read_text())["note"],
        find_checkpoint(model).toy_warning,
        page_text,
    ):
        assert all(words in text for words in ("geometric warp", "strength", "delayed", "not evidence of learning"))
    hidden = {block.label for block in blocks if hasattr(block, "label") and not block.visible}
    assert hidden == {"Steps", "Guidance", "Seed"}


def test_the_preview_does_not_start_from_the_warp_model(model):
    config = load(TrainConfig, "preview", [f"model.init={model}"])
    with pytest.raises(UserError, match=r"--set model\.scratch\.warp=true"):
        build_model(config.model, config.codec, config.data.grid, guider=True)


def test_the_warp_needs_the_preview_and_can_be_planned():
    with pytest.raises(UserError, match=r"model\.scratch\.preview=true"):
        load(TrainConfig, "demo", [WARP])
    assert len(plan(load(TrainConfig, "preview", [WARP]), 1, "A800").stages) == 1
