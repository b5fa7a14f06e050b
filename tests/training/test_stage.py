"""A stage of training: what it changes, and what a step without a finite gradient does."""

import logging
from dataclasses import replace
from pathlib import Path

import pytest
import torch
from torch import Tensor

from faceloom.errors import CheckFailed, UserError
from faceloom.training.batches.prepared import PreparedBatch
from faceloom.training.diffusion.schedule import NoiseSchedule
from faceloom.training.distributed.parallel import World
from faceloom.training.distributed.state import parameter_name
from faceloom.training.networks.cogvideox_5b import SCHEDULER
from faceloom.training.networks.model import build_model
from faceloom.training.stage import Stage
from tests.training import tiny_stage
from tests.training.datasets import clip
from tests.training.tiny_stage import batches, flat, settings, stage, whole

dataset = tiny_stage.dataset
world = tiny_stage.world

NAMES = ("motion", "identity", "joint")


def parameters(stage: Stage) -> dict[str, Tensor]:
    return {parameter_name(name): whole(p.detach()) for name, p in stage.model.named_parameters()}


def expected(name: str, names: set[str]) -> set[str]:
    """What §3 and §5.1 of the paper train in each stage."""
    projector = {"face.0.weight", "face.0.bias", "face.2.weight", "face.2.bias"}
    if name == "motion":
        return {"transformer.patch_embed.proj.weight", "transformer.patch_embed.proj.bias"}
    if name == "identity":
        return projector
    blocks = {each for each in names if each.split(".")[:2] == ["transformer", "transformer_blocks"]}
    guider = {each for each in names if each.split(".")[0] == "guider"}
    assert blocks
    assert guider
    return blocks | guider | projector


@pytest.mark.parametrize("name", NAMES)
def test_each_stage_of_the_paper_changes_what_it_names_and_nothing_else(name: str, dataset: Path, world: World) -> None:
    number, paper = NAMES.index(name), settings()
    assert tuple(each.name for each in paper.stages) == NAMES
    trained = stage(paper, number, world)
    before = parameters(trained)
    source = iter(batches(dataset, paper, number, 4))
    for step in range(2):
        trained.step(source, step)
    after = parameters(trained)
    changed = {each for each in before if not torch.equal(before[each], after[each])}
    assert changed == expected(name, set(before))


def test_a_step_weighs_the_error_of_each_cell(dataset: Path, world: World) -> None:
    plain = settings()
    given = batches(dataset, plain, 0, 2)
    left = torch.zeros_like(given[0].weight)
    left[..., : left.shape[-1] // 2] = 1
    of_left, of_right, of_both, tripled = (
        stage(plain, 0, world).step((replace(batch, weight=weight) for batch in given), 0)
        for weight in (left, 1 - left, torch.ones_like(left), 3 * left)
    )
    assert of_left.losses != pytest.approx(of_right.losses, rel=1e-5)
    assert sum(of_both.losses) == pytest.approx(sum(of_left.losses + of_right.losses), rel=1e-5)
    assert tripled.grad_norm / of_left.grad_norm == pytest.approx(3, rel=1e-4)


def test_a_stage_that_trains_what_its_loss_does_not_use_is_refused(dataset: Path, world: World) -> None:
    both = [r"guider\.", r"transformer\.patch_embed\.proj\."]
    config = settings(stages=[{"name": "odd", "steps": 2, "lr": 1e-2, "trainable": both}])
    model = build_model(config.model, config.codec, config.data.grid, guider=True)
    trained = Stage(config, 0, model, NoiseSchedule(SCHEDULER, world.device), None, world)
    source = iter(batches(dataset, config, 0, 4))
    with pytest.raises(UserError, match=r"stage odd trains guider\..*landmarks: rendered"):
        trained.step(source, 0)


def poisoned(batch: PreparedBatch) -> PreparedBatch:
    """As a sample would be whose latents hold a NaN."""
    return replace(batch, video=torch.full_like(batch.video, float("nan")))


@pytest.fixture
def broken(dataset: Path, world: World) -> tuple[Stage, list[PreparedBatch]]:
    """A stage that has taken a step, and two micro-batches, the second of them poisoned."""
    plain = settings()
    trained = stage(plain, 0, world)
    good = batches(dataset, plain, 0, 2)
    trained.step(iter(good), 0)
    return trained, [good[0], poisoned(good[1])]


def test_a_step_without_a_finite_gradient_changes_nothing(broken: tuple[Stage, list[PreparedBatch]]) -> None:
    trained, bad = broken
    before, updates = flat(trained.state()) | parameters(trained), trained.ema_updates
    assert not torch.isfinite(torch.tensor(trained.step(iter(bad), 1).grad_norm))
    after = flat(trained.state()) | parameters(trained)
    assert [name for name in before if not torch.equal(before[name], after[name])] == []
    assert trained.ema_updates == updates


def test_the_steps_after_it_are_as_if_it_had_not_been(
    broken: tuple[Stage, list[PreparedBatch]], dataset: Path, world: World
) -> None:
    trained, bad = broken
    good = batches(dataset, settings(), 0, 2)
    trained.step(iter(bad), 1)
    trained.step(iter(good), 2)
    untouched = stage(settings(), 0, world)
    for step in range(2):
        untouched.step(iter(good), step)
    mine, theirs = flat(trained.state()), flat(untouched.state())
    assert [name for name in theirs if not torch.equal(mine[name], theirs[name])] == []


def test_the_clip_whose_loss_is_not_finite_is_named(
    broken: tuple[Stage, list[PreparedBatch]], caplog: pytest.LogCaptureFixture
) -> None:
    trained, bad = broken
    with caplog.at_level(logging.WARNING):
        trained.step(iter(bad), 1)
    (record,) = caplog.records
    assert bad[1].clip_ids[0] in record.getMessage()
    assert bad[0].clip_ids[0] not in record.getMessage()
    assert {each.clip_ids[0] for each in bad} == {clip(0).clip_id, clip(1).clip_id}


def test_ten_in_a_row_end_the_run(broken: tuple[Stage, list[PreparedBatch]], dataset: Path) -> None:
    trained, bad = broken
    for step in range(9):
        trained.step(iter(bad), step)
    trained.step(iter(batches(dataset, settings(), 0, 2)), 9)
    for step in range(10, 19):
        trained.step(iter(bad), step)
    with pytest.raises(CheckFailed, match=r"10 steps in a row \(stage motion, step 19\)"):
        trained.step(iter(bad), 19)
