"""A short training job, and events that interrupt it."""

import os
import signal
from dataclasses import replace
from unittest.mock import patch

import pytest

from faceloom.training.stage import Stage
from tests.training.datasets import add_latents, write_base
from tests.training.tiny_runs import MOTION, job


@pytest.fixture(scope="module")
def dataset(tmp_path_factory):
    write_base(root := tmp_path_factory.mktemp("data") / "dataset", [(True, True)])
    return add_latents(root)


def short_job(dataset, out, steps=2, held_out=None, **changes):
    changes = {"stages": [MOTION | {"steps": steps}], "batch": {"size": 2}, **changes}
    return replace(job(dataset, out, True, **changes), held_out=held_out)


def before_steps(events):
    """``events`` happen when so many steps of a stage are done."""
    take_step = Stage.step

    def step(stage, batches, number):
        events.get(number, lambda: None)()
        return take_step(stage, batches, number)

    return patch.object(Stage, "step", step)


def terminate():
    os.kill(os.getpid(), signal.SIGTERM)
