"""The commands and configurations in an export, against what the trainers do with them at the versions that were tried."""

import re
import shlex
import subprocess
import sys
from dataclasses import replace

import numpy as np
import pytest
import torch
import yaml

from faceloom.exports.registry import TARGETS
from faceloom.exports.relocation import find_move
from tests.exports.writing import write_lists


def write_export(out, trainer, num_clips=3):
    """Write the files of an export without its clips, and return its README."""
    target = replace(TARGETS[trainer], holds_out=True)
    sizes = dict.fromkeys(map(str, range(num_clips)), next(iter(target.sizes.values()))[0])
    out.mkdir(exist_ok=True)
    write_lists(out, target, target.usual_frames, [(clip, "a man") for clip in sizes], sizes)
    return (out / "README.md").read_text()


def read_commands(readme):
    return [
        shlex.split(line) for block in re.findall(r"```bash\n(.*?)```", readme, re.S) for line in block.splitlines()
    ]


def read_musetalk_settings(readme):
    (merge,) = (command for command in read_commands(readme) if command[:2] == ["python", "-c"])
    return dict(argument.split("=") for argument in merge[5:])


def read_data_section(path):
    return yaml.safe_load(path.read_text())["data"]


def test_musetalk_gets_every_file_that_it_trains_from_and_starts_at_version_1_5(tmp_path):
    readme = write_export(tmp_path, "musetalk")
    origins = {}
    for command in read_commands(readme):
        match command:
            case ["huggingface-cli", "download", _, *names, "--local-dir", folder]:
                origins |= {f"{folder}/{name}": name for name in names}
            case ["cp", source, destination]:
                origins[destination] = origins[source]
    unet = "models/" + read_musetalk_settings(readme).get("unet_sub_folder", "musetalk")
    assert origins[f"{unet}/pytorch_model.bin"] == "musetalkV15/unet.pth"
    assert origins.keys() >= {
        f"{unet}/musetalk.json",
        *(f"models/sd-vae/{name}" for name in ("config.json", "diffusion_pytorch_model.bin")),
        *(f"models/whisper/{name}" for name in ("config.json", "pytorch_model.bin", "preprocessor_config.json")),
        "models/syncnet/latentsync_syncnet.pt",
    }
    assert f"copy it to `{unet}/pytorch_model.bin`" in readme


def test_musetalks_commands_neither_upgrade_its_libraries_nor_select_deepspeed(tmp_path):
    words = {word for command in read_commands(write_export(tmp_path, "musetalk")) for word in command}
    assert "train.py" in words
    assert not words & {"download_weights.sh", "train.sh", "configs/training/gpu.yaml"}


