"""The ratios of validation, its warnings, and the scores of its videos."""

import json
from dataclasses import replace
from functools import partial

import numpy as np
import pytest
import torch
from scipy.spatial.transform import Rotation
from scipy.stats import bootstrap, gmean

from faceloom.config import load
from faceloom.errors import UserError
from faceloom.training.batches.datasets import HeldOut
from faceloom.training.batches.prepared import Recipe
from faceloom.training.batches.randomness import choose
from faceloom.training.config import TrainConfig
from faceloom.training.cpu_models.frame_order import reorder_frames
from faceloom.training.diffusion.conditioning import Inputs
from faceloom.training.networks.guider import pixel_latents
from faceloom.training.networks.model import PortraitModel, build_model
from faceloom.training.trainer import train
from faceloom.training.validation import altered_landmarks, cadence, headcount
from faceloom.training.validation.altered_landmarks import freeze_head, freeze_lips
from faceloom.training.validation.scores import score_video
from faceloom.training.validation.uses import (
    compute_ablation_losses,
    describe_unused_inputs,
    list_trained_inputs,
    summarise_ratios,
)
from tests.training import tiny_runs
from tests.training.datasets import add_latents, write_base


@pytest.fixture(scope="module")
def dataset(tmp_path_factory):
    write_base(root := tmp_path_factory.mktemp("data") / "dataset", [(True, True)])
    return add_latents(root)


def test_each_motion_is_frozen_alone():
    closed = np.tile(np.random.default_rng(0).normal(0, 50, (478, 3)), (3, 1, 1))
    closed[:, 14] = closed[:, 13]
    closed[2, 159, 1] += 5  # a blink
    talking = closed.copy()
    talking[:, 14, 1] += [9, 0, 20]
    turns = Rotation.from_euler("y", [[-30], [0], [25]], degrees=True).as_matrix()
    seen = talking @ turns + [[[7]], [[0]], [[40]]]
    still_lips = seen + (closed - talking) @ turns
    np.testing.assert_allclose(freeze_lips(seen[..., :2], seen[..., 2]), still_lips[..., :2], atol=1e-8)
    np.testing.assert_allclose(freeze_head(seen[..., :2], seen[..., 2], 1), talking[..., :2], atol=1e-8)


def test_lips_count_inside_the_mouth_and_the_face_counts_without_the_reference():
    ones = torch.ones(1, 1, 1, 1, 2)
    inputs = Inputs({"landmarks": ones, "reference": 2 * ones, "face_tokens": 0 * ones}, 0 * ones, ones[0])
    masks, frozen = torch.tensor([[1.0, 1], [0, 1]]).view(2, 1, 1, 2), (4 * ones, torch.tensor([50, 7]) * ones)
    losses = compute_ablation_losses(lambda **given: sum(given.values()), inputs, frozen, 3 * ones, masks)
    assert (losses[:, 1] / losses[:, 0]).tolist() == [(6 / 3) ** 2, (9 / 3) ** 2, (4 / 1) ** 2]


def test_intervals_are_scipys_and_only_a_stages_end_needs_proof():
    ratios = np.exp(np.linspace(-0.3, 0.3, 16)[:, None] + [1, 0.01, np.nan])
    values = summarise_ratios(ratios)
    low, high = bootstrap([ratios[:, 0]], gmean, method="percentile", rng=1).confidence_interval
    assert [*values.values()][:3] == pytest.approx([np.e, low, high], rel=0.01)
    assert not [*describe_unused_inputs(values, ["head", "lips", "face"], "", is_final=False)]
    (told,) = describe_unused_inputs(values, ["head", "lips", "face"], "")
    assert "uses_lips is 1.010" in told


def test_one_clip_gives_no_interval():
    values = summarise_ratios(np.array([[1.015, 2, np.nan], [np.nan, 3, np.nan]]))
    assert [*values] == ["uses_head", "uses_lips", "uses_lips/low", "uses_lips/high"]
    assert not [*describe_unused_inputs(values, ["head"], "")]


def test_stages_teach_the_inputs_whose_readers_they_train():
    names = ["transformer.patch_embed.proj.weight", "face.2.weight", "guider.conv.weight"]
    taught = [list_trained_inputs(stage, names) for stage in load(TrainConfig, "stand_in").stages]
    assert taught == [[], ["head", "lips"], ["face"], ["head", "lips", "face"]]


