"""A small export needs neither Ray nor torch, which take seconds to import."""

import subprocess
import sys

from tests.e2e.command import FRESH, environment_with
from tests.exports.numbered_footage import dataset_of

EXPORT_TWICE = """
import sys
import faceloom.exports.runner
from faceloom.cli import main

for _ in range(2):  # The second run has nothing to do.
    try:
        main("export-clips dataset --for musubi --frames 5 --out clips".split())
    except SystemExit as end:
        assert not end.code
assert not {"ray", "torch"} & sys.modules.keys()
"""


def test_a_small_export_and_its_repetition_import_neither_ray_nor_torch(tmp_path):
    dataset_of(tmp_path)
    subprocess.run([sys.executable, "-P", "-c", EXPORT_TWICE], cwd=tmp_path, env=environment_with(FRESH), check=True)
    assert len(list((tmp_path / "clips").rglob("*.mp4"))) == 1
