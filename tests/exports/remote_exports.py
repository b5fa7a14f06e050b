"""Export clips to S3."""

import os

import pytest

from faceloom.exports.display import outcome_lines
from faceloom.exports.options import ExportOptions
from faceloom.exports.outcomes import read_outcomes
from faceloom.exports.plan import prepare
from faceloom.exports.runner import finish_without_extracting
from faceloom.runtime.jobs import lease
from faceloom.storage.transfers import StorageConfig, attempts
from tests.exports.coded_footage import InProcess
from tests.s3 import BUCKET, error

OUT, DENIED = f"s3://{BUCKET}/build/export", error("403 Forbidden", "AccessDenied")


@pytest.fixture(autouse=True)
def _quick(monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda _: None)
    monkeypatch.setattr(lease, "_SETTLE_S", 0)


def export(dataset, out, trainer, frames=9, runner=InProcess, **options):
    """As a new process does it, with an empty scratch folder."""
    with attempts(StorageConfig(tries=1)):
        plan = prepare(dataset, out, trainer, ExportOptions(frames, **options))
        if not finish_without_extracting(plan):
            runner(plan, lambda _: None).run({})
        return "\n".join(outcome_lines(plan, read_outcomes(out, plan.num_blocks)))