def test_a_run_warns_early_and_at_the_end_and_calls_the_model_as_planned(dataset, tmp_path, monkeypatch, capfd):
    forward, passes = PortraitModel.forward, []
    monkeypatch.setattr(
        PortraitModel, "forward", lambda own, **given: passes.append(own.training) or forward(own, **given)
    )
    monkeypatch.setattr(cadence, "_EARLIEST_STEP", 1)
    for module in (cadence, headcount):
        monkeypatch.setattr(module, "MIN_HELD_OUT_PEOPLE", 2)
    validation = {"every": 100, "samples": 2, "timesteps": [100, 900], "videos": 0}
    stages = [tiny_runs.MOTION | {"steps": 10, "lr": 1e-9}]
    job = tiny_runs.job(dataset, tmp_path / "run", stages=stages, validation=validation, batch={"size": 1})
    assert train(job)
    told = capfd.readouterr().out.splitlines()
    assert [line.split()[2] for line in told if "no use of the drawn lips" in line] == ["2", "10"]
    assert not any("validation videos" in line or "too few people" in line for line in told)
    assert passes.count(False) == 3 * cadence.count_forward_passes(job.config.validation, 1)


def test_a_run_goes_on_without_the_files_of_its_landmarks(dataset, tmp_path, monkeypatch, caplog):
    def refuse(*_):
        raise UserError("FLAME is missing")

    monkeypatch.setattr(altered_landmarks, "load_backend", refuse)
    assert train(tiny_runs.job(dataset, tmp_path / "run", stages=[tiny_runs.MOTION | {"steps": 1}]))
    last = json.loads((tmp_path / "run/metrics.jsonl").read_text().splitlines()[-1])
    assert last.keys() & {"uses_face", "uses_lips"} == {"uses_face"}
    assert caplog.text.count("skips uses_head and uses_lips: FLAME is missing") == 1


def test_shrunk_drawings_give_the_latents_of_whole_ones_also_from_memory(dataset):
    config = load(TrainConfig, "stand_in")
    model = build_model(config.model, config.codec, config.data.grid, guider=True)
    cached, rendered = (
        HeldOut(dataset, Recipe(config.data, config.codec, config.reference, config.weight, kind))
        for kind in ("cached", "rendered")
    )
    for number, timestep in ((0, 1), (1, 2), (0, 3)):
        batch, stored = rendered.prepared([number], timestep), cached.prepared([number], timestep).landmarks
        assert (batch.renders.shape, batch.draws.timestep) == ((1, 49, 96, 144, 3), timestep)
        torch.testing.assert_close(
            model.landmark_latents(batch.renders), stored.float().transpose(1, 2), atol=0.2, rtol=0
        )


def test_a_true_video_scores_better_than_a_still_or_no_face(man, task_file):
    true = man[:120:10]
    videos = true, true[[0] * len(true)], np.zeros_like(true[:1])
    same, still, black = (score_video(video, true, true[0]) for video in videos)
    assert [same["lip_gap_correlation"], same["expression"], same["face_share"]] == pytest.approx([1, 0, 1])
    assert still["lip_gap_correlation"] < 0.7
    assert still["relative_pose_deg"] > 3
    assert black == {"face_share": 0}


def test_a_face_in_one_frame_gets_no_score_but_a_reason(man, task_file, caplog):
    true = man[:80:10]
    made = np.concatenate([true[:1], np.zeros_like(true[1:])])
    assert score_video(made, true, true[0]) == {"face_share": 1 / 8}
    assert "1 frame could be measured, but 8 are needed" in caplog.text


def test_reordering_moves_video_drawings_and_weights_together(dataset):
    config = load(TrainConfig, "stand_in")
    batch = HeldOut(dataset, Recipe(config.data, config.codec, config.reference, config.weight, "rendered")).prepared(
        [0], 0
    )

    def encode(batch):
        return pixel_latents(batch.renders.permute(0, 4, 1, 2, 3) / 127.5 - 1)

    batch = replace(batch, video=(video := encode(batch)), landmarks=video, weight=video.sum(1))
    orders = [reorder_frames(batch, partial(choose, 0), [position]) for position in range(6)]
    assert len({each.video.numpy().tobytes() for each in orders}) > 3
    for each in orders:
        torch.testing.assert_close(
            (each.video, each.landmarks, each.weight), (video := encode(each), video, video.sum(1))
        )
