"""Which operating system this is. Linux and macOS run everything; Windows only reads local datasets."""

import sys

from faceloom.errors import UserError

MACOS = sys.platform == "darwin"
WINDOWS = sys.platform == "win32"


def refuse_windows(what: str) -> None:
    """On Windows, raise a :class:`UserError` that says where to do ``what``."""
    if WINDOWS:
        raise UserError(
            f"{what} does not work on Windows itself; use Faceloom in WSL, which you get with: wsl --install"
        )
