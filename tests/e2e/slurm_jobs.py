"""Start a real Slurm cluster, and submit the files in ``slurm/`` to it."""

import os
import sys
from pathlib import Path

import pytest

from tests.e2e.command import environment_with
from tests.slurm import running

FILES = Path(__file__).parents[2] / "slurm"
MEMORY_MIB = 3072
SMALL = ("--nodes=2", "--ntasks-per-node=1", "--cpus-per-task=1", f"--mem={MEMORY_MIB}M")


@pytest.fixture(scope="module")
def cluster():
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    with running(environment_with({"PATH": path})) as slurm:
        yield slurm


@pytest.fixture
def slurm(cluster):
    yield cluster
    cluster.cancel_all()


def submit_stand_in(slurm, folder, file, script, *options, **variables):
    """A job in which ``faceloom`` is a shell script."""
    (folder / "faceloom").write_text(f"#!/bin/sh\n{script}\n")
    (folder / "faceloom").chmod(0o755)
    path = f"{folder}:{slurm.environment['PATH']}"
    return slurm.submit(folder, *SMALL, *options, FILES / file, PATH=path, **variables)
