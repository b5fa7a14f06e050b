"""Opens videos with decord, which is an extra, without its side effects on torch and its silent repairs."""

import importlib
import sys
import threading
from typing import Any, BinaryIO

from faceloom.errors import UserError

_NO_FAULTS = 1e-9  # a share of the frames; decord takes 0 for no limit
_importing = threading.Lock()


def import_decord() -> Any:
    """The package, without CUDA's libraries. Raises :class:`UserError` if it cannot be imported.

    decord2 opens every library of the package ``nvidia``, which comes with torch, for the whole process. libnvblas then
    replaces torch's matrix product, and a process that imports torch later dies. Decoding on the CPU needs none of them.
    """
    with _importing:
        if imported := sys.modules.get("decord"):
            return imported
        hidden = sys.modules.get("nvidia")
        sys.modules["nvidia"] = None  # type: ignore[assignment] # find_spec then finds nothing
        try:
            return importlib.import_module("decord")
        except (ImportError, OSError, RuntimeError) as error:  # the last two come from its native library
            raise UserError(
                f"decord cannot be imported ({error}); install it with: pip install 'decord2>=3.4'"
            ) from None
        finally:
            del sys.modules["nvidia"]
            if hidden is not None:
                sys.modules["nvidia"] = hidden


def open_reader(source: str | BinaryIO, threads: int = 1, side: int = -1) -> Any:
    """A ``VideoReader`` that raises ``DECORDLimitReachedError`` where decord would replace a frame by its neighbour.

    With ``side``, frames are scaled to squares of so many px.
    """
    return import_decord().VideoReader(source, width=side, height=side, num_threads=threads, fault_tol=_NO_FAULTS)


def decord_errors() -> tuple[type[Exception], ...]:
    """What decord raises for a video that it cannot read. They have no base class of their own."""
    decord = import_decord()
    return decord.DECORDError, decord.DECORDLimitReachedError, RuntimeError, AssertionError, StopIteration
