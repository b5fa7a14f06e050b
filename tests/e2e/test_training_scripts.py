"""The training scripts of LatentSync, MuseTalk and InfiniteTalk take optimizer steps on our exports.

Each test follows the export's README in a copy of the trainer's checkout, which the variables ``LATENTSYNC``, ``MUSETALK``
and ``VIDEOX_FUN`` must name (tried at a229c39, 0a89dec and 804a425). Only the sizes of the models, the numbers of steps and
workers, and the device differ; see ``training_scripts/on_cpu.py``. LatentSync also needs the program ``ffmpeg``.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from contextlib import chdir
from pathlib import Path

import pytest
import torch
import yaml
from safetensors.torch import load_file

from tests.e2e import trainer_setup
from tests.e2e.command import faceloom
from tests.e2e.trainer_setup import REPEATED_SPEECH, install

pytestmark = pytest.mark.slow

footage = trainer_setup.footage
PACKAGES = (
    *trainer_setup.PACKAGES,
    *("omegaconf==2.4.0", "kornia==0.9.0", "kornia-rs==0.2.0", "imageio==2.38.1", "imageio-ffmpeg==0.8.2"),
    *("ftfy==6.3.1", "lpips==0.1.4", "python_speech_features==0.6", "ffmpeg-python==0.2.0", "future==1.0.0"),
    *("more-itertools==11.2.1", "scenedetect==0.6.7"),  # LatentSync imports a module that later versions lack.
    *("transformers==5.14.1", "huggingface-hub==1.33.0", "tokenizers==0.22.2"),  # As InfiniteTalk's README asks.
)
CHECKOUT_VARIABLES = {"latentsync": "LATENTSYNC", "musetalk": "MUSETALK", "infinitetalk": "VIDEOX_FUN"}


@pytest.fixture(scope="module")
def environment(tmp_path_factory):
    return install(tmp_path_factory.mktemp("packages"), PACKAGES)


@pytest.fixture(scope="module")
def build(footage, tmp_path_factory):
    """A build of takes that are long enough for all three trainers."""
    folder = tmp_path_factory.mktemp("build") / "takes"
    settings = (word for setting in (*REPEATED_SPEECH, "crop.max_upscale=8") for word in ("--set", setting))
    faceloom("build", footage, "--out", folder, "--for", "musetalk", *settings)
    return folder


@pytest.fixture
def checkout(trainer, tmp_path, request):
    """A copy of the trainer's checkout, as the current folder."""
    variable = CHECKOUT_VARIABLES[trainer]
    if not (original := os.environ.get(variable)):
        pytest.skip(f"set {variable} to a checkout of the trainer")
    folder = tmp_path / "checkout"
    subprocess.run(
        ["git", "-c", "advice.detachedHead=false", "clone", "--quiet", "--shared", original, folder], check=True
    )
    with chdir(folder):
        yield Checkout(trainer, request.getfixturevalue("environment"))


class Checkout:
    """Runs commands in the current folder, which is a trainer's checkout."""

    def __init__(self, trainer, environment):
        self.program = Path(__file__).with_name("training_scripts") / f"tiny_{trainer}.py"
        paths = os.pathsep.join([environment["PYTHONPATH"], str(Path.cwd())])
        self.environment = environment | {"PYTHONPATH": paths, "HF_HUB_OFFLINE": "1", "CUDA_VISIBLE_DEVICES": ""}
        self.environment |= {"GLOO_SOCKET_IFNAME": "lo"}

    def python(self, *arguments):
        done = subprocess.run(
            [sys.executable, "-W", "ignore", *arguments],
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=1000,
        )
        assert done.returncode == 0, f"{done.stdout[-3000:]}\n{done.stderr}"

    def prepare(self, commands):
        """Write the tiny weights, and run the README's commands that come before the training.

        Their downloads are copied from the folder ``hub``.
        """
        self.python(self.program)
        for command in commands:
            match command:
                case ["huggingface-cli", "download", repository, *names, "--local-dir", folder]:
                    for name in names:
                        Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
                        shutil.copy(Path("hub", repository, name), Path(folder, name))
                case ["pip", "install", *_]:
                    pass  # The environment is Faceloom's, with PACKAGES.
                case ["python", *arguments]:
                    self.python(*arguments)
                case _:
                    subprocess.run(command, check=True)

    def train(self, *arguments):
        """Run the training script, and return the learning rate of each step, for each optimizer."""
        self.python(self.program, *arguments)
        return json.loads(Path("rates.json").read_text())


def export_readme(build, out, *options):
    """Export the build, and return the README with the export's path filled in."""
    faceloom("export-clips", build, "--out", out, *options)
    readme = (out / "README.md").read_text("utf-8")
    return re.sub(r"^EXPORT=.*\n", "", readme, flags=re.M).replace("$EXPORT", str(out))


def read_commands(readme):
    blocks = re.findall(r"```bash\n(.*?)```", readme, re.S)
    return [shlex.split(line) for block in blocks for line in block.splitlines()]


def edit(path, pattern, replacement):
    """Replace the only match of a regular expression in a file."""
    text, num_matches = re.subn(pattern, replacement, Path(path).read_text("utf-8"))
    assert num_matches == 1, pattern
    Path(path).write_text(text, "utf-8")


def edit_sources(readme):
    """Make the README's changes to files that it names by their path in the checkout."""
    for path, text in re.findall(r"In `(\S+)`, delete `(.+?)`", readme):
        edit(path, re.escape(text), "")
    for path, line, function in re.findall(r"In `(\S+)`, make `(.+)` the first line of `(\w+)`", readme):
        edit(path, rf"def {function}\(.*\n", rf"\g<0>    {line}\n")


