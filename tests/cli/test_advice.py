"""Printed advice works for the command that it is meant for, and is formed in one place."""

import ast
import json
import re
import shlex
from functools import cache
from importlib import import_module
from pathlib import Path

import pytest
import typer

from faceloom import config
from faceloom.builder.recipe import BuildRecipe
from faceloom.cli import doctor, make_app
from faceloom.cli import settings as settings_command
from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.host import installation, machine
from faceloom.host.machine import Gpu
from faceloom.host.messages.advice import Suggestion
from faceloom.shards.dataset import DatasetRecord
from faceloom.splits import next_steps as _next_steps
from faceloom.splits.people_needed import MIN_PREVIEW_PEOPLE
from faceloom.training.config import EncodeConfig
from faceloom.training.encoding.plan import prepare_encode_plan
from tests import videos
from tests.curation.ledgers import decided, write_whole_dataset
from tests.training.datasets import write_base

ROOT = Path(__file__).parents[2]
PACKAGES = ("faceloom", "curation", "shards", "landmarks", "training", "evaluation", "animation")
ADVICE_MODULE = "faceloom/host/messages/advice.py"
_CONFIGS = {"curate": "faceloom.curation.config:CurationConfig", **settings_command._CONFIGS}
SETTINGS_OF = {"build": "curate", "add": "curate", "measure": "curate", "what-if": "curate", "app": "animate"}
"""The command whose settings another one takes, where that is not itself."""
UNKNOWN = "\N{HORIZONTAL ELLIPSIS}"
"""Stands for a part of a message that is known only at run time."""


def spell(node):
    """Return the text of a string literal, or the command of a call of ``format_command``, or else None."""
    if isinstance(node, ast.Constant):
        return node.value if isinstance(node.value, str) else None
    if isinstance(node, ast.FormattedValue):
        return spell(node.value)
    if isinstance(node, ast.JoinedStr):
        return "".join(spell(part) or UNKNOWN for part in node.values)
    if isinstance(node, ast.Call) and getattr(node.func, "id", "") == "format_command":
        return " ".join(["faceloom", *(spell(argument) or UNKNOWN for argument in node.args)])
    return None


def iter_texts(node, is_help=False):
    """Yield each text under ``node`` with whether it is help. Docstrings count as help."""
    if (text := spell(node)) is not None:
        yield text, is_help
        return
    is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
    is_help = is_help or is_docstring or getattr(node, "arg", None) in ("help", "epilog")
    for child in ast.iter_child_nodes(node):
        yield from iter_texts(child, is_help)


@pytest.fixture(scope="module")
def texts():
    """The file, the text and whether it is help, of each string in the source that may be advice."""
    return [
        (str(file.relative_to(ROOT)), text, is_help)
        for package in PACKAGES
        for file in (ROOT / package).rglob("*.py")
        if re.search(
            r"faceloom [a-z]|format_command|--set|--config|(next|try|see): ", source := file.read_text("utf-8")
        )
        for text, is_help in iter_texts(ast.parse(source))
    ]


@cache
def list_setting_keys(command):
    module, _, name = _CONFIGS[SETTINGS_OF.get(command, command)].partition(":")
    return config._list_keys(getattr(import_module(module), name))


def has_setting(command, key):
    """Keys below a free-form section, such as ``measures``, count as long as the section exists."""
    keys = list_setting_keys(command)
    return key in keys or key.partition(".")[0] in {"measures", "stages"} & {name.partition(".")[0] for name in keys}


def find_faults(text, root):
    """Yield what is wrong with the commands, settings and packaged configs that ``text`` mentions."""
    for key in re.findall(r"--set[ =]['\"]?([a-z_][a-z_0-9.]*)=", text):
        if key != "key" and not any(has_setting(command, key) for command in _CONFIGS):
            yield f"no command has the setting {key}"
    for name in re.findall(r"--config ([a-z_0-9]+)(?![\w./])", text):
        if "_" in name and name not in config._list_packaged_configs():  # Other words may be the rest of a sentence.
            yield f"there is no config {name}"

    # A command ends at a punctuation mark, or where the next one begins.
    for line in re.findall(r"(?<![\w./-])faceloom ([a-z][a-z-]*\b(?:(?!faceloom |[.,:]\s)[^`;\n)\"])*)", text):
        name, *words = line.split()
        if (command := root.commands.get(name)) is None:
            if words[:1] != ["import"] and (not words or "--" in line):
                yield f"there is no command {name}"
            continue
        if subcommands := getattr(command, "commands", None):
            # A subcommand that is not named may be any of them.
            candidates = [subcommands[words[0]]] if words and words[0] in subcommands else subcommands.values()
        else:
            candidates = [command]
        options = {"--help"} | {o for each in candidates for p in each.params for o in (*p.opts, *p.secondary_opts)}
        yield from (
            f"{name} has no {flag}" for flag in re.findall(r"(?<!\S)--[a-z][a-z-]*", line) if flag not in options
        )
        if (part := SETTINGS_OF.get(name, name)) in _CONFIGS:
            for key in re.findall(r"--set[ =]['\"]?([a-z_][a-z_0-9.]*)=", line):
                if not has_setting(name, key):
                    yield f"{name} has no setting {key}"
            for source in re.findall(r"--config ([a-z_0-9]+)(?![\w./])", line):
                if source not in config._list_packaged_configs() or not config.packaged_settings(source, part):
                    yield f"the config {source} has no settings for {name}"


