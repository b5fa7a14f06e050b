"""A worker process can silence what native code writes to stderr."""

import subprocess
import sys

SCRIPT = """
import os
from faceloom.host.stderr import silence_stderr

os.write(2, b"before")
silence_stderr()
os.write(2, b"after")
os.write(1, b"result")
"""


def test_only_later_writes_to_stderr_are_discarded():
    process = subprocess.run([sys.executable, "-c", SCRIPT], capture_output=True, check=True)
    assert (process.stdout, process.stderr) == (b"result", b"before")