def set_value(path, key, value):
    """Replace a number in a configuration, and return the former one."""
    former = int(re.search(rf"\b{key}: (\d+)", Path(path).read_text())[1])
    edit(path, rf"\b{key}: \d+", f"{key}: {value}")
    return former


def assert_learned(changes, rates, layers):
    """Check that each kind of layer has moved as far as Adam does at these rates, which is far more than by decay.

    A weight whose gradient keeps its sign moves by about the learning rate in each step.
    """
    for layer in layers:
        largest = max(change.abs().max().item() for name, change in changes.items() if layer in name)
        assert 0.5 * sum(rates) < largest < 1.5 * sum(rates), layer


@pytest.mark.parametrize("trainer", ["latentsync"])
def test_latentsync_fine_tunes_the_downloaded_unet(checkout, build, tmp_path):
    *preparations, launch = read_commands(export_readme(build, tmp_path / "my clips", "--for", "latentsync"))
    checkout.prepare(preparations)
    launcher, processes, *arguments, config_path = launch
    assert (launcher, processes) == ("torchrun", "--nproc_per_node=1")
    assert set_value(config_path, "max_train_steps", 2) == 500
    assert set_value(config_path, "save_ckpt_steps", 2) == 100
    (rates,) = checkout.train(*arguments, config_path)

    config = yaml.safe_load(Path(config_path).read_text())
    assert rates == [float(config["optimizer"]["lr"])] * 2
    before = torch.load("hub/ByteDance/LatentSync-1.5/latentsync_unet.pt")["state_dict"]
    (path,) = Path("debug/unet").glob("*/checkpoints/*.pt")
    changes = {name: weight - before[name] for name, weight in torch.load(path)["state_dict"].items()}
    assert_learned(changes, rates, ["attn2.to_v.", "motion_modules."])


@pytest.mark.parametrize("trainer", ["musetalk"])
def test_musetalk_fine_tunes_the_downloaded_unet_with_a_short_warm_up(checkout, build, tmp_path):
    readme = export_readme(build, tmp_path / "my clips", "--for", "musetalk")
    edit_sources(readme)
    *preparations, launch = read_commands(readme)
    checkout.prepare(preparations)
    launcher, *arguments, config_path = launch
    assert launcher == "python"

    num_steps = 2
    printed_steps = int(re.search(r"takes (\d+) optimizer steps", readme)[1])
    config = yaml.safe_load(Path(config_path).read_text())
    batches_per_step = config["solver"]["gradient_accumulation_steps"]
    assert set_value(config_path, "max_train_steps", num_steps * batches_per_step) == printed_steps * batches_per_step
    set_value(config_path, "checkpointing_steps", num_steps * batches_per_step)
    set_value(config_path, "num_workers", 0)  # Each of the eight workers would compile librosa's functions.
    *_, rates = checkout.train(*arguments, config_path)  # The discriminators step first.

    assert rates == pytest.approx([0, config["solver"]["learning_rate"] / 8])  # The warm-up has eight steps.
    before = torch.load("hub/TMElyralab/MuseTalk/musetalkV15/unet.pth")
    (path,) = Path("exp_out").rglob("unet-*.pth")
    changes = {name: weight - before[name] for name, weight in torch.load(path).items()}
    assert_learned(changes, rates, ["attn2.to_v.", "conv_in."])


@pytest.mark.parametrize("trainer", ["infinitetalk"])
def test_infinitetalk_trains_and_saves_a_lora(checkout, build, tmp_path):
    readme = export_readme(build, tmp_path / "my clips", "--for", "videox-fun:infinitetalk", "--size", "64x64")
    script = Path(re.search(r"edit `(\S+)`", readme)[1])
    edit(script, re.search(r"delete its `(\S+)` option", readme)[1], "")
    edit_sources(readme)
    name, line, anchor = re.search(r"In `(\S+)`, add `(.+)` after `(.+?)`", readme).groups()
    edit(script.with_name(name), rf"( +){re.escape(anchor)}\n", rf"\g<0>\1{line}\n")
    start, line = re.search(r"line that begins with `(\S+)`.*\n\n```python\n(.*)", readme).groups()
    edit(script.with_name(name), rf"(?m)^( +){re.escape(start)}.*", rf"\1{line}")
    *preparations, printed = read_commands(readme)
    checkout.prepare(preparations)

    # The shell expands the script's variables, and prints the launcher's arguments.
    text = "accelerate() { printf '%s\\0' \"$@\"; }\n" + script.read_text().rstrip() + " " + shlex.join(printed)
    launch = subprocess.check_output(["bash", "-c", text], text=True).split("\0")[:-1]
    arguments = launch[launch.index(str(script.with_name(name))) :]

    # The model's mixed precision relies on CUDA's autocast.
    (rates,) = checkout.train(*arguments, "--max_train_steps=2", "--checkpointing_steps=2", "--mixed_precision=no")

    options = dict(argument.split("=", 1) for argument in arguments if "=" in argument)
    assert rates == [float(options["--learning_rate"])] * 2
    lora = load_file(Path(options["--output_dir"], "checkpoint-2.safetensors"))
    changes = {name: weight for name, weight in lora.items() if "lora_B" in name}  # These start at zero.
    assert_learned(changes, rates, ["self_attn.q.", "cross_attn.v.", "ffn.2."])
