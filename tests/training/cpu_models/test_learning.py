"""The short form of ``bench.learning``: training teaches the lips of unseen puppets, and validation knows it."""

import json
from dataclasses import replace

import pytest

from bench.training.learning.puppets import write_puppets
from bench.training.learning.scoring import measure_darkness, score_lips
from faceloom.config import load
from faceloom.training import stage
from faceloom.training.checkpoint_files import latest_checkpoint
from faceloom.training.config import TrainConfig
from faceloom.training.export import export, trained_weights
from faceloom.training.job import Job
from faceloom.training.networks.model import PortraitModel
from faceloom.training.trainer import train
from faceloom.training.validation import headcount
from tests.training.processes import start_ranks

SHORT = [
    *("stages.base.steps=20", "stages.motion.steps=20", "stages.identity.steps=1", "stages.joint.steps=300"),
    "stages.joint.trainable=[guider, transformer]",
    *("data.reorder=true", "validation.videos=0", "metrics.tensorboard=false"),
]
LEAST_LIPS = 0.5


@pytest.fixture(scope="module")
def puppets(tmp_path_factory, task_file):
    folder = tmp_path_factory.mktemp("puppets")
    return write_puppets(folder / "seen", range(12)), write_puppets(folder / "unseen", range(1000, 1003))


def learn(puppets, out, *more):
    config, (seen, unseen) = load(TrainConfig, "stand_in", [*SHORT, *more]), puppets
    assert train(Job(config, [seen], out))
    checkpoint = latest_checkpoint(out / "checkpoints")
    # This layer starts at zero. The lips do not tell, because the whole transformer can learn them without it.
    assert trained_weights(checkpoint, ema=False)["guider.encoder.out.weight"].any(), "the guider learnt nothing"
    return checkpoint, score_lips(config, checkpoint, unseen, measure_darkness)


def train_with_a_verdict_on_three(job):
    """As one rank. Puppets differ far less than people do, so three are enough."""
    headcount.MIN_HELD_OUT_PEOPLE = 3
    return train(job)


def validate_on_two_ranks(model, data, out):
    """What a run of one step prints, and its last validation."""
    config = load(TrainConfig, "stand_in", [*SHORT, f"model.init={model}", "batch.size=2", "stages.joint.steps=1"])
    ranks = start_ranks(
        out,
        2,
        train_with_a_verdict_on_three,
        Job(config.model_copy(update={"stages": config.stages[-1:]}), [data], out / "run", data),
    )
    assert ranks.wait(400) == [0, 0], ranks.outputs()
    return ranks.outputs(), json.loads((out / "run/metrics.jsonl").read_text().splitlines()[-1])


@pytest.mark.timeout(900)
def test_lips_follow_and_only_still_drawings_get_the_warning(puppets, tmp_path, capfd):
    checkpoint, found = learn(puppets, tmp_path / "run")
    assert "this run has no validation data" in capfd.readouterr().out
    assert found["lips"] > LEAST_LIPS
    assert found["lips_delayed"] < LEAST_LIPS  # three short motions resemble their own past by chance

    model = export(checkpoint.path, "diffusers", tmp_path / "model", verify=True).path
    told, values = validate_on_two_ranks(model, puppets[1], tmp_path / "good")
    assert "shows no use" not in told
    assert 1 < values["uses_lips/low"] < values["uses_lips"] < values["uses_lips/high"]

    still = write_puppets(tmp_path / "still", range(1000, 1003), lips_move=False)
    told, _ = validate_on_two_ranks(model, still, tmp_path / "bad")
    assert told.count("shows no use") == told.count("of stage joint, the model shows no use of the drawn lips") == 1


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_the_short_form_notices_late_landmarks(puppets, tmp_path, monkeypatch):
    make_inputs = stage.model_inputs

    def shift(batch, *more):
        late = (
            {"landmarks": batch.landmarks.roll(1, 2)}
            if batch.renders is None
            else {"renders": batch.renders.roll(4, 1)}
        )
        return make_inputs(replace(batch, **late), *more)

    monkeypatch.setattr(stage, "model_inputs", shift)
    assert learn(puppets, tmp_path / "run")[1]["lips"] < LEAST_LIPS


@pytest.mark.slow
def test_the_short_form_notices_a_guider_without_gradient(puppets, tmp_path, monkeypatch):
    encode = PortraitModel.landmark_latents

    def detach(model, renders):
        latents = encode(model, renders)
        return latents.detach() + 0 * latents  # without any gradient, the stage itself would refuse

    learn(puppets, tmp_path / "sound", "stages.joint.steps=2")
    monkeypatch.setattr(PortraitModel, "landmark_latents", detach)
    with pytest.raises(AssertionError, match="the guider learnt nothing"):
        learn(puppets, tmp_path / "run", "stages.joint.steps=2")
