import json
import re
import subprocess
import sys
import tempfile

import pytest
import typer

import faceloom
from faceloom import cli, config
from faceloom.errors import CheckFailed, UserError
from faceloom.weights import models
from tests.s3 import BUCKET, SECRET_KEY, needs_key
from tests.weights.conftest import CONTENT


def every_command() -> list[tuple[str, ...]]:
    commands = typer.main.get_command(cli.make_app()).commands.items()
    return [(name, *inner) for name, command in commands for inner in _of_group(command) or [()]]


def _of_group(command: object) -> list[tuple[str]]:
    return [(name,) for name, inner in getattr(command, "commands", {}).items() if not inner.hidden]


def test_version(run):
    assert run("--version") == (0, f"faceloom {faceloom.__version__}\n", "")


@pytest.mark.parametrize("command", every_command(), ids=" ".join)
def test_every_help_has_an_example(run, command):
    code, out, _ = run(*command, "--help")
    assert code == 0
    assert "Example" in out
    assert "faceloom " + " ".join(command) in out.split("Example", 1)[1]


@pytest.mark.parametrize(
    "names",
    [names for names in every_command() if names[0] not in ("models", "settings", "doctor", "demo")],
    ids=" ".join,
)
def test_a_command_given_no_more_than_it_requires_says_what_is_missing(run, tmp_path, monkeypatch, names):
    monkeypatch.chdir(tmp_path)
    command = typer.main.get_command(cli.make_app())
    for name in names:
        command = command.commands[name]
    arguments = []
    for parameter in command.params:
        if parameter.required:
            # A layout of `export`, and to all others the name of a file that is not there.
            arguments += [*(parameter.opts[:1] if parameter.param_type_name == "option" else []), "release"]
    code, _, error = run(*names, *arguments)
    assert (code, error.partition(":")[0]) in {(2, "error"), (1, "failed")}


def test_help_shows_commands_in_the_order_of_their_use_and_flags_without_a_value(run):
    _, out, _ = run("--help")
    commands = re.findall(r"^│ ([a-z][a-z-]+)  ", out, re.MULTILINE)
    assert commands[0] == "build"
    assert commands.index("ingest") < commands.index("encode") < commands.index("train") < commands.index("curate")
    assert "─ Commands ─" not in out, "a command belongs to no task"
    assert {name for name, *_ in every_command()} == set(commands)
    for command in (("--help",), ("curate", "--help"), ("models", "list", "--help")):
        assert "<bool>" not in run(*command)[1]


def test_the_help_of_build_groups_its_options(run):
    panels = re.findall(r"╭─ (.*?) ─(.*?)╰", run("build", "--help")[1], re.DOTALL)
    options = {heading: re.findall(r"^│[ *]{1,4}(--[a-z-]+)", text, re.MULTILINE) for heading, text in panels}
    assert options["Options"] == [
        "--out",
        "--column",
        "--address",
        "--reuse",
        "--retry-failed",
        "--repair",
        "--restore",
        "--help",
    ], "an option has no heading"
    assert options["Estimate the cost, or do a trial run"] == ["--plan", "--sample", "--machine", "--hours", "--limit"]
    assert "Estimate the cost, or do a trial run" not in run("curate", "--help")[1]


@pytest.mark.parametrize("command", config.PARTS)
def test_every_setting_is_listed_with_its_value_and_its_meaning(run, command):
    code, out, _ = run("settings", command)
    assert code == 0
    lines = out.splitlines()
    assert [line for line in lines if not re.fullmatch(r"[a-z0-9_.]+=.*  # \S.*", line)] == []
    # Each line is one that --set takes back.
    settings = [part for line in lines for part in ("--set", line.partition("  # ")[0])]
    assert run("settings", command, *settings)[:2] == (0, out)


def test_settings_are_those_of_a_config_and_a_section_may_inherit_their_meaning(run):
    _, out, _ = run("settings", "curate", "--config", "cpu", "--set", "run.face.cpus=2")
    assert "flow.scale=0.3  # Factor by which frames are downscaled for RAFT" in out
    assert "run.face.cpus=2.0  # Number of CPUs that Ray reserves for each worker" in out


@pytest.mark.usefixtures("_fresh_interpreters")
def test_explain_reads_an_export_without_ray():
    code = (
        "import sys, faceloom.audit.explain; faceloom.add_ons.describe_differences\n"
        "print('faceloom.exports.outcomes' in sys.modules, 'ray' in sys.modules)"
    )
    assert subprocess.check_output([sys.executable, "-c", code], text=True).split() == ["True", "False"]


def test_each_command_can_be_loaded_alone():
    for name, command in typer.main.get_command(cli.make_app()).commands.items():
        assert typer.main.get_command(cli.make_app(name)).commands[name].help == command.help


