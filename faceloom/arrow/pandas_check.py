"""Spare a short command the import of pandas, which Faceloom does not use.

On its first conversion of a Python value, PyArrow imports pandas to check whether the value is a pandas object. It
remembers if that import fails, and tries again only when it is asked for a pandas object.
"""

import sys
from contextlib import suppress

_is_skipped = False


class _PandasHider:
    """A finder of modules that makes the import of pandas fail."""

    def find_spec(self, name: str, *_: object) -> None:
        if name == "pandas":
            raise ModuleNotFoundError(name=name)


def skip_pandas_check() -> None:
    """Make PyArrow treat pandas as not installed. This is for a command's own process, not for a user's program."""
    global _is_skipped
    finder = _PandasHider()
    sys.meta_path.insert(0, finder)
    try:
        import pyarrow as pa

        pa.array([])
    finally:
        sys.meta_path.remove(finder)
    _is_skipped = True


def restore_pandas_check() -> None:
    """Undo :func:`skip_pandas_check`, if it was called. Call this before running a user's code."""
    global _is_skipped
    if _is_skipped:
        import pyarrow as pa

        _is_skipped = False
        with suppress(ImportError):
            pa.table({}).to_pandas()
