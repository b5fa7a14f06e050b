"""A plugin: where ``CI`` is set, a skip is a failure unless this machine has a known reason for it."""

import os
import re
from importlib.metadata import version
from pathlib import Path

import pytest

_CONSTRAINTS = Path(__file__).parents[1] / "constraints.txt"


def _is_pinned(package: str) -> bool:
    """False under ``make test-lowest``, and mostly under ``make test-newest``."""
    return f"{package}=={version(package).partition('+')[0]}" in _CONSTRAINTS.read_text().split()


def is_expected(reason: str) -> bool:
    expected = {
        "root may read": os.geteuid() == 0,
        # A container may withhold these rights even from root.
        "only root can mount|the right to make namespaces|root can write anywhere": True,
        "to a checkout of": True,  # These trainers are not in the package registry.
        "fake CUDA is for machines without a GPU": True,
        "fake CUDA knows the private parts": not _is_pinned("torch"),
    }
    return any(applies and re.search(pattern, reason) for pattern, applies in expected.items())


def _judge(report):
    if os.environ.get("CI") and report.skipped and not hasattr(report, "wasxfail"):
        _, _, reason = report.longrepr
        if not is_expected(reason):
            report.outcome = "failed"
            report.longrepr = f"{reason}\nCI does not expect this skip; remove its cause, or list it in tests/skips.py"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport():
    return _judge((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    return _judge((yield))