def test_help_loads_no_heavy_package():
    code = "import sys, faceloom.cli; faceloom.cli.make_app()\n"
    code += "print(*sorted({'torch', 'ray', 'mediapipe', 'cv2', 'av'} & set(sys.modules)))"
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert result.stdout.strip() == ""


@pytest.mark.usefixtures("_fresh_interpreters")
def test_the_module_runs_as_the_command_does():
    result = subprocess.run(
        [sys.executable, "-m", "faceloom", "--version"], capture_output=True, text=True, check=False
    )
    assert (result.returncode, result.stderr) == (0, "")


def test_wrong_use_exits_2(run):
    code, _, err = run("modles")
    assert code == 2
    assert "modles" in err


TRAIN = ("train", "--data", "set", "--out", "run")
ONE = ("animate", "--checkpoint", "model", "--portrait", "a.png", "--driving", "b.mp4", "--out", "c.mp4")


@pytest.mark.parametrize(
    ("command", "told"),
    [
        ((*TRAIN, "--gpus", "2"), "--gpus has no effect without --plan"),
        ((*TRAIN, "--gpus", "2", "--gpu", "H100"), "--gpus and --gpu have no effect without --plan"),
        ((*TRAIN, "--workers", "1", "--address", "host:1"), "--address has no effect without --ray"),
        ((*ONE, "--address", "host:1"), "--address has no effect without --batch"),
        ((*ONE, "--log-file", "log"), "--log-file has no effect without --batch"),
    ],
)
def test_an_option_without_effect_is_told_with_what_gives_it_one_and_the_command_goes_on(
    run, monkeypatch, command, told
):
    def work(*_):
        raise UserError("at work")

    monkeypatch.setattr("faceloom.training.trainer.train", work)
    # Patch its importer too, which would otherwise keep the stand-in if this test is the first to import it.
    for module in ("pipeline_loader", "checkpoint"):
        monkeypatch.setattr(f"faceloom.animation.{module}.find_checkpoint", work)
    code, out, error = run(*command)
    assert (code, out, error.splitlines()) == (2, "", [f"note: {told}", "error: at work"])


def test_a_rank_of_another_launcher_starts_no_further_ranks(run, monkeypatch):
    monkeypatch.setenv("RANK", "0")
    monkeypatch.setattr("faceloom.training.trainer.train", lambda _: True)
    assert run(*TRAIN, "--workers", "2") == (0, "", "note: --workers has no effect without --ray\n")


def test_a_plan_is_for_as_many_gpus_as_the_run_has_workers(run, monkeypatch):
    def plan(_settings, gpus, kind, mfu, **_):
        raise UserError(f"{gpus} × {kind} at {mfu}")

    monkeypatch.setattr("faceloom.training.estimates.plan.plan", plan)
    assert "32 × A800" in run("train", "--plan", "--ray", "--workers", "32")[2]
    assert "32 × A800" in run("train", "--plan", "--gpus", "32")[2]
    assert "1 × H100 at 0.3" in run("train", "--plan", "--gpu", "H100", "--mfu", "0.3")[2]
    assert "32 × A800" in run("train", "--plan", "--workers", "32")[2]
    told = run("train", "--plan", "--ray", "--gpus", "1", "--workers", "32")[2]
    assert "note: this plan is for --gpus 1; --workers 32 has no effect on it" in told
    assert "error: 1 × A800" in told


@pytest.mark.parametrize(
    "key", ["curate.motion.mode", "encode.codec.kind", "train.stages.bsae.steps", "preview.sede", "animate.stpes"]
)
def test_a_misspelt_key_of_the_demo_is_told_before_it_begins(run, monkeypatch, tmp_path, key):
    monkeypatch.setattr(models, "fetch", lambda *_: pytest.fail("the demo has begun"))
    code, _, err = run("demo", "--out", tmp_path / "demo", "--set", f"{key}=3")
    assert code == 2
    assert key.split(".")[-1] in err or "bsae" in err
    assert not (tmp_path / "demo").exists()


@pytest.mark.parametrize(("error", "expected"), [(UserError, 2), (CheckFailed, 1)])
def test_errors_for_people_are_printed_whole_and_unformatted(run, monkeypatch, error, expected):
    text = "clip [bold]x[/bold] " + "long/" * 40 + "\n  second line"

    def fail(_name: str) -> None:
        raise error(text)

    monkeypatch.setattr(models, "locate", fail)
    code, out, err = run("models", "list")
    assert (code, out) == (expected, "")
    assert text in err


