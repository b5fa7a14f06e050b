"""Finds the tests that came with a fix. They often reach no new statement, but assert what the older tests missed."""

import re
import subprocess
from pathlib import Path

_COMMITS = 300
_MOST_LINES = 200
"""A commit that adds more to the source is a feature."""
_SOURCE = ("animation/", "curation/", "evaluation/", "faceloom/", "landmarks/", "shards/", "training/")


def find_regression_tests(root: Path) -> set[str]:
    """The ids of the test functions that the last commits have added or changed, along with a little source code."""
    command = ["git", "log", f"-{_COMMITS}", "--patch", "--unified=0", "--format=%x00", "--", "*.py"]
    log, found = subprocess.run(command, cwd=root, check=True, capture_output=True, text=True).stdout, set()
    for commit in log.split("\0"):
        _, *pieces = re.split(r"^\+\+\+ b/(.*)$", commit, flags=re.MULTILINE)
        files = dict(zip(pieces[::2], pieces[1::2], strict=True))
        if 0 < sum(diff.count("\n+") for name, diff in files.items() if name.startswith(_SOURCE)) <= _MOST_LINES:
            for name, diff in files.items():
                # The heading of a hunk names the function above it.
                for hunk in diff.split("\n@@"):
                    tests = re.findall(r"\n\+def (test_\w+)", hunk) or re.findall(r"@@ def (test_\w+)", hunk)
                    found.update(f"{name}::{test}" for test in tests)
    return found