@pytest.mark.parametrize(
    "text",
    [
        "run: faceloom biuld x --out y",
        "run: faceloom build x --replace",
        "run: faceloom shards repack x --plan-it",
        "run: faceloom train --set flow.scale=1",
        "add --set flow.sacle=1",
        "run: faceloom train --config cpu",
        "encode with --config skyreels_a2",
    ],
    ids=range(7),
)
def test_wrong_advice_is_noticed(text):
    assert list(find_faults(text, typer.main.get_command(make_app())))


def test_every_command_option_setting_and_config_in_a_message_exists(texts):
    root = typer.main.get_command(make_app())
    texts = [*texts, *((ADVICE_MODULE, suggestion.format(), False) for suggestion in Suggestion)]
    assert sum("faceloom " in text for _, text, _ in texts) > 300
    assert [f"{file}: {fault}" for file, text, _ in texts for fault in find_faults(text, root)] == []


def test_only_the_advice_module_forms_these_lines_or_names_a_packaged_config(texts):
    names = "|".join(config._list_packaged_configs())
    pattern = re.compile(rf"^(next|try|see): +\S|--config ({names})\b(?!\.)", re.MULTILINE)
    found = [(file, text) for file, text, is_help in texts if not is_help and pattern.search(text)]
    assert [(file, text) for file, text in found if file != ADVICE_MODULE] == []


@pytest.mark.parametrize("suggestion", Suggestion, ids=lambda suggestion: suggestion.name)
def test_the_settings_of_each_suggestion_load_for_its_command(suggestion, run):
    command, *options = suggestion.value
    settings = [word for pair in zip(options[::2], options[1::2], strict=True) if pair[0] != "--layer" for word in pair]
    code, _, error = run("settings", command, *settings)
    assert (code, error) == (0, "")


@pytest.fixture
def _on_cpus(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("RAY_ADDRESS", raising=False)
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)
    monkeypatch.setattr(machine, "gpus", tuple)
    monkeypatch.setattr(doctor, "map_in_subprocesses", lambda *_: [([], [])])


def add_gpu(monkeypatch):
    monkeypatch.setattr(machine, "gpus", lambda: (Gpu("NVIDIA A800", 81920, 81000, "580.65"),))
    monkeypatch.setattr(installation, "cuda_fault", lambda _: None)
    node = {"CPU": 16.0, "GPU": 1.0, "memory": 2.0**37}
    monkeypatch.setattr("faceloom.runtime.nodes.predicted_resources.predict_node_resources", lambda _: [node])


def list_commands(text):
    """Return the arguments of each command that ends a line of ``text``."""
    return [shlex.split(line, comments=True) for line in re.findall(r": +faceloom (.*)", text)]


def succeed(run, *arguments):
    code, output, error = run(*arguments)
    assert code == 0, error
    return output


@pytest.fixture
def footage(tmp_path):
    videos.write(file := tmp_path / "a.mp4", [videos.numbered(at) for at in range(30)], rate=5)
    write_manifest([Clip("set", "a.mp4", str(file))], tmp_path / "a.parquet")
    return file


def plan_build(run, footage, *options):
    """Return the plan of a large build, and its throughput in hours of footage per hour."""
    plan = succeed(run, "build", footage, "--out", "out", "--plan", "--hours", 10, *options)
    return plan, float(re.search(r"([\d.]+) h of footage per hour", plan)[1])


@pytest.mark.usefixtures("_on_cpus")
def test_doctors_advice_makes_the_command_that_it_names_cheaper(run, footage):
    advice = json.loads(succeed(run, "doctor", "--json"))["expect"]
    ((name, *options),) = list_commands(advice["build"])
    assert name == "build"
    assert plan_build(run, footage, *options)[1] > plan_build(run, footage)[1]


