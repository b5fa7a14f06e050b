"""Open videos with the optional package decord, without its side effects on torch and its silent repair of bad frames."""

import importlib
import sys
import threading
from typing import Any, BinaryIO

from faceloom.errors import UserError

_FAULT_TOLERANCE = 1e-9
"""The fraction of frames that decord may replace. It is tiny instead of 0, because decord takes 0 to mean no limit."""
_import_lock = threading.Lock()


def import_decord() -> Any:
    """Import and return decord, without letting it load CUDA's libraries.

    decord2 opens every library of the package ``nvidia``, which comes with torch, for the whole process. libnvblas then
    replaces torch's matrix product, and a process that imports torch later dies. Decoding on the CPU needs none of
    these libraries, so the package is hidden during the import.

    Raises:
        UserError: If decord cannot be imported.
    """
    with _import_lock:
        if module := sys.modules.get("decord"):
            return module
        nvidia_module = sys.modules.get("nvidia")
        sys.modules["nvidia"] = None  # type: ignore[assignment] # find_spec then finds nothing
        try:
            return importlib.import_module("decord")
        except (ImportError, OSError, RuntimeError) as error:  # The last two come from its native library.
            raise UserError(
                f"decord cannot be imported ({error}); install it with: pip install 'decord2>=3.4'"
            ) from None
        finally:
            del sys.modules["nvidia"]
            if nvidia_module is not None:
                sys.modules["nvidia"] = nvidia_module


def open_reader(source: str | BinaryIO, threads: int = 1, side: int = -1) -> Any:
    """Open a ``VideoReader`` that raises ``DECORDLimitReachedError`` where decord would replace a frame with its
    neighbour.

    Args:
        side: Scale the frames to squares with this many pixels per side. The default of -1 keeps their size.
    """
    return import_decord().VideoReader(source, width=side, height=side, num_threads=threads, fault_tol=_FAULT_TOLERANCE)


def decord_errors() -> tuple[type[Exception], ...]:
    """Return the exception types that decord raises for a video that it cannot read. They share no base class of their
    own.
    """
    decord = import_decord()
    return decord.DECORDError, decord.DECORDLimitReachedError, RuntimeError, AssertionError, StopIteration
