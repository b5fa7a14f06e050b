"""Detect the operating system. Linux and macOS support everything, whereas Windows can only read local datasets."""

import sys

from faceloom.errors import UserError

MACOS = sys.platform == "darwin"
WINDOWS = sys.platform == "win32"


def refuse_windows(what: str) -> None:
    """Raise a :class:`UserError` that recommends WSL if this is Windows. ``what`` names the unsupported feature in the
    message.
    """
    if WINDOWS:
        raise UserError(
            f"{what} is not supported on native Windows; use Faceloom in WSL, which you can install with: wsl --install"
        )
