"""Spare a short command the garbage collections that would take a quarter of its time.

Such a command spends most of its time importing, and modules stay until the process ends. The collector would walk
through their objects many times while they are created, and several more times at exit, without freeing any.
"""

import atexit
import gc
import sys

_PACKAGES_THAT_REPORT_LEAKS = {"duckdb", "triton"}
"""These print a warning for each of their objects that is not freed at exit."""


class _ImportFreezer:
    """A callback of the collector, which exempts all objects from it whenever more modules have been imported.

    Reference counting still frees an exempt object, unless it is part of a cycle.
    """

    def __init__(self) -> None:
        self._num_modules = 0

    def __call__(self, phase: str, _info: dict[str, int]) -> None:
        if phase == "start" and len(sys.modules) != self._num_modules:
            self._num_modules = len(sys.modules)
            gc.freeze()


_FREEZER = _ImportFreezer()


def skip_futile_collections() -> None:
    """Skip the collections during imports and at exit. This is for a command's own process, not for a user's program."""
    gc.callbacks.append(_FREEZER)
    atexit.register(_prepare_exit)


def restore_collections() -> None:
    """Undo :func:`skip_futile_collections`, if it was called.

    Call this before running a user's code, which may leave a file open that only a collection would flush.
    """
    if _FREEZER in gc.callbacks:
        atexit.unregister(_prepare_exit)
        gc.callbacks.remove(_FREEZER)
        gc.unfreeze()


def _prepare_exit() -> None:
    """Exempt all objects from the last collections, unless a package would complain."""
    if _PACKAGES_THAT_REPORT_LEAKS & sys.modules.keys():
        restore_collections()
    else:
        gc.freeze()