@pytest.mark.usefixtures("_on_cpus")
def test_the_flow_goes_to_the_gpu_without_an_option(run, footage, monkeypatch):
    add_gpu(monkeypatch)
    plan = succeed(run, "curate", "--manifest", "a.parquet", "--out", "out", "--plan")
    assert "raft-large, scale 0.5" in plan
    assert "runs on CPUs" not in plan
    assert "optical flow on GPUs" in plan_build(run, footage)[0]


@pytest.mark.usefixtures("_on_cpus")
@pytest.mark.parametrize("name", ["cpu", "quick"])
def test_a_config_for_speed_does_not_slow_a_build_down(run, footage, name):
    assert plan_build(run, footage, "--config", name)[1] == plan_build(run, footage)[1]


def make_dataset(root, *overrides):
    """Write a small dataset with the settings of a build."""
    write_base(root, [(True,)])
    settings = config.values(BuildRecipe(overrides=overrides).make_config())
    DatasetRecord.load(root).model_copy(update={"config": settings}).save(root)
    return root


def start_layer(command):
    """Leave the record with which the ``encode`` command starts its layer. This raises if the command is refused."""
    options = dict(zip(command[2::2], command[3::2], strict=True))
    settings = config.load(EncodeConfig, options["--config"], [options["--set"]] if "--set" in options else [])
    plan = prepare_encode_plan(settings, Path(command[1]), options.get("--layer", "latents"), is_shown=True)
    plan.record.save(plan.dataset)


@pytest.mark.usefixtures("_on_cpus")
@pytest.mark.parametrize("order", [1, -1], ids=["as printed", "reversed"])
@pytest.mark.parametrize(("backend", "recipe"), [("mediapipe", "skyreels_a1_mediapipe"), ("smirk", "skyreels_a1")])
def test_the_commands_for_the_full_model_and_the_preview_work_one_after_the_other(
    run, tmp_path, monkeypatch, order, backend, recipe
):
    dataset = make_dataset(tmp_path / "my data", f"landmarks.backend={backend}")
    lines = _next_steps.advise_on_preparing(dataset)
    full, preview = commands = list_commands("\n".join(lines))
    assert (full[full.index("--config") + 1], preview[-1]) == (recipe, "preview")
    with monkeypatch.context() as patch:
        add_gpu(patch)
        for command in commands[::order]:
            succeed(run, *command, "--plan")
            start_layer(command)
        assert list_commands(_next_steps.advise_on_preparing(dataset)[-1]) == [full], "on GPUs, it resumes that layer"
    assert _next_steps.advise_on_preparing(dataset) == lines, "a later build resumes both layers"


@pytest.mark.usefixtures("_on_cpus")
@pytest.mark.parametrize("setting", ["layout=ref1+48", "landmarks.style=fye", "landmarks.mode=relative"])
def test_the_next_command_avoids_a_layer_that_the_preview_cannot_use(run, tmp_path, setting):
    dataset = make_dataset(tmp_path / "data")
    start_layer(["encode", dataset, "--config", "stand_in", "--set", setting])
    (command,) = list_commands(_next_steps.advise_on_preparing(dataset)[-1])
    assert "--layer" in command
    succeed(run, *command, "--plan")


@pytest.mark.usefixtures("_on_cpus")
def test_the_full_model_first_gets_the_flow_and_tokens_that_a_build_has_skipped(tmp_path):
    dataset = make_dataset(tmp_path / "data", "flow.model=none", "face.encoder=none")
    full, preview = list_commands("\n".join(_next_steps.advise_on_preparing(dataset)))
    assert (full, preview[0]) == (["add", str(dataset), "flow", "face-tokens"], "encode")


def test_the_copied_defaults_are_those_of_encode():
    assert _next_steps._ENCODING_DEFAULTS.items() <= config.leaves(EncodeConfig().deciding).items()


@pytest.mark.usefixtures("_on_cpus")
@pytest.mark.parametrize("num_people", [MIN_PREVIEW_PEOPLE - 1, MIN_PREVIEW_PEOPLE])
def test_nobody_is_sent_to_the_preview_without_knowing_that_it_has_too_few_people(tmp_path, monkeypatch, num_people):
    write_whole_dataset(dataset := tmp_path / "data", [[decided(number) for number in range(num_people)]])
    advice = "\n".join(_next_steps.advise_on_preparing(dataset))
    is_enough = num_people >= MIN_PREVIEW_PEOPLE
    assert advice.endswith("--config preview")
    assert (f"only {num_people} people" in advice) != is_enough

    monkeypatch.setattr("faceloom.splits.in_place.split_in_place", lambda *_: True)
    command = _next_steps.suggest_training(dataset, "latents", config.load(EncodeConfig, "preview").deciding)
    assert f"--hold-out-people {0.5 if is_enough else 0.1} " in command
