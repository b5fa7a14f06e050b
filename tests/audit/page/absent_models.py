"""Simulate a machine without models."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest


@contextmanager
def without_models(folder: Path) -> Iterator[None]:
    """As on a machine to which no model was fetched."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("FACELOOM_MODELS", str(folder / "none"))
        patch.setenv("XDG_CACHE_HOME", str(folder / "none"))
        yield
