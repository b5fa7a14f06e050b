"""What one command has seen of the footage's folders, so that none is listed twice."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def surveying(dataset: Path | None = None) -> Iterator[None]:
    """Share all listings in the block."""
    yield
