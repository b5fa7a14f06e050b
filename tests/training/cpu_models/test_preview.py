"""The preview: its views lie on the face, nothing but training moves the lips, and the rest of a portrait stays as it is."""

import json

import cv2
import numpy as np
import pytest
import torch
from scipy.ndimage import gaussian_filter
from scipy.spatial.transform import Rotation

from bench.training.learning.puppets import _draw_puppet, _move_face, write_puppets
from faceloom.config import load
from faceloom.errors import UserError
from faceloom.landmarks.drawing import draw, draw_clip
from faceloom.landmarks.geometry import read_geometry
from faceloom.landmarks.topology import EYES
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.training.batches import views as _views
from faceloom.training.batches.datasets import TrainingData
from faceloom.training.batches.prepared import Recipe
from faceloom.training.config import RenderConfig, TrainConfig
from faceloom.training.cpu_models.preview import samples
from faceloom.training.cpu_models.preview.head_motion import move_portrait
from faceloom.training.cpu_models.preview.model import _apply_view_changes
from faceloom.training.cpu_models.preview.views import VIEW_SIZE, DrawnFace, draw_face_view, find_drawn_face
from faceloom.training.estimates.plan import plan
from faceloom.training.job import Job
from faceloom.training.networks.model import build_model
from faceloom.training.trainer import train
from faceloom.training.validation.altered_landmarks import MOUTH_LANDMARKS
from tests.training.cpu_models.mouth_motion import FACE, follow, load_export

SHORT = ["stages.joint.steps=100", "stages.joint.warmup_steps=5", "validation.samples=1", "metrics.tensorboard=false"]


@pytest.fixture(scope="module")
def puppets(tmp_path_factory, task_file):
    return write_puppets(tmp_path_factory.mktemp("puppets") / "seen", range(3))


@pytest.fixture(scope="module")
def points_px(task_file):
    """A puppet that is not among them."""
    return _move_face(read_geometry(task_file).vertices, 1000, 2.0)[..., :2]


@pytest.fixture(scope="module")
def frames(points_px):
    colours = np.array([[150, 105, 85], [30, 25, 20], [200, 210, 220]])
    return np.stack([_draw_puppet(points, *colours) for points in points_px])


@pytest.fixture(scope="module")
def run(puppets, tmp_path_factory):
    out = tmp_path_factory.mktemp("preview") / "run"
    assert train(Job(load(TrainConfig, "preview", SHORT), [puppets], out, puppets))
    return out


@pytest.fixture(scope="module")
def pipeline(run):
    return load_export(run)


def correlate_views(puppets):
    """How closely the dark of the mouth goes with the drawn opening, in what training gets."""
    config = load(TrainConfig, "preview", [])
    data = TrainingData([puppets], Recipe(config.data, config.codec, config.reference, config.weight, "rendered"))
    with data.batches(16, 0, 1, 0) as batches:
        batch = next(batches)
    red = torch.nn.functional.pixel_shuffle(batch.video.transpose(1, 2), 2)[:, :, 0, 34:56, 16:32] + 1
    dark = (red < 0.5 * red.amax(dim=(2, 3), keepdim=True)).float().mean(dim=(2, 3))
    rows = batch.renders[:, :, 32:, :, 2].float().sum(dim=3)  # the outer lips
    middle = (rows * torch.arange(32)).sum(dim=2, keepdim=True) / rows.sum(dim=2, keepdim=True)
    height = (rows * (torch.arange(32) - middle).abs()).sum(dim=2) / rows.sum(dim=2)
    return np.corrcoef([(each - each.mean(dim=1, keepdim=True)).flatten() for each in (dark, height)])[0, 1]


def test_training_gets_each_frame_with_its_own_drawing(puppets, monkeypatch):
    assert correlate_views(puppets) > 0.85
    place = _views.place_points
    monkeypatch.setattr(_views, "place_points", lambda *given: np.roll(place(*given), 2, axis=0))
    assert correlate_views(puppets) < 0.6


def test_the_lips_of_an_unseen_puppet_follow(pipeline, frames, points_px):
    lips, amplitude = follow(pipeline, frames, points_px)
    assert lips > 0.8
    assert amplitude > 0.7


def test_validation_sees_that_the_lips_are_learnt(run):
    lines = [json.loads(line) for line in (run / "metrics.jsonl").read_text().splitlines()]
    first, *_, last = [line for line in lines if "held_out" in line]
    assert first["uses_lips"] == pytest.approx(1, abs=1e-6)  # the rule alone does not read them
    assert last["uses_lips"] > 1.2
    assert last["held_out"] < first["held_out"]


def test_what_does_not_move_keeps_every_pixel(pipeline, points_px):
    portrait = np.random.default_rng(0).integers(1, 256, (HEIGHT, WIDTH, 3), np.uint8)
    small = 0.4 * points_px[0] + [100, 100]
    still, moved = pipeline(portrait, FACE, draw_clip(np.stack([small, small + 6]), HEIGHT, WIDTH))
    assert np.array_equal(still, portrait)
    assert np.array_equal(moved[:, 560:], portrait[:, 560:])
    x, y = small[10].astype(int) - [0, 15]  # the hair, which lies outside the view
    assert np.array_equal(moved[y + 6 : y + 10, x + 6 : x + 10], portrait[y : y + 4, x : x + 4])


