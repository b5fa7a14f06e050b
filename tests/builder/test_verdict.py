"""What a scheduler reads of a build: its summary, its exit code and its log. No cluster starts."""

import json
import logging
import re
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from faceloom.builder import runner
from faceloom.builder.progress import BuildStep
from faceloom.builder.result import BuildResult, ExportSummary
from faceloom.builder.summary.verdict import BuildSuccessLimits
from faceloom.errors import UserError
from faceloom.runtime import logs
from faceloom.shards.contents.erasure import _mentions_any
from tests.builder import finished_build, stand_in_builds
from tests.builder.stand_in_builds import fail

studio, build = stand_in_builds.studio, finished_build.build
LOG = Path("reviewed/dataset/telemetry/build.jsonl")


@pytest.fixture(autouse=True)
def _log_as_before():
    yield
    logs.set_up()


def parse(text):
    return [json.loads(line) for line in text.splitlines()]


def test_json_has_the_figures_of_the_text_and_nothing_else_is_on_standard_output(build, monkeypatch):
    inspect = runner.collect_sample_notes
    monkeypatch.setattr(
        runner, "collect_sample_notes", lambda setup: sys.stdout.write("a library\n") and inspect(setup)
    )
    code, out, text = build("--json")
    summary = json.loads(out)
    assert (code, summary["error"], "nothing to curate" in text) == (0, None, True)
    assert f" {summary['samples']} samples in " in text
    assert summary["export"]["clips"] == len([*Path(summary["paths"]["export"]).glob("videos/*.mp4")]) > 0
    assert f"{summary['export']['left_out']} excluded, {summary['export']['failed']} failed" in text
    assert summary["clips"] == summary["kept"] + summary["rejected"] + summary["failed"]
    assert summary["seconds_in"] == pytest.approx(
        summary["seconds_out"] + sum(each["seconds"] for each in summary["reasons"] + summary["failures"])
    )
    assert text.endswith(f"next: {summary['next']}\n")
    notes = re.findall(r"^ *note: (.*)", text.removeprefix(finished_build.REPEATED), re.MULTILINE)
    assert [note.partition("\n")[0] for note in summary["notes"]] == notes != []

    lines = parse(LOG.read_text())
    assert [BuildStep(line["step"]).label for line in lines if "step started" in line["message"]] == re.findall(
        r"^step \d+ of \d+: (.*)", text, re.MULTILINE
    )
    assert (lines[-1]["level"], lines[-1]["samples"]) == ("info", summary["samples"])


def test_limits_fail_a_stored_build_and_may_change(studio, run, monkeypatch):
    fail(studio, monkeypatch, "EmptyFileError", ["a.mp4", "b.mp4"])
    studio.decided, studio.read = [], []
    command = "build", studio.footage, "--out", studio.out, *(f"--set={each}" for each in stand_in_builds.SETTINGS)
    code, out, error = run(*command, "--json", "--max-failed", "0.5")
    told = "the fraction of failed videos is 0.667 (2 of 3), above --max-failed 0.5"
    assert (code, json.loads(out)["error"], error.endswith(f"failed: {told}\n")) == (1, told, True)
    assert [(each["name"], each["clips"]) for each in json.loads(out)["failures"]] == [("EmptyFileError", 2)]
    last = parse((studio.dataset / "telemetry/build.jsonl").read_text())[-1]
    assert (last["level"], last["failed"]) == ("error", 2)
    assert run(*command, "--max-failed", "0.7")[0] == run(*command)[0] == 0
    code, _, error = run(*command, "--min-yield", "0.1")
    assert (code, "the yield is 0 (" in error, len(studio.decided)) == (1, True, 3)


NONE = BuildResult(*[Path()] * 4, 10, 0, 1, 9, 0, None, 0.0, 0.0, ())


@pytest.mark.parametrize(
    ("limits", "changes", "failed_exports", "told"),
    [
        (BuildSuccessLimits(0.1), {}, 0, "yield is 0 (0.0 of 0.0 s), below --min-yield 0.1"),
        (BuildSuccessLimits(0, 0.9), {}, 0, None),
        (BuildSuccessLimits(1), {"seconds_in": 0.1 + 0.2, "seconds_out": 0.3}, 0, None),
        (BuildSuccessLimits(0.5), {"seconds_in": 1e4, "seconds_out": 4999.0}, 0, "yield is 0.4999 "),
        (BuildSuccessLimits(None, 0), {"failed": 0, "clips": 0}, 0, None),
        (BuildSuccessLimits(None, 0.2), {"failed": 0}, 1, "in the export is 0.25 (1 of 4)"),
    ],
)
def test_a_limit_is_broken_only_beyond_its_value(limits, changes, failed_exports, told):
    breaches = limits.list_breaches(replace(NONE, **changes), ExportSummary(3, [], 5, failed_exports))
    assert [told in each for each in breaches] == [True] * bool(told)


@pytest.mark.parametrize("more", [("--min-yield", "20"), ("--max-failed", "nan"), ("--plan", "--json")])
def test_wrong_options_are_refused_before_any_work(run, tmp_path, more):
    code, out, error = run("build", tmp_path, "--out", tmp_path / "out", *more)
    assert (code, out, more[0] in error, [*tmp_path.iterdir()]) == (2, "", True, [])


def test_an_error_is_an_error_line_among_json_lines(build, monkeypatch):
    def refuse(*_):
        raise UserError("no room")

    monkeypatch.setattr(runner, "_update_export", refuse)
    with monkeypatch.context() as patch:
        patch.setenv("FACELOOM_LOG", "json")
        code, out, error = build("--json")
    assert (code, out) == (2, "")
    for lines in (parse(error.removeprefix(finished_build.REPEATED)), parse(LOG.read_text())):
        assert (lines[-1]["level"], "no room" in lines[-1]["message"]) == ("error", True)


def test_a_program_without_logging_gets_no_line_for_a_failed_clip(capsys):
    logging.lastResort.handle(logging.makeLogRecord({"msg": "a.mp4 failed"} | logs.JSON_ONLY))
    logging.lastResort.handle(logging.makeLogRecord({"msg": "a worker is lost"}))
    assert capsys.readouterr().err == "a worker is lost\n"


def test_a_takedown_erases_an_error_that_names_the_source():
    line = json.dumps({"level": "error", "message": "build ended (UserError: né.mp4 has changed)"})
    assert [_mentions_any(line, {"3f2a"}, {source}, []) for source in ("né.mp4", "b.mp4")] == [True, False]
