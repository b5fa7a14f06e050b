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
            f"{what} does not work on Windows itself; use Faceloom in WSL, which you get with: wsl --install"
        )