def test_a_head_that_moves_pulls_no_black_bar_into_an_upright_photo(pipeline, points_px):
    portrait = np.pad(np.full((HEIGHT, 270, 3), 200, np.uint8), ((0, 0), (225, 225), (0, 0)))
    portrait[:, [225, 494]] = 30  # as after resizing
    _, moved = pipeline(portrait, FACE, draw_clip(np.stack([points_px[0], points_px[0] + [30, 0]]), HEIGHT, WIDTH))
    assert moved[:, 225:495].min() > 190


def test_the_face_holds_still_where_its_drawing_is_lost_but_the_portrait_needs_one(pipeline, frames, points_px):
    drawings = draw_clip(points_px[[0, 9, 9]], HEIGHT, WIDTH)
    drawings[2] = 0
    _, before, lost = pipeline(frames[0], FACE, drawings)
    assert np.abs(before.astype(int) - lost).max() <= 1
    with pytest.raises(UserError, match="both eyes and the nose"):
        next(pipeline(frames[0], FACE, drawings, drawings[2]))


@pytest.mark.parametrize(("yaw_deg", "holds"), [(50, False), (88, True), (130, True)])
def test_a_head_that_turns_away_holds_still(pipeline, frames, task_file, yaw_deg, holds):
    points = _move_face(read_geometry(task_file).vertices, 1000, 2.0)[0]
    middle, turn = points.mean(axis=0), Rotation.from_euler("y", [[0], [yaw_deg]], degrees=True).as_matrix()
    _, turned = pipeline(frames[0], FACE, draw_clip(((points - middle) @ turn + middle)[..., :2], HEIGHT, WIDTH))
    assert (np.abs(turned.astype(int) - frames[0]).max() <= 1) == holds


def test_neither_lips_nor_lids_place_the_view(points_px):
    changed = points_px[0].copy()
    changed[MOUTH_LANDMARKS] += [3, 25]
    for eye in EYES:
        upper, lower = np.array(eye.lids).T
        changed[upper] = changed[lower]
    own, other = (find_drawn_face(draw(points, HEIGHT, WIDTH)) for points in (points_px[0], changed))
    assert abs(other.scale / own.scale - 1) < 0.02
    assert np.abs((other.matrix - own.matrix) @ [24, 32, 1]).max() < 1


@pytest.mark.parametrize(("zoom", "style"), [(0.5, "a1_3d"), (1.2 * np.exp(0.4j), "a1_3d"), (1, "a1_2d")])
def test_the_view_is_the_same_in_any_framing(points_px, zoom, style):
    points = points_px[0] @ [1, 1j]
    points = (points - points.mean()) * zoom + 300 + 250j
    own = find_drawn_face(draw(points_px[0], HEIGHT, WIDTH))
    other = find_drawn_face(draw(np.stack([points.real, points.imag], axis=1), HEIGHT, WIDTH, style))
    assert abs(other.scale / own.scale / zoom - 1) < 0.04
    first, second = (gaussian_filter(draw_face_view(face)[..., :2].astype(float), (1, 1, 0)) for face in (own, other))
    assert np.abs(first - second).sum() < 0.3 * first.sum()


def test_animating_applies_a_change_as_training_does():
    random = np.random.default_rng(0)
    picture = cv2.resize(random.integers(0, 256, (8, 6, 3), np.uint8), VIEW_SIZE[::-1], interpolation=cv2.INTER_CUBIC)
    change = cv2.resize(random.uniform([-3, -3, 0, 0], [3, 3, 0.5, 0.5], (4, 3, 4)).astype(np.float32), VIEW_SIZE[::-1])
    face, wide = DrawnFace(1, 0, None, None), np.pad(picture, ((0, 2), (0, 0), (0, 0)), "edge")
    given = (torch.from_numpy(each).float().permute(2, 0, 1)[None] for each in (picture / 128 - 1, change))
    trained = 128 * _apply_view_changes(*given)[0].permute(1, 2, 0).numpy() + 128
    assert np.abs(move_portrait(wide, face, face, change)[: VIEW_SIZE[0]] - trained).mean() < 1.5


def test_drawings_beside_the_face_are_refused_with_the_remedy(tmp_path):
    with pytest.raises(UserError, match=r"encode .* --config preview --layer latents-preview"):
        samples.resolve_render_config(tmp_path, "latents", RenderConfig(mode="relative"), "contiguous49")


@pytest.mark.parametrize(
    ("source", "setting"),
    [("preview", "data.shrink=5"), ("preview", "stages.joint.landmarks=cached"), ("demo", "data.face_tokens=none")],
)
def test_settings_that_the_preview_would_ignore_are_refused(source, setting):
    with pytest.raises(UserError, match="the preview needs"):
        load(TrainConfig, source, [setting])


def test_only_the_preview_continues_from_a_preview(run, pipeline):
    for source in ("preview", "demo"):
        config = load(TrainConfig, source, [f"model.init={run.parent / 'model'}", "data.shrink=1"])
        if source == "demo":
            with pytest.raises(UserError, match="only with `faceloom train --config preview`"):
                build_model(config.model, config.codec, config.data.grid, guider=True)
        else:
            model = build_model(config.model, config.codec, config.data.grid, guider=True)
            assert torch.equal(model.guider.out.weight, pipeline.guider.out.weight)


def test_the_plan_counts_the_views():
    (stage,) = plan(load(TrainConfig, "preview", []), 1, "A800").stages
    assert stage.tokens == 4 * (VIEW_SIZE[0] // 4) * (VIEW_SIZE[1] // 4) + 1
