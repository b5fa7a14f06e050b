"""The steps that the architecture page shows are the code that a build runs."""

import os
import re
from pathlib import Path

import pytest

from tests.e2e.command import CHEAP_SETTINGS, FRESH, SMALL_FACES, environment_with, faceloom, stop_clusters
from tests.e2e.conftest import long_man

pytestmark = pytest.mark.e2e
ROOT = Path(__file__).resolve().parents[2]
TRACER = """
import os, runpy, sys, threading

runpy.run_path({startup!r}, run_name="sitecustomize")

def note(frame, event, argument, seen=set()):
    code = frame.f_code
    if code.co_filename.startswith({root!r}) and (call := (code.co_filename, code.co_name)) not in seen:
        seen.add(call)
        if "site-packages" not in code.co_filename:
            with open({log!r}, "a") as log:
                log.write(f"{{os.path.relpath(os.path.realpath(call[0]), {root!r})}} {{call[1]}}\\n")

sys.settrace(note)
threading.settrace(note)
"""


def test_a_build_calls_each_linked_step(tmp_path, monkeypatch):
    page = (ROOT / "docs/architecture.md").read_text("utf-8")
    steps = re.findall(r"^\| \d\. .*?`(\w+)` in \[\S+\]\(\.\./(\S+)\)", page, re.MULTILINE)
    assert len(steps) == 7

    log = tmp_path / "calls.txt"
    tracer = TRACER.format(startup=str(ROOT / "tests/startup/sitecustomize.py"), root=str(ROOT), log=str(log))
    (tmp_path / "sitecustomize.py").write_text(tracer)
    traced = FRESH | {"PYTHONPATH": os.pathsep.join([str(tmp_path), environment_with({})["PYTHONPATH"]])}
    for name, value in traced.items():  # for Ray's workers
        monkeypatch.setenv(name, value)
    settings = (*CHEAP_SETTINGS, *SMALL_FACES, "face.encoder=patches", "measures.picture=false")
    try:
        arguments = long_man(tmp_path, 1), "--out", tmp_path / "out", *(f"--set={each}" for each in settings)
        faceloom("build", *arguments, environment=traced)
    finally:
        stop_clusters()

    calls = set(log.read_text().splitlines())
    assert {f"{file} {function}" for function, file in steps} - calls == set()
