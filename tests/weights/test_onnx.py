"""ONNX Runtime, in a process that has not imported it yet."""

import subprocess
import sys

from tests.e2e.command import FRESH, environment_with
from tests.onnx_file import write_patch_means

PROGRAM = """
import os, sys
import numpy as np, psutil
from faceloom.weights.onnx import open_session

def check_import(event, arguments):
    # This stops the import, so that a failing test sends nothing either.
    if event == "import" and arguments[0] == "onnxruntime":
        assert os.environ["ORT_DISABLE_TELEMETRY"] == "1"

assert "onnxruntime" not in sys.modules
sys.addaudithook(check_import)
num_threads = psutil.Process().num_threads()
session = open_session(sys.argv[1])
(means,) = session.run(None, {"data": np.full((1, 3, 112, 112), 2, np.float32)})
print(means.mean(), psutil.Process().num_threads() - num_threads)
"""


def test_a_session_starts_no_thread_and_leaves_nothing_behind(tmp_path):
    file = write_patch_means(tmp_path / "means.onnx")
    variables = dict.fromkeys(("HOME", "XDG_CACHE_HOME", "TMPDIR"), str(tmp_path)) | {"ORT_DISABLE_TELEMETRY": "0"}
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, file], env=environment_with(FRESH | variables), capture_output=True, text=True
    )
    assert (done.stdout, done.stderr) == ("2.0 0\n", "")
    assert [*tmp_path.iterdir()] == [file]
