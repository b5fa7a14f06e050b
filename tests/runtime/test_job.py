"""The file that tells how a whole command stands."""

import itertools
import time
from dataclasses import replace

import pytest

from faceloom.errors import CheckFailed, UserError
from faceloom.runtime.jobs import lease
from faceloom.runtime.jobs.lease_file import Holder, lease_path, read_holder, write
from faceloom.runtime.jobs.state import JobLease, find_unfinished_jobs, job_path


def changing(folder):
    return JobLease(job_path(folder, "build"), "build", itertools.count().__next__)


def states(folder):
    return [(job.state, job.error) for job in find_unfinished_jobs(folder)]


def refuse(*_):
    raise PermissionError(13, "Permission denied")


def test_a_check_that_fails_at_the_end_leaves_the_work_complete(tmp_path):
    with pytest.raises(CheckFailed), changing(tmp_path):
        raise CheckFailed("too little yield")
    assert list(tmp_path.iterdir()) == []


def test_an_interruption_that_a_library_turns_into_an_error_is_a_stop(tmp_path):
    def query():
        try:
            raise KeyboardInterrupt
        except KeyboardInterrupt:
            raise RuntimeError("query interrupted") from None

    with pytest.raises(RuntimeError), changing(tmp_path):
        query()
    assert states(tmp_path) == [("stopped", None)]


def test_a_command_goes_on_where_nothing_can_be_written(tmp_path, monkeypatch):
    monkeypatch.setattr(lease, "create", refuse)
    with changing(tmp_path) as job:
        job.save_state(step="reading")
    assert list(tmp_path.iterdir()) == []


def test_a_command_that_may_not_delete_its_file_is_complete_all_the_same(tmp_path, monkeypatch):
    monkeypatch.setattr("faceloom.runtime.jobs.state.remove", refuse)
    with changing(tmp_path):
        assert states(tmp_path) == [("running", None)]
    assert states(tmp_path) == []


def test_a_call_that_could_not_write_its_end_does_not_bar_the_next_in_its_process(tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("faceloom.runtime.jobs.state.write", refuse)
        with pytest.raises(UserError), changing(tmp_path):
            raise UserError("the disk is full")
    with changing(tmp_path):
        pass
    assert states(tmp_path) == []


def test_an_empty_file_is_no_finished_command(tmp_path):
    job_path(tmp_path, "build").touch()
    assert states(tmp_path) == [("stopped", None)]


def test_one_wait_serves_all_leases_of_a_driver_that_died_on_another_machine(tmp_path, monkeypatch):
    now = [0.0]
    monkeypatch.setattr(lease, "clock", lambda: now[0])
    clock = type("Clock", (), {"time": time.time, "sleep": lambda seconds: now.append(now.pop() + seconds)})
    monkeypatch.setattr(lease, "time", clock)
    dead = replace(Holder.this_process("build"), machine="another")
    write(job_path(tmp_path, "build"), dead)
    write(lease_path(tmp_path), replace(dead, token="of its step", renewed_at=dead.renewed_at + 3))  # noqa: S106
    write(lease_path(tmp_path, "flow"), replace(dead, pid=dead.pid + 1))
    with changing(tmp_path), lease.Lease(lease_path(tmp_path), "curate"):
        assert read_holder(lease_path(tmp_path)).alive
        assert now[0] == pytest.approx(lease.EXPIRY_S + 3, abs=1)
        with lease.Lease(lease_path(tmp_path, "flow"), "add"):
            assert now[0] == pytest.approx(2 * lease.EXPIRY_S + 3, abs=2), "another process gets its own wait"
