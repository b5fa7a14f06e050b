"""Keep commands from overwriting files that Faceloom did not write.

Files that Faceloom did write may be replaced. They are recognised by their content, with a function that is defined
beside the code that writes them. A file's name proves nothing, and the files carry no special mark.
"""

import os
import re
from collections.abc import Callable, Iterable
from pathlib import Path

from faceloom.errors import UserError
from faceloom.storage.urls import is_remote

Known = Callable[[Path], bool]
"""A function that returns whether Faceloom wrote the file at a path. It is called only for existing, non-empty files."""

_HEAD_BYTES = 4096
"""How much of a file :func:`begins_with` examines."""


def refuse_foreign(path: Path, is_ours: Known, option: str = "out", inputs: Iterable[Path] = ()) -> None:
    """Raise :class:`UserError` if writing to ``path`` would destroy a file of the user.

    An empty file that is not an input may be overwritten, because programs create such files to reserve a name.

    Args:
        is_ours: Recognises the files that may be overwritten.
        option: The command-line option that supplied the path, without dashes, for the error message.
        inputs: The command's inputs. They are protected whoever wrote them, and whichever link leads to them.
    """
    if not (path.exists() if is_remote(path) else os.path.exists(path)):  # noqa: PTH110 - raises nothing on a closed folder
        return
    if any(os.path.exists(input_path) and path.samefile(input_path) for input_path in inputs):  # noqa: PTH110
        raise UserError(f"{path} is an input of this command and would be overwritten; choose another --{option}")
    try:
        may_overwrite = path.is_file() and (path.stat().st_size == 0 or is_ours(path))
    except OSError:
        if is_remote(path):
            raise
        may_overwrite = False
    if not may_overwrite:
        raise UserError(
            f"{path} exists and was not written by this command; choose another --{option}, or move that file away first"
        )


def begins_with(pattern: bytes) -> Known:
    """Return a function that recognises files whose first bytes match a regex, in which a dot matches any byte."""

    def is_ours(path: Path) -> bool:
        with path.open("rb") as stream:
            return re.match(pattern, stream.read(_HEAD_BYTES), re.DOTALL) is not None

    return is_ours


def has_columns(are_ours: Callable[[list[str]], bool]) -> Known:
    """Return a function that recognises Parquet files by passing their column names to ``are_ours``."""

    def is_ours(path: Path) -> bool:
        import pyarrow as pa
        import pyarrow.parquet as pq

        try:
            with path.open("rb") as stream:
                return are_ours(pq.read_schema(stream).names)
        except pa.ArrowInvalid:
            return False

    return is_ours
