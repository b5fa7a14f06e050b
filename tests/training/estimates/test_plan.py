import io
import re
from dataclasses import replace
from typing import Any

import pytest
from rich.console import Console

from faceloom.config import load
from faceloom.errors import UserError
from faceloom.training.config import StageConfig, TrainConfig
from faceloom.training.estimates.display import plan_text
from faceloom.training.estimates.plan import TrainPlan, plan
from tests.training.reports.metric_files import INTERVAL, lines, metrics

MOTION = StageConfig(name="motion", steps=2000, lr=1e-5, trainable=(r"transformer\.patch_embed\.proj\.",))
JOINT = StageConfig(
    name="joint",
    steps=1000,
    lr=1e-6,
    trainable=(r"guider\.", r"transformer\.transformer_blocks\.", r"face\."),
    landmarks="rendered",
    strategy="fsdp",
)


def shown(made: TrainPlan) -> str:
    screen = io.StringIO()
    Console(file=screen, width=400).print(plan_text(made))
    return screen.getvalue()


@pytest.fixture(scope="module")
def paper() -> TrainPlan:
    """With every block recomputed."""
    return plan(load(TrainConfig, "skyreels_a1", ["parallel.activation_checkpointing=true"]), gpus=32, kind="A800")


def small(stage: StageConfig = MOTION, **changes: Any) -> TrainConfig:
    sections: dict[str, Any] = {
        "model": {"init": "scratch", "scratch": {"num_layers": 2}},
        "codec": {"codec": "pixels"},
        "data": {"shrink": 15},
        "batch": {"size": 8, "micro": 1},
        "stages": [stage],
    }
    return TrainConfig(**sections | changes)


def test_the_papers_stages_train_the_patch_embedding_then_the_projector_then_nearly_all(paper: TrainPlan) -> None:
    motion, identity, joint = paper.stages
    assert motion.parameters == identity.parameters == 5_588_820_928
    assert motion.trained == 592_896  # kernel and bias: 48·2·2·3072 + 3072
    assert identity.trained == 18_144_640
    assert joint.parameters == 5_588_820_928 + 92_215_456
    assert {stage.tokens for stage in paper.stages} == {18_279}


def test_hours_follow_from_operations_gpus_and_utilisation(paper: TrainPlan) -> None:
    motion, _, joint = paper.stages
    # 2.5 forwards of 3.46e14 with frozen weights, and one more for activation checkpointing.
    assert motion.sample_flops == pytest.approx(2.5 * 3.46e14, rel=0.01)
    assert motion.recomputed_flops == pytest.approx(3.46e14, rel=0.01)
    seconds = 512 * (3.5 * 3.46e14) / (32 * 312e12 * 0.4)
    assert motion.step_s == pytest.approx(seconds, rel=0.01)
    assert motion.hours == pytest.approx(2000 * seconds / 3600, rel=0.01)
    # The guider's 1.49e14 as well: forward, again, and twice as much backward.
    assert joint.step_s == pytest.approx(512 * 4 * (3.46e14 + 1.49e14) / (32 * 312e12 * 0.4), rel=0.01)
    assert paper.days == pytest.approx(sum(stage.hours or 0 for stage in paper.stages) / 24)


def test_without_checkpointing_and_recomputation_it_is_the_133_seconds_of_three_forwards() -> None:
    every = MOTION.model_copy(update={"trainable": (".*",), "strategy": "fsdp"})
    config = load(TrainConfig, "skyreels_a1", ["parallel.activation_checkpointing=false"])
    (stage,) = plan(config.model_copy(update={"stages": (every,)}), gpus=32, kind="A800").stages
    assert stage.step_s == pytest.approx(133, abs=1)


def test_frozen_stages_hold_the_model_in_bfloat16_and_the_joint_one_spreads_it(paper: TrainPlan) -> None:
    motion, _, joint = paper.stages
    assert motion.memory["weights"] == pytest.approx(11.2e9, rel=0.01)
    assert joint.memory["weights"] == pytest.approx(4 * 5.681e9 / 32, rel=0.01)
    assert joint.memory["optimizer"] == pytest.approx(8 * 5.663e9 / 32, rel=0.01)
    for stage in paper.stages:
        assert stage.memory_total < 80e9
    assert motion.memory_otherwise < 80e9 < joint.memory_otherwise


def test_what_an_earlier_stage_trained_stays_in_float32() -> None:
    identity = MOTION.model_copy(update={"name": "identity", "trainable": (r"face\.",)})
    alone = plan(small(stages=[identity])).stages[0]
    after = plan(small(stages=[MOTION, identity])).stages[1]
    assert after.memory["weights"] - alone.memory["weights"] == 2 * plan(small()).stages[0].trained


def test_a_stage_after_the_guiders_holds_it_without_going_through_it() -> None:
    joint, after = plan(small(stages=[JOINT, MOTION])).stages
    assert after.parameters == joint.parameters > plan(small()).stages[0].parameters
    assert after.sample_flops == plan(small()).stages[0].sample_flops


def test_a_reference_that_is_encoded_while_training_needs_its_encoder() -> None:
    config = load(TrainConfig, "skyreels_a1", ["reference.noise=true"])
    (stage,) = plan(config.model_copy(update={"stages": (MOTION,)}), gpus=32).stages
    assert stage.memory["reference encoder"] == 2 * 92_215_456


