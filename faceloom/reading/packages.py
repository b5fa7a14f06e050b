"""Tell the user which package to install, because a machine that only reads datasets may have few of them."""

from collections.abc import Iterator
from contextlib import contextmanager

from faceloom.errors import UserError

_PIP_NAMES = {"upath": "universal_pathlib", "cv2": "opencv-python-headless"}
"""Maps import names to the names of their pip packages, where the two differ."""


@contextmanager
def explain_missing_package(feature: str, package: str | None = None) -> Iterator[None]:
    """Turn a ``ModuleNotFoundError`` in the ``with`` block into a :class:`UserError` that says what to install.

    Args:
        feature: What needs the module, as the message should call it.
        package: The package to recommend, with its dependencies. By default, the missing module itself is recommended.
    """
    try:
        yield
    except ModuleNotFoundError as error:
        name = _PIP_NAMES.get(str(error.name), error.name)
        remedy = f"install {package} with its dependencies" if package else f"install it with: pip install {name}"
        raise UserError(f"{feature} needs {name}, which is not installed; {remedy}") from None
