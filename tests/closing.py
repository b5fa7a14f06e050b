"""A plugin: native resources that last for the whole run are closed after its results have been reported.

A process of pytest-xdist can die without a message while it closes its browser, S3 server and face models. As the teardown
of a fixture, that would fail whichever test came last. Tests that are about closing make their own objects.
"""

import faulthandler
import os
from contextlib import ExitStack

import pytest

UNTIL_THE_END = ExitStack()
"""A fixture with the scope ``session`` enters its context here, instead of yielding within it."""
_STDERR = pytest.StashKey[int]()


def pytest_configure(config):
    config.stash[_STDERR] = os.dup(2)  # Nothing is being captured at this moment.


def pytest_runtest_teardown(item, nextitem):
    """Show the stack of a later crash. Ray redirects or removes the handlers when it connects and disconnects."""
    if nextitem is None or nextitem.path != item.path:
        _show_crashes(item.config)


def pytest_unconfigure(config):
    _show_crashes(config)
    UNTIL_THE_END.close()


def _show_crashes(config):
    faulthandler.disable()
    faulthandler.enable(config.stash[_STDERR])