def test_the_stand_in_for_small_machines_has_a_plan_too() -> None:
    made = plan(small(JOINT), gpus=2, kind="A800")
    (stage,) = made.stages
    assert stage.tokens == 13 * 2 * 3 + 729
    assert 0 < stage.trained < stage.parameters < 10e6


def test_an_unknown_gpu_and_float32_have_no_hours() -> None:
    assert plan(small(), kind="Voodoo 2").days is None
    assert plan(small(dtype="fp32")).days is None
    assert "Hours cannot be estimated for bf16 on Voodoo 2" in shown(plan(small(), kind="Voodoo 2"))


def test_a_batch_that_the_gpus_cannot_share_is_refused() -> None:
    with pytest.raises(UserError, match=r"batch\.size 8 is not a multiple of batch\.micro 1 × 3 ranks"):
        plan(small(), gpus=3)
    with pytest.raises(UserError, match=r"parallel\.replicas is 3, which does not divide 4 ranks"):
        plan(small(MOTION.model_copy(update={"strategy": "fsdp"}), parallel={"replicas": 3}), gpus=4)


def test_the_table_has_a_column_a_stage_and_says_how_estimates_were_made(paper: TrainPlan) -> None:
    said = shown(paper)
    for text in ("motion", "identity", "joint", "5.589 B", "0.593 M", "18.145 M", "18279", "DDP", "FSDP"):
        assert text in said
    assert "512 samples per step: 32 GPUs × 16 micro-batches of 1" in said
    assert f"{paper.days:.1f} days on 32 × A800, whose peak is 312 TFLOP/s." in said
    assert "meta device" in said


def reported_mfu(made: TrainPlan, step_s: float, out) -> float:
    """What a run reports if a step of its first stage takes so long."""
    stage = made.stages[0]
    with metrics(out, tensorboard=False) as run:
        run.begin_stage(
            stage.name, num_earlier_steps=0, steps=stage.steps, flops=stage.sample_flops, tokens=stage.tokens
        )
        run.log(1, replace(INTERVAL, steps=1, samples=made.config.batch.size, seconds=step_s))
    return lines(out)[0]["speed/mfu"]


def test_the_share_of_the_peak_in_the_plan_is_the_one_that_a_run_of_that_speed_reports(paper, tmp_path) -> None:
    percent = float(re.search(r"([\d.]+)%", shown(paper))[1])
    assert percent == pytest.approx(100 * reported_mfu(paper, paper.stages[0].step_s, tmp_path), abs=0.05)


def test_the_mfu_of_a_run_gives_back_its_time(tmp_path) -> None:
    config = small(batch={"size": 64})
    mfu = reported_mfu(plan(config, gpus=32), 0.25, tmp_path)
    assert plan(config, gpus=32, mfu=mfu).stages[0].step_s == pytest.approx(0.25)


@pytest.mark.parametrize("mfu", [35, 0, float("nan")])
def test_an_mfu_that_is_no_share_is_refused(mfu) -> None:
    with pytest.raises(UserError, match="--mfu must be above 0 and at most 1"):
        plan(small(), mfu=mfu)


def test_fine_tuning_is_planned_without_the_released_weights(run) -> None:
    code, said, _ = run("train", "--config", "lora", "--plan", "--gpu", "RTX 4090")
    assert code == 0
    assert f"{42 * 4 * 2 * 3072 * 32 / 1e6:.3f} M" in said  # two matrices of rank 32 for each projection of attention
    assert "1 × RTX 4090" in said


def test_validation_is_counted_and_takes_little_of_the_papers_run() -> None:
    told = shown(plan(load(TrainConfig, "skyreels_a1"), 32))
    # 26 validations of 50 passes per GPU. A step has 16 samples per GPU, each worth 2.5 to five passes.
    share = float(re.findall(r"validation adds ([\d.]+)%", told)[0]) / 100
    assert 26 * 50 / (5000 * 16 * 5) < share < 26 * 50 / (5000 * 16 * 2.5)


@pytest.mark.parametrize(("kind", "gib", "replicas", "share"), [("A800", 80, 4, 0.78), ("L40S", 48, 1, 0.86)])
def test_the_papers_stages_keep_what_fits(paper: TrainPlan, kind, gib, replicas, share) -> None:
    made = plan(load(TrainConfig, "skyreels_a1", [f"parallel.replicas={replicas}"]), 32, kind)
    operations, recomputing = (sum(stage.steps * stage.step_flops for stage in each.stages) for each in (made, paper))
    assert operations <= share * recomputing
    for stage in made.stages:
        assert stage.kept.attention == 42
        assert 0.8 * gib < stage.memory_total / 2**30 <= 0.85 * gib
    assert re.search(rf"keep all activations\W+{made.stages[0].kept.everything}\b", shown(made))
    assert f"fit in 85% of {gib} GiB" in shown(made)


@pytest.mark.parametrize(("kind", "gib"), [("rtx4090", 24), ("NVIDIA A100-SXM4-40GB", 40), ("Voodoo 2", 0)])
def test_the_memory_follows_from_the_name_and_without_it_nothing_is_kept(kind, gib) -> None:
    made = plan(small(parallel={"activation_checkpointing": "auto"}), kind=kind)
    assert made.machines.memory == gib * 2**30
    assert made.stages[0].kept == ((2, 2) if gib else (0, 0))


def test_a_stage_that_does_not_fit_shows_what_it_needs_at_least() -> None:
    (stage,) = plan(small(parallel={"activation_checkpointing": "auto"}), memory=2**20).stages
    assert stage == plan(small()).stages[0]