def test_a_machine_without_room_for_temporary_files_is_told_which_variable_names_some(run, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", None)
    monkeypatch.setattr(tempfile, "_candidate_tempdir_list", lambda: ["/absent"])
    monkeypatch.setattr(models, "locate", lambda _name: tempfile.gettempdir())
    code, _, err = run("models", "list")
    assert (code, err) == (2, "error: cannot write temporary files; set TMPDIR to a writable folder\n")


def test_fetch_then_verify_passes(run, registry):
    code, out, _ = run("models", "fetch")
    assert code == 0
    assert all(f"{name}: " in out for name in CONTENT)
    assert run("models", "verify")[0] == 0


def test_verify_fails_on_a_wrong_file_and_names_the_remedy(run, registry):
    path = models.fetch(["weights-a"])["weights-a"]
    path.write_bytes(b"rotten")
    code, out, err = run("models", "verify")
    assert code == 1
    assert "wrong file: weights-a" in out
    assert "faceloom models fetch weights-a" in err


def test_verify_of_a_named_file_fails_when_it_is_missing_but_verify_of_all_does_not(run, registry):
    assert run("models", "verify")[0] == 0
    assert run("models", "verify", "weights-b")[0] == 1


def test_list_as_json_gives_state_and_provenance(run, registry):
    models.fetch(["weights-b"])
    _, out, _ = run("models", "list", "--json")
    rows = {row["name"]: row for row in json.loads(out)}
    assert rows["weights-a"]["state"] == "not fetched"
    assert rows["weights-b"]["state"] == "ready"
    assert rows["weights-b"]["path"] == str(models.cache_folder() / registry["weights-b"].file)
    assert rows["siglip-so400m"]["hub_id"].startswith("google/")


def test_list_tells_what_the_user_has_to_supply_and_where_to_put_it(run, registry, tmp_path, monkeypatch):
    monkeypatch.setenv("FACELOOM_MODELS", str(tmp_path))
    (tmp_path / "flame").mkdir()
    (tmp_path / "flame" / "generic_model.pkl").write_bytes(b"a head")
    _, out, _ = run("models", "list", "--json")
    rows = {row["name"]: row for row in json.loads(out)}
    assert rows["flame"]["state"] == "ready"
    assert rows["flame"]["path"] == str(tmp_path / "flame" / "generic_model.pkl")
    assert rows["smirk-encoder"]["state"] == "supply it yourself"
    assert rows["smirk-encoder"]["put_at"] == str(tmp_path / "smirk" / "SMIRK_em1.pt")
    assert "Google Drive" in rows["smirk-encoder"]["source"]
    _, out, _ = run("models", "list")
    assert "supply it yourself" in out
    assert "no checksums" in out


def test_a_manifest_is_made_of_what_lies_behind_a_url_and_written_there(run, s3):
    s3.client().put_object(Bucket=BUCKET, Key="talks/a.mp4", Body=b"video")
    code, out, _ = run("ingest", "folder", "--root", "s3://footage/talks", "--out", "s3://footage/m.parquet")
    assert (code, out.splitlines()[0]) == (
        0,
        "s3://footage/m.parquet: 1 video, 0 of them identical to an earlier one",
    )
    assert "m.parquet" in s3.objects()


def test_a_storage_that_refuses_is_an_error_with_its_remedy_and_no_traceback(run, s3, monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "AKIAWRONGWRONGWRONG0")
    with s3.fault(".", needs_key):
        for arguments in (
            ("status", "s3://footage/set"),
            ("verify", "s3://footage/set"),
            ("curate", "--manifest", "s3://footage/m.parquet", "--out", "s3://footage/set", "--plan"),
            ("ingest", "folder", "--root", "s3://footage/talks", "--out", "s3://footage/m.parquet"),
        ):
            code, out, err = run(*arguments)
            assert code in (1, 2), arguments
            assert "AWS_ACCESS_KEY_ID" in out + err, arguments
            assert not any(secret in out + err for secret in ("AKIAWRONG", SECRET_KEY, "Traceback")), arguments


def test_a_url_with_a_password_is_refused_where_it_is_given(run):
    code, _, err = run("status", "s3://AKIAXYZ:hunter2@bucket/set")
    assert code == 2
    assert "in the environment" in err
    assert "hunter2" not in err


def test_a_url_where_only_a_folder_will_do_is_refused(run):
    for arguments in (("inspect", "dataset", "--out", "s3://b/x"),):
        code, _, err = run(*arguments)
        assert (code, "this machine" in err) == (2, True)


@pytest.mark.parametrize(
    ("typed", "hint"),
    [
        ("export demo --for musubi", "export-clips"),
        ("search demo smile", "faceloom add"),
        ("landmarks retarget talk.MOV me.jpg", "swap them"),
    ],
)
def test_a_usual_slip_is_answered_with_its_fix(run, typed, hint):
    code, _, error = run(*typed.split())
    assert (code, hint in error) == (2, True)
