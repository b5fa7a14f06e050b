"""A trainer is one module, and its recipe says what a run costs."""

import json
import math
import re
import shlex
import tomllib
from collections import Counter
from itertools import pairwise
from pathlib import Path

import pytest

from faceloom.builder.trainer_names import TRAINERS
from faceloom.errors import UserError
from faceloom.exports import registry as targets
from faceloom.exports import trainers as _trainers
from faceloom.exports.checks.folder_check import check
from faceloom.exports.record import ExportRecord
from faceloom.exports.registry import TARGETS, target_of
from faceloom.exports.targets.control import add_control_videos
from tests.exports import coded_footage, export_updates
from tests.exports.writing import write_lists

ROOT = Path(__file__).parents[2]
footage, cut = coded_footage.footage, export_updates.cut


def write_readme(out, trainer, clips=100, size=(832, 480), control=()):
    target, sizes = add_control_videos(trainer, TARGETS[trainer], control), dict.fromkeys(map(str, range(clips)), size)
    write_lists(out, target, target.usual_frames, [(clip, "a man") for clip in sizes], sizes)
    return (out / "README.md").read_text()


def read_options(line):
    return dict(pairwise(shlex.split(line)))


def test_the_trainer_of_the_contributors_guide_exports_checks_and_updates(tmp_path, footage, monkeypatch):
    guide = (ROOT / "CONTRIBUTING.md").read_text("utf-8").split("## Add a trainer")[1]
    (tmp_path / "acme.py").write_text(re.search(r"```python\n(.*?)```", guide, re.S)[1])
    monkeypatch.setattr(_trainers, "__path__", [*_trainers.__path__, str(tmp_path)])
    monkeypatch.setitem(TRAINERS, "acme", ())
    monkeypatch.setitem(TARGETS, "acme", targets._load_targets()["acme"])

    def list_clips():
        return [Path(json.loads(line)["file"]).stem for line in (out / "clips.jsonl").read_text().splitlines()]

    dataset, out, clips = export_updates.three(tmp_path, footage, "acme")
    assert list_clips() == clips
    assert 'acme cache --data "$EXPORT/clips.jsonl"\nacme train --steps 500' in (out / "README.md").read_text()
    assert [row.faults for row in check(out, TARGETS["acme"], 9)] == [()] * 3
    assert "the trainer pads it" in str(next(check(out, TARGETS["acme"], 13)).faults[0])
    export_updates.decide(dataset, "drop", clips[0])
    assert "run acme cache again" in coded_footage.export(dataset, "acme")[1]
    assert list_clips() == clips[1:]


def test_no_folder_of_exports_is_crowded():
    assert max(Counter(file.parent for file in (ROOT / "faceloom/exports").rglob("*.py")).values()) <= 30


@pytest.mark.parametrize("trainer", [name for name, each in TARGETS.items() if not each.one_folder])
def test_a_recipe_states_its_memory_follows_the_export_and_saves_on_the_way(trainer, tmp_path):
    for clips, steps, epochs in ((2, 500, 250), (100, 1600, 16), (6000, 6000, 1)):
        readme = write_readme(tmp_path, trainer, clips)
        run = "".join(
            re.findall(r"```bash(.*?)```", readme, re.S) + [each.read_text() for each in tmp_path.glob("train.*")]
        )
        num_batches = 8 if trainer == "musetalk" else 1  # It counts the batches of each optimizer step.
        assert re.search(rf"(max_train_steps|max_steps| steps)[ =:]+{steps * num_batches}\b|num_epochs {epochs}\b", run)
        assert int(
            re.search(
                r"(?:save_every\w*|save_steps|checkpointing_steps|ckpt_every_steps|save_ckpt_steps|interval)[ =:]+(\d+)",
                run,
            )[1]
        ) <= (steps / 10 if trainer == "videox-fun" else 200 * num_batches)
        assert re.search(r"## GPU memory\n\n.*(an estimate|trainer's authors|unknown)", readme)
        assert "resume" in readme
        assert re.search(r"## Disk space\n\n.*(\d GB in total|unknown)", readme)
        assert re.search(r"commit (\w+)", readme)[1] in (ROOT / "docs/design/status.md").read_text("utf-8")


