"""A plugin: a run keeps all temporary files in one folder, also Ray's and Chromium's, and removes it after a pass.

pytest removes ``tmp_path`` after each test that passes. The folders of a file's fixtures go after its last test.
"""

import os
import shutil
import tempfile
from pathlib import Path

import pytest
from _pytest.pathlib import rm_rf

_FOLDER = pytest.StashKey[Path]()
_PASSED = pytest.StashKey[bool]()
_owned: set[Path] = set()


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config):
    if not hasattr(config, "workerinput"):
        # A short name, because the paths of Ray's sockets may have 107 bytes.
        os.environ["TMPDIR"] = tempfile.tempdir = tempfile.mkdtemp(prefix="fl-")
        config.stash[_FOLDER] = Path(tempfile.tempdir)
        config.option.basetemp = config.option.basetemp or config.stash[_FOLDER] / "pytest"


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(fixturedef, request):
    if fixturedef.scope == "function" or "tmp_path_factory" not in fixturedef.argnames:
        return (yield)
    base = request.getfixturevalue("tmp_path_factory").getbasetemp()
    before, failures, made = set(base.iterdir()), request.session.testsfailed, set()

    def remove():
        _owned.difference_update(made)
        if request.session.testsfailed == failures:
            for folder in made:
                shutil.rmtree(folder, ignore_errors=True)

    request.addfinalizer(remove)  # first, so that it runs after the fixture's own teardown
    value = yield
    made.update(set(base.iterdir()) - before - _owned)  # it may have asked for a fixture that lives longer
    _owned.update(made)
    return value


def pytest_sessionfinish(session):
    session.config.stash[_PASSED] = not session.testsfailed


def pytest_terminal_summary(terminalreporter, config):
    if _FOLDER in config.stash and not config.stash[_PASSED]:
        terminalreporter.write_line(f"the files of the failed tests are in {config.stash[_FOLDER]}")


@pytest.hookimpl(trylast=True)
def pytest_unconfigure(config):
    if _FOLDER in config.stash and config.stash.get(_PASSED, True):
        rm_rf(config.stash[_FOLDER])  # also folders that a test has made read-only
