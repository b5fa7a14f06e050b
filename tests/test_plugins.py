"""What ``skips.py``, ``scratch.py`` and ``fork_server.py`` do to a run of pytest."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

SKIPS = """
import pytest

def test_expected():
    pytest.skip("only root can mount a small disk")

def test_inside():
    pytest.skip("no model")

@pytest.mark.skipif(True, reason="no program")
def test_marked(): ...
"""
LITTER = """
import tempfile, pytest

@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    (tmp_path_factory.mktemp("shared") / "evidence").touch()

def test_it(folder):
    tempfile.mkdtemp()
    assert {}
"""
LATER = """
def test_it(tmp_path):
    assert not list(tmp_path.parent.rglob("evidence"))
"""
VARIABLES = """
import os

def test_it(monkeypatch):
    monkeypatch.setenv("HOME", "restored")
    os.environ |= {"HF_HUB_DISABLE_TELEMETRY": "yes", "HF_HOME": "left"}
"""


@pytest.fixture
def run_pytest(tmp_path):
    def run(*files, **variables):
        for number, text in enumerate(files):
            (tmp_path / f"test_{number}.py").write_text(text)
        (tmp_path / "tmp").mkdir()
        variables |= {"PYTHONPATH": str(Path(__file__).parents[1]), "TMPDIR": str(tmp_path / "tmp")}
        variables |= {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": "--continue-on-collection-errors"}
        line = [sys.executable, "-m", "pytest", "-p", "tests.skips", "-p", "tests.scratch", "-p", "tests.fork_server"]
        return subprocess.run(line, cwd=tmp_path, env=os.environ | variables, capture_output=True, text=True).stdout

    return run


@pytest.mark.parametrize(("ci", "result"), [("true", "= 1 failed, 1 skipped, 2 errors in"), ("", "= 4 skipped in")])
def test_an_unexpected_skip_fails_only_in_ci(run_pytest, ci, result):
    assert result in run_pytest(SKIPS, "import pytest; pytest.importorskip('absent')", CI=ci)


def test_a_pass_leaves_no_file(run_pytest, tmp_path):
    assert "= 2 passed in" in run_pytest(LITTER.format(True), LATER)
    assert list((tmp_path / "tmp").iterdir()) == []


def test_a_failure_keeps_its_files_and_says_where(run_pytest):
    folder = run_pytest(LITTER.format(False)).partition("failed tests are in ")[2].splitlines()[0]
    assert list(Path(folder).rglob("evidence"))


def test_a_file_that_costs_later_tests_their_forks_is_named(run_pytest):
    told = run_pytest(VARIABLES, LATER)
    assert "this file left HF_HOME changed" in told
    assert "ERROR test_0.py" in told
    assert "= 2 passed, 1 error in" in told
