"""Job files, the state of mixes, a preview and ``history.fixes=1``, as 01ec0c92 wrote them. See ``make_jobs.py``."""

import json
import shutil
from pathlib import Path

import numpy as np
import pytest
import torch

from faceloom.shards.dataset import DatasetRecord
from tests import fetched
from tests.archives import unpack
from tests.stored_data.content import done, files
from tests.stored_data.make_builds import FOOTAGE
from tests.stored_data.make_jobs import (
    PREVIEW_BUILD,
    RESUME,
    UNFINISHED_OUTPUTS,
    WEIGHTS,
    animate_preview,
    draw_from_mix,
    read_status,
)
from tests.training.tiny_runs import tensors


@pytest.fixture(autouse=True)
def answers(tmp_path, monkeypatch):
    """Unpacks the archive, and gives what the release read."""
    unpack(Path(__file__).with_name("01ec0c92.tar.xz"), tmp_path)
    shutil.copy(fetched.model(FOOTAGE), tmp_path / "man.mp4")
    monkeypatch.chdir(tmp_path)
    return json.loads(Path("answers.json").read_text())


def test_its_job_files_say_how_and_when_each_command_ended(answers):
    statuses = {output: read_status(output) for output in UNFINISHED_OUTPUTS}

    assert statuses == answers["status"]
    assert [(status["state"], status["error"]) for status in statuses.values()] == [
        ("stopped", None),
        ("failed", "RuntimeError: the page broke"),
        ("failed", "RuntimeError: the last step broke"),
    ]


@pytest.mark.parametrize("build", ["stopped", "failed"])
def test_a_build_that_ended_after_curation_finishes_with_its_shards_and_its_fixes(run, build):
    dataset = Path(build, "dataset")
    shards = files(dataset / "shards", "part-*")

    done(run(*PREVIEW_BUILD, "--out", build))

    assert read_status(build)["state"] == "complete"
    assert Path(build, "audit.html").exists()
    assert files(dataset / "shards", "part-*") == shards != {}
    assert DatasetRecord.load(dataset).config["history"] == {"fixes": 1}


@pytest.mark.parametrize("mix", WEIGHTS)
def test_a_mix_resumes_from_its_loader_state(answers, mix):
    recorded = answers["mixes"][mix]

    assert draw_from_mix(WEIGHTS[mix], 8, recorded["state"])[0] == recorded["next"]
    assert draw_from_mix(WEIGHTS[mix], 8, scope="stored")[0] != recorded["next"]


def test_its_failed_preview_run_resumes_and_ends_with_the_same_weights(run):
    done(run(*RESUME))

    assert read_status("preview/run")["state"] == "complete"
    resumed = tensors(Path("preview/run"), 4)
    released = tensors(Path("preview/ended"), 4)
    # Muon orthogonalises its updates in bfloat16, which processors round differently. A step moves a weight by about 1e-3.
    torch.testing.assert_close(resumed, released, rtol=1e-2, atol=3e-4)


def test_its_exported_preview_animates_as_it_did():
    released = np.load("preview/frames.npy").astype(int)

    assert np.abs(animate_preview() - released).mean() < 0.1
    assert np.abs(released[2] - released[0]).mean() > 1