@pytest.mark.parametrize(
    ("trainer", "file", "line"),
    [
        ("ai-toolkit", "train.yaml", "save_every: 100\n        max_step_saves_to_keep: 40\n"),
        ("ltx2", "train.yaml", "keep_last_n: -1"),
        ("videox-fun", "README.md", "--checkpointing_steps=400 --save_state --resume"),
        ("diffusion-pipe", "train_high.toml", "max_t = 1.0\nshift = 12\n"),
    ],
)
def test_an_export_of_any_revision_keeps_all_loras_and_reaches_the_highest_noise(
    trainer, file, line, tmp_path, monkeypatch
):
    write_readme(tmp_path, trainer, 250)
    assert line in (tmp_path / file).read_text()
    monkeypatch.setitem(TARGETS, trainer, ExportRecord(dataset="", trainer=trainer, frames=81, caption="").target)
    write_readme(tmp_path, trainer, 250)
    assert line in (tmp_path / file).read_text()


@pytest.mark.parametrize(
    ("control", "size", "gib"), [((), (832, 480), 52.4), ((), (1280, 720), 83.0), (["landmarks"], (832, 480), 57.4)]
)
def test_musubis_memory_is_what_its_own_model_allocates(control, size, gib, tmp_path):
    readme = write_readme(tmp_path, "musubi", size=size, control=control)
    assert int(re.search(r"needs (\d+) GiB", readme)[1]) == round(gib)
    rows = dict(re.findall(r"\| (\d+) GB \| (.*) \|", readme))
    assert (rows["80"] == "nothing") == (gib < 80)
    assert ("does not fit" if gib > 80 else "--blocks_to_swap") in rows["24"]
    assert int(re.search(r"(\d+) GiB", rows["48"])[1]) < 44


def test_musubi_generates_with_the_experts_that_it_has_trained(tmp_path):
    low, high, generate = map(read_options, re.findall(r".*--dit .*", write_readme(tmp_path, "musubi")))
    assert [each[f"--{end}_timestep"] for each in (low, high) for end in ("min", "max")] == ["0", "875", "875", "1000"]
    for training, ending in ((low, ""), (high, "_high_noise")):
        assert generate[f"--dit{ending}"] == training["--dit"]
        assert (
            generate[f"--lora_weight{ending}"] == f"{training['--output_dir']}/{training['--output_name']}.safetensors"
        )


def test_videox_fun_and_diffusion_pipe_train_both_experts(tmp_path):
    readme = write_readme(tmp_path, "videox-fun", control=["landmarks"])
    folders = dict(re.findall(r"--boundary_type=(\w+) --output_dir=(\w+)", readme))
    assert f'lora_path = "{folders["low"]}/checkpoint-1600/' in readme
    assert f'lora_high_path = "{folders["high"]}/checkpoint-1600/' in readme
    names = re.findall(r'--config "\$EXPORT/(.*)"', write_readme(tmp_path, "diffusion-pipe"))
    low, high = (tomllib.loads((tmp_path / name).read_text()) for name in names)
    assert [each["model"][end] for each in (low, high) for end in ("min_t", "max_t")] == [0, 0.875, 0.875, 1]
    assert low["output_dir"] != high["output_dir"]


@pytest.mark.parametrize("size", [*TARGETS["musubi"].sizes["480p"], *TARGETS["musubi"].sizes["720p"], (720, 480)])
def test_musubis_inference_rounds_to_the_size_of_the_clips(size, tmp_path):
    readme = write_readme(tmp_path, "musubi", size=size, control=["landmarks"])
    area, ratio = math.prod(map(int, re.search(r"--video_size (\d+) (\d+)", readme).groups())), size[1] / size[0]
    assert (math.sqrt(area / ratio) // 16 * 16, math.sqrt(area * ratio) // 16 * 16) == size


@pytest.mark.parametrize(
    ("model", "count", "one"), [("wan", 14, "musubi"), ("Wan2.2", 14, "nemo"), ("h3", 3, "musubi:h3")]
)
def test_the_name_of_a_model_is_answered_with_its_trainers(model, count, one):
    with pytest.raises(UserError, match="is a model, not a trainer") as raised:
        target_of(model, None)
    names = str(raised.value).split("trainers: ")[1].split(", ")
    assert (len(names), one in names) == (count, True)
