"""The printed commands keep the cluster, the configuration and the model folders, and use the GPUs."""

import json
import os
import shlex
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path

import pytest

from faceloom.cli.train import _suggest_use
from faceloom.config import leaves, load, values
from faceloom.errors import UserError
from faceloom.host.launchers import RankLauncher
from faceloom.shards.dataset import DatasetRecord
from faceloom.splits.next_steps import _TRAINING_DEFAULTS, advise_on_preparing, suggest_training
from faceloom.training.config import EncodeConfig, TrainConfig
from faceloom.training.cpu_models.preview.samples import resolve_render_config
from tests.shards.conftest import build_dataset

ADDRESS = "head;ls:6379"
MODES = ("self", "first", "relative", "animate")
ENCODED = load(EncodeConfig, "skyreels_a1").deciding


def suggest_preparing(dataset, source=None, address=None):
    """Return the command in the advice's ``next:`` line."""
    return advise_on_preparing(dataset, source, address=address)[-1].removeprefix("next: ")


@pytest.fixture
def dataset(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("RAY_ADDRESS", "CUDA_VISIBLE_DEVICES", "FACELOOM_MODELS"):
        monkeypatch.delenv(name, raising=False)
    (tmp_path / "data").mkdir()
    return curated(build_dataset(tmp_path / "data", clips=1), face={"encoder": "siglip"})


@pytest.fixture
def _eight_gpus(tmp_path, monkeypatch):
    (program := tmp_path / "nvidia-smi").write_text("#!/bin/sh\n" + "echo 'A800, 81920, 81000, 580.65'\n" * 8)
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")


@pytest.fixture
def cluster(monkeypatch):
    """Describes the cluster by the GPUs of its nodes, besides a head without any and a dead node."""

    def describe(*gpus):
        nodes = [{"Alive": True, "Resources": {"GPU": float(each)} if each else {}} for each in (0, *gpus)]
        monkeypatch.setattr("faceloom.runtime.cluster.connect", lambda _: {})
        monkeypatch.setattr("ray.nodes", lambda: [*nodes, {"Alive": False, "Resources": {"GPU": 64.0}}])

    return describe


def curated(root, **config):
    DatasetRecord.load(root).model_copy(update={"config": config}).save(root)
    return root


def read(command, model=TrainConfig):
    """The options of ``command``, and the settings that it loads."""
    words = shlex.split(command)
    pairs = [(word, words[at + 1]) for at, word in enumerate(words[:-1]) if word.startswith("--")]
    options = dict(pairs)
    return options, load(model, options.get("--config"), [value for key, value in pairs if key == "--set"])


def test_the_copied_defaults_are_those_of_training():
    assert _TRAINING_DEFAULTS.items() <= leaves(values(load(TrainConfig, "skyreels_a1"))).items()


def test_cpus_get_one_process(dataset):
    assert suggest_preparing(dataset) == f"faceloom encode {dataset} --config preview"
    told = suggest_training(dataset, "latents", ENCODED)
    assert told == f"faceloom train --data {dataset} --out run --config skyreels_a1_mediapipe"
    curated(dataset, landmarks={"backend": "smirk"})
    assert suggest_training(dataset, "latents", ENCODED).endswith("--config skyreels_a1")
    assert suggest_training(dataset, "latents", load(EncodeConfig, "lora").deciding).endswith("--config lora")


@pytest.mark.parametrize(
    ("source", "encoder", "expected"),
    [
        (None, "none", "encode --config preview"),
        ("demo", "patches", "encode --config preview"),
        ("preview", "none", "encode --config preview"),
        ("stand_in", "patches", "encode --config stand_in"),
        ("stand_in", "none", "add face-tokens --config stand_in"),
        ("skyreels_a1_mediapipe", "patches", "add flow face-tokens --config skyreels_a1_mediapipe"),
    ],
)
def test_only_what_the_run_reads_is_added(dataset, source, encoder, expected):
    curated(dataset, flow={"model": "none"}, face={"encoder": encoder})
    assert suggest_preparing(dataset, source).replace(f" {dataset}", "") == f"faceloom {expected}"


@pytest.mark.parametrize("source", [None, "preview"])
@pytest.mark.parametrize(
    "setting",
    [*(f"landmarks.mode={mode}" for mode in MODES), "landmarks.style=fye", "landmarks.style=a1_2d", "layout=ref1+48"],
)
def test_the_preview_is_suggested_only_for_layers_that_it_takes(dataset, source, setting):
    encoding = load(EncodeConfig, "preview", [setting])
    expected = "stand_in"
    with suppress(UserError):
        resolve_render_config(dataset, "latents", encoding.landmarks, encoding.layout)
        expected = "preview"
    assert read(suggest_training(dataset, "latents", encoding.deciding, source))[0]["--config"] == expected


@pytest.mark.usefixtures("_eight_gpus")
@pytest.mark.parametrize(("batch", "ranks"), [("{}", "8"), ("{size: 12, micro: 2}", "6"), ("{size: 1}", None)])
def test_the_gpus_of_this_machine_are_used_as_far_as_the_batch_allows(dataset, batch, ranks):
    assert read(suggest_preparing(dataset), EncodeConfig)[1].run.gpus == 1
    Path("my.yaml").write_text(f"extends: skyreels_a1\ntrain:\n  batch: {batch}\n")
    options, settings = read(suggest_training(dataset, "latents", ENCODED, "my.yaml"))
    assert (options.get("--workers"), "--ray" in options, settings.parallel.replicas) == (ranks, bool(ranks), 1)


@pytest.mark.parametrize(
    ("gpus", "source", "ranks", "replicas"),
    [
        ([8] * 4, None, "32", 4),
        ([8] * 3, None, "16", 2),
        ([4] * 8, None, "32", 4),
        ([1] * 8, None, "8", 1),  # one GPU cannot hold a replica
        ([8, 4, 4], None, "16", 1),
        ([8] * 4, "lora", "8", 1),
        ([], None, None, 1),
    ],
)
def test_a_cluster_gets_ranks_and_replicas_that_fit(dataset, cluster, gpus, source, ranks, replicas):
    cluster(*gpus)
    options, settings = read(suggest_training(dataset, "latents", ENCODED, source, ADDRESS))
    assert (options["--address"], options.get("--workers"), settings.parallel.replicas) == (ADDRESS, ranks, replicas)
    assert "--ray" in options


def test_a_cluster_that_is_gone_fails_no_command(dataset, monkeypatch):
    def refuse(_):
        raise UserError("no cluster")

    monkeypatch.setattr("faceloom.runtime.cluster.connect", refuse)
    assert read(suggest_training(dataset, "latents", ENCODED, None, ADDRESS))[0]["--address"] == ADDRESS


def test_add_and_encode_keep_cluster_configuration_and_siglip(dataset, cluster):
    cluster(8)
    Path("my.yaml").write_text("extends: demo\nencode:\n  codec: {codec: vae}\n")
    options, settings = read(suggest_preparing(dataset, "my.yaml", address=ADDRESS), EncodeConfig)
    assert (options["--address"], options["--config"], settings.run.gpus) == (ADDRESS, "my.yaml", 1)
    Path("siglip").mkdir()
    curated(dataset, flow={"model": "none"}, face={"encoder": "none", "siglip_model": "./siglip"})
    assert shlex.split(suggest_preparing(dataset, "lora", address=ADDRESS))[3:] == [
        *("flow", "face-tokens", "--address", ADDRESS, "--config", "lora", "--set", "face.siglip_model=./siglip")
    ]


@pytest.mark.parametrize("name", ["CogVideoX-5b-I2V", "it's a: #1 [model]"])
@pytest.mark.parametrize(
    ("source", "channels", "is_init"), [(None, 32, True), (None, 16, False), (None, 48, False), ("lora", 32, False)]
)
def test_the_folder_of_the_vae_gives_the_transformer_that_the_recipe_starts_from(
    dataset, tmp_path, name, source, channels, is_init
):
    (tmp_path / name / "transformer").mkdir(parents=True)
    (tmp_path / name / "transformer/config.json").write_text(json.dumps({"in_channels": channels}))
    for vae in (str(tmp_path / name), str(tmp_path / name / "vae")):
        encoded = ENCODED | {"codec": {"codec": "vae", "vae_model": vae}}
        settings = read(suggest_training(dataset, "latents", encoded, source))[1]
        assert (settings.codec.vae_model, settings.model.init == str(tmp_path / name)) == (vae, is_init)


def test_an_export_is_scored_on_the_cluster_of_its_run(dataset, run, cluster, monkeypatch):
    cluster(8)
    Path("run/checkpoints").mkdir(parents=True)
    record = {"config": values(load(TrainConfig, "skyreels_a1")), "deciding": {}, "data": [str(dataset)]}
    record |= {"held_out": str(dataset), "launcher": asdict(RankLauncher("ray", 8, ADDRESS))}
    Path("run/run.json").write_text(json.dumps(record))
    asked = []

    def animate(_checkpoint, _table, _out, settings, address, **_):
        asked.append((address, settings.batch.gpus))
        raise UserError("far enough")

    monkeypatch.setattr("faceloom.evaluation.held_out.inputs.write_inputs", lambda *_: ["one"])
    monkeypatch.setattr("faceloom.cli.evaluate.animate_batch", animate)
    assert "far enough" in run(*shlex.split(_suggest_use(Path("run"), Path("model"), False))[1:])[2]
    told = run("evaluate", "--held-out", "run", "--out", "scores", "--address", ADDRESS)[1]
    monkeypatch.setattr("faceloom.cli.animate.animate_batch", lambda *words: animate(*words[:5]))
    assert "far enough" in run(*shlex.split(told.splitlines()[1])[2:])[2]
    assert asked == [(ADDRESS, 1)] * 2
