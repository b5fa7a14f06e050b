"""Processes that start in tens of milliseconds: they are forked from a server that has done the imports once.

The server may have been started when other environment variables were set. A process that needs the present ones sets them.
"""

import multiprocessing
import tempfile

# The server's socket must outlive the test that starts it, which may have a temporary folder of its own.
multiprocessing.current_process()._config["tempdir"] = tempfile.gettempdir()

FORKS = multiprocessing.get_context("forkserver")
FORKS.set_forkserver_preload(
    [
        "faceloom.training.export",
        "faceloom.training.trainer",
        "hypothesis",
        "pytest",
        "tests.s3",
        "tests.training.datasets",
        "tests.training.tiny",
        "torch.distributed.fsdp",
    ]
)
