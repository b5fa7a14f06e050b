"""The steps of a build and its summary. The build is curated already, so no cluster starts."""

import io
import re
from collections import Counter
from pathlib import Path
from unittest.mock import Mock

import pytest
from rich.console import Console

from faceloom.builder import runner
from faceloom.builder.progress import BuildStep, StepDisplay
from faceloom.builder.steps.copies import describe_copies
from faceloom.errors import UserError
from tests.builder import finished_build
from tests.builder.finished_build import REPEATED

build = finished_build.build


@pytest.mark.parametrize(("more", "hidden"), [((), {BuildStep.CHOICE}), (("--person", "first"), set())])
def test_a_log_has_one_numbered_line_for_each_step(build, more, hidden):
    code, told, _ = build(*more)
    names = [
        step.label
        for step in BuildStep
        if step
        not in {
            BuildStep.TRANSCRIPTS,
            BuildStep.SEARCH,
            BuildStep.CATALOGUE,
            BuildStep.STILLS,
            BuildStep.TRIMS,
            *hidden,
        }
    ]
    expected = [f"step {place} of {len(names)}: {name}" for place, name in enumerate(names, 1)]
    assert (code, re.findall(r"^step .*", told, re.MULTILINE)) == (0, expected)
    assert "\x1b" not in told


def test_the_summary_goes_from_the_yield_to_the_next_command(build):
    summary = build()[1].partition("\n\n")[2]
    subjects = ["Input:", "Output:", "People:", "Selected:", "Captions:", "Report:", "duplicate", "dropped in review"]
    subjects += ["export: ", "see: ", "next: "]
    assert sorted(subjects, key=summary.index) == subjects


def test_a_refused_export_is_the_last_step_named_and_the_page_is_written(build, monkeypatch):
    def refuse(*_):
        raise UserError("refused")

    monkeypatch.setattr(runner, "_update_export", refuse)
    code, told, error = build()
    assert (code, error) == (2, f"{REPEATED}error: refused\n")
    assert told.endswith(": exporting\n")
    assert Path("reviewed/audit.html").is_file()


def test_a_quiet_build_prints_nothing_and_spends_no_time_on_the_summary(build, monkeypatch):
    monkeypatch.setattr("faceloom.cli.build.text_console", lambda: Console(quiet=True, force_terminal=True))
    monkeypatch.delattr(runner, "_try_other_settings")
    monkeypatch.delattr(runner, "collect_sample_notes")
    assert build() == (0, "", REPEATED)
    assert Path("reviewed/audit.html").is_file()


def test_a_log_gets_a_count_every_ten_seconds(monkeypatch):
    written, clock = io.StringIO(), [0]
    monkeypatch.setattr("faceloom.builder.progress.time.monotonic", lambda: clock[0])
    steps = StepDisplay(Console(file=written, width=20))

    def work():
        for clock[0] in (9, 11, 12, 22):
            steps.report_progress(clock[0], 30)

    steps.run(BuildStep.COPIES, work)
    assert written.getvalue().splitlines()[1:] == [
        f"finding duplicate footage: {done} of 30 blocks" for done in (11, 22)
    ]


def test_programs_still_get_the_stored_name_of_a_step_with_another_label(caplog):
    job, written = Mock(), io.StringIO()
    with caplog.at_level("INFO", "faceloom"):
        StepDisplay(Console(file=written), job=job).announce(BuildStep.PEOPLE)
    job.update_state.assert_called_once_with(step="sorting faces into people")
    assert [record.step for record in caplog.records] == ["sorting faces into people"]
    assert "clustering faces by identity" in written.getvalue()


def test_a_terminal_gets_the_place_and_the_count_at_once(monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    written = io.StringIO()
    steps = StepDisplay(
        Console(file=written, force_terminal=True), hidden=set(BuildStep) - {BuildStep.LIST, BuildStep.COPIES}
    )
    steps.run(BuildStep.COPIES, steps.report_progress, 3, 30)
    assert "step 2 of 2: finding duplicate footage" in written.getvalue()
    assert "finding duplicate footage: 3 of 30 blocks" in written.getvalue()


def test_the_largest_copies_are_named_and_the_others_counted():
    lines = describe_copies(Counter({(f"{samples}.mp4", "best.mp4"): samples for samples in range(1, 8)}))
    assert "exclude 28 samples" in lines[0]
    assert "7.mp4 is a duplicate of best.mp4 (7 samples)" in lines[1]
    assert "and 3 more" in lines[-2]
