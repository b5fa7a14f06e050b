"""Says what to install, since a reader may have only a few packages."""

from collections.abc import Iterator
from contextlib import contextmanager

from faceloom.errors import UserError

_PACKAGES = {"upath": "universal_pathlib", "cv2": "opencv-python-headless"}


@contextmanager
def explain_missing_package(feature: str, package: str | None = None) -> Iterator[None]:
    """Turn a failed import into a :class:`UserError`."""
    try:
        yield
    except ModuleNotFoundError as error:
        name = _PACKAGES.get(str(error.name), error.name)
        remedy = f"install {package} with its dependencies" if package else f"get it with: pip install {name}"
        raise UserError(f"{feature} needs {name}, which is not installed; {remedy}") from None