@pytest.mark.parametrize("num_clips", [3, 100, 6000])
def test_musetalk_trains_at_its_learning_rate_and_reaches_its_adversarial_losses(tmp_path, num_clips):
    readme = write_export(tmp_path, "musetalk", num_clips)
    settings = read_musetalk_settings(readme)
    num_batches = int(settings["solver.max_train_steps"])

    # The trainer multiplies both lengths of its linear schedule by 8, but advances it only after every eighth batch.
    warmup = 8 * int(settings["solver.lr_warmup_steps"])
    rates = np.interp(np.arange(num_batches // 8), [0, warmup, 8 * num_batches], [0, 1, 0])
    assert rates.mean() > 0.9
    assert f"takes {len(rates)} optimizer steps" in readme
    assert num_batches >= 2 * 1000  # The adversarial losses begin at batch 1000.
    assert num_batches == int(settings["checkpointing_steps"]) * int(settings["total_limit"])


@pytest.mark.parametrize(("model", "num_reference_frames"), [("infinitetalk", 1), ("flashhead", 5)])
def test_the_repaired_script_conditions_on_the_reference_as_inference_does(tmp_path, model, num_reference_frames):
    (line,) = re.findall(r"```python\n(.*)\n```", write_export(tmp_path, f"videox-fun:{model}"))
    image = torch.rand(2, 3, 4, 6)
    video = torch.zeros(2, 3, 5, 4, 6)
    exec(line, {"cond_video_pixels": video, "ref_pixel_values": image[:, None]})  # noqa: S102
    assert all(torch.equal(video[:, :, frame], image) for frame in range(num_reference_frames))
    assert not video[:, :, num_reference_frames:].any()


@pytest.mark.parametrize(
    ("trainer", "packages"),
    [
        ("diffsynth", set()),
        ("diffsynth:animate1", {"deepspeed"}),
        ("diffsynth:animate2", {"deepspeed"}),
        ("diffsynth:s2v", {"deepspeed", "librosa"}),
        ("latentsync", {"setuptools==80.9.0"}),  # Its librosa 0.10.1 imports pkg_resources, which the latest lacks.
        ("videox-fun", set()),
        *((f"videox-fun:{model}", {"peft"}) for model in ("animate", "s2v")),
        *((f"videox-fun:{model}", {"peft", "transformers==5.14.1"}) for model in ("infinitetalk", "flashhead")),
        ("ai-toolkit", set()),
        # Its requirements have TorchCodec 0.9, which is for PyTorch 2.9, but its instructions install 2.13.
        *((f"ai-toolkit:{model}", {"torchcodec==0.15.0"}) for model in ("ltx2", "h3")),
    ],
)
def test_what_a_script_needs_beyond_the_trainers_requirements_is_installed(tmp_path, trainer, packages):
    commands = read_commands(write_export(tmp_path, trainer))
    assert {name for command in commands if command[:2] == ["pip", "install"] for name in command[2:]} == packages


@pytest.mark.parametrize("trainer", ["nemo", "nemo:wan-animate2"])
def test_nemo_is_installed_from_its_lock_file_with_diffusers_and_opencv(tmp_path, trainer):
    (sync,) = (command for command in read_commands(write_export(tmp_path, trainer)) if command[:2] == ["uv", "sync"])
    assert {"--frozen", "diffusion", "diffusion-media"} <= set(sync)


@pytest.mark.parametrize(("num_clips", "batch_size"), [(0, 1), (5, 5), (300, 256)])
def test_syncnet_gets_a_whole_batch(tmp_path, num_clips, batch_size):
    write_export(tmp_path, "latentsync", num_clips)
    assert read_data_section(tmp_path / "syncnet.yaml")["batch_size"] == batch_size


def test_an_interpolation_in_the_path_stays_text_for_omegaconf_wherever_the_export_moves(tmp_path):
    out = tmp_path / "run ${USER}"
    write_export(out, "latentsync")
    with (out / "train.yaml").open("a") as file:
        file.write(f"mine: '{read_data_section(out / 'train.yaml')['audio_mel_cache_dir']}/${{data.resolution}}'\n")

    # OmegaConf reads an escaped interpolation as text, and halves the backslashes before it.
    for name, escaped in (("run ${USER}", r"run \${USER}"), (r"a\${b", r"a\\\${b"), ("plain $x", "plain $x")):
        out = out.rename(tmp_path / name)
        if name != "run ${USER}":
            run = subprocess.run([sys.executable, "-S", out / "relocate.py"], check=True, capture_output=True)
            assert b"note" not in run.stdout
        assert not find_move(out).changes(out / "train.yaml")
        settings = yaml.safe_load((out / "train.yaml").read_text())
        assert settings["data"]["train_fileslist"] == f"{tmp_path}/{escaped}/train.txt"
        assert settings["mine"] == f"{tmp_path}/{escaped}/cache/mel/${{data.resolution}}"
        assert read_data_section(out / "syncnet.yaml")["val_fileslist"] == f"{tmp_path}/{escaped}/validation.txt"
        assert (out / "train.txt").read_text().startswith(f"{out}/clips/")
