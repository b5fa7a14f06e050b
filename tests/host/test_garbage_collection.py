"""A command that skips garbage collections still frees its garbage, and flushes the files of a user's code."""

import os
import subprocess
import sys
from pathlib import Path

PROLOGUE = """
import gc, weakref
from faceloom.host.garbage_collection import skip_futile_collections
skip_futile_collections()
import pydantic.main

class Cycle:
    def __init__(self):
        self.itself = self
"""
MEASURE = """
from faceloom import Measure

log = open("log.txt", "w")
log.write("loaded")

class Dark(Measure):
    def __call__(self, window):
        return {}
"""


def run(code, folder):
    command = [sys.executable, "-P", "-c", PROLOGUE + code]
    # The tests' own `sitecustomize`, which tunes the collector too, must not be on the path.
    subprocess.run(command, cwd=folder, env=os.environ | {"PYTHONPATH": str(Path(__file__).parents[2])}, check=True)


def test_imports_are_exempt_but_later_garbage_is_not(tmp_path):
    code = """
gc.collect()
assert not any(each is vars(pydantic.main) for each in gc.get_objects())
garbage = weakref.ref(Cycle())
gc.collect()
assert garbage() is None
"""
    run(code, tmp_path)


def test_a_file_that_a_measure_leaves_open_is_flushed(tmp_path):
    (tmp_path / "dark.py").write_text(MEASURE)
    run(
        "from faceloom.curation.measure.loading.code import find_measure_class\nfind_measure_class('dark.py')", tmp_path
    )
    assert (tmp_path / "log.txt").read_text() == "loaded"
