"""Python runs this in every process that the tests start: ``tests/conftest.py`` puts its folder on ``PYTHONPATH``.

Most of them do little more than import. With torch, the garbage collector takes two fifths of that time: it walks through
all modules again and again while they load, and once more at the exit.
"""

import atexit
import gc
import os
import sys

if __name__ == "sitecustomize" and os.environ.get("TESTS_FORK_SERVER"):
    from fork_client import hand_over

    hand_over()
    os.fsync = lambda _descriptor: None  # most files are then gone before they reach the disk

if __name__ == "sitecustomize" and os.environ.get("TESTS_HITS"):
    from probes import attach

    attach()

gc.set_threshold(10_000, 10, 30)


@atexit.register
def _skip_the_last_collection() -> None:
    if {"duckdb", "triton"} & sys.modules.keys():
        gc.unfreeze()  # they print a warning for each of their objects that is left
    else:
        gc.freeze()
