"""A run keeps what it has printed in ``log.jsonl``, and ``status`` shows the warnings among it."""

import json
import logging

import pytest

from faceloom.errors import UserError
from faceloom.runtime.logs import NOTE
from faceloom.training.runs.state import RunStateWriter
from faceloom.training.runs.status import describe_status, read_status
from tests.training.runs import made_up_runs

folder = made_up_runs.folder
logger = logging.getLogger("faceloom.anywhere")


def read_log(folder):
    return [
        (line["level"], line["message"]) for line in map(json.loads, (folder / "log.jsonl").read_text().splitlines())
    ]


def test_the_log_continues_over_attempts_and_has_the_error_that_ended_one(folder):
    def fail():
        logger.warning("first")
        raise UserError("no room")

    with pytest.raises(UserError), RunStateWriter(folder, is_leader=True).recording(resume=True):
        fail()
    with RunStateWriter(folder, is_leader=True).recording(resume=True):
        logger.info("second")
    logger.warning("after the run")
    assert read_log(folder) == [("warning", "first"), ("critical", "no room"), ("info", "second")]
    assert [warning["message"] for warning in read_status(folder)["warnings"]] == ["first"]


def test_a_refused_start_writes_no_log_and_a_new_run_gets_its_first_lines(tmp_path):
    with RunStateWriter(tmp_path, is_leader=True).recording(resume=False):
        logger.warning("refused")
    assert not list(tmp_path.iterdir())

    writer = RunStateWriter(tmp_path, is_leader=True)
    with writer.recording(resume=False):
        logger.warning("before the folder is claimed")
        made_up_runs.write_run(tmp_path)
    with RunStateWriter(tmp_path, is_leader=True).recording(resume=False):
        logger.warning("a second start")
    assert read_log(tmp_path) == [("warning", "before the folder is claimed")]


@pytest.mark.parametrize(("content", "is_ours"), [('{"mine": 1}\n', False), ('{"time": "2027-01', True), ("", True)])
def test_a_users_file_is_left_alone_and_a_cut_line_costs_no_other(tmp_path, caplog, content, is_ours):
    (made_up_runs.write_run(tmp_path) / "log.jsonl").write_text(content)
    with RunStateWriter(tmp_path, is_leader=True).recording(resume=True):
        logger.warning("new")
    assert len(read_status(tmp_path)["warnings"]) == is_ours
    assert ((tmp_path / "log.jsonl").read_text() == content) == ("will not write a log" in caplog.text) == (not is_ours)


def test_neither_repetitions_nor_notes_push_a_warning_out_of_the_status(tmp_path):
    with RunStateWriter(made_up_runs.write_run(tmp_path), is_leader=True).recording(resume=True):
        logger.warning("the model ignores \x1b[2Jthe lips")
        for step in range(100):
            logger.warning("step %d is skipped: the loss of %x7f is not finite", step, step)
        for letter in "abcdefghij":
            logger.log(NOTE, "remark %s", letter)
    lines = [line.partition(" (20")[0] for line in describe_status(read_status(tmp_path))]
    assert r"warning: the model ignores \x1b[2Jthe lips" in lines
    assert [line for line in lines if "skipped" in line] == [
        "warning: step 99 is skipped: the loss of 637f is not finite"
    ]
    assert "further notes and warnings: 2; --json lists them all" in lines
    assert max(warning["count"] for warning in read_status(tmp_path)["warnings"]) == 100
