"""Read and compare the results of training commands."""

import json
from pathlib import Path

import pytest
import torch

from tests.training.tiny_runs import STEPS, metrics, tensors


def reported(out: Path) -> list[int]:
    try:
        lines = (out / "metrics.jsonl").read_text().splitlines()
        return [json.loads(line)["step"] for line in lines]
    except OSError, ValueError:  # not there yet, or replaced on S3 while it was read
        return []


def assert_same_training(out: Path, undisturbed: Path, exactly: bool) -> None:
    """The same losses in every step, and the same weights, averages and optimizer."""
    mine, theirs = (
        [(line["step"], line["loss"]) for line in metrics(run) if "loss" in line] for run in (out, undisturbed)
    )
    assert [step for step, _ in mine] == list(range(1, STEPS + 1))
    found, expected = tensors(out), tensors(undisturbed)
    assert found.keys() == expected.keys()
    if exactly:
        assert mine == theirs
        assert [name for name in expected if not torch.equal(found[name], expected[name])] == []
    else:
        assert [loss for _, loss in mine] == pytest.approx([loss for _, loss in theirs], rel=1e-6)
        for name, value in expected.items():
            torch.testing.assert_close(found[name], value, rtol=1e-5, atol=1e-5, msg=lambda m, n=name: f"{n}: {m}")
