"""Recognise a full disk or an exceeded quota, whichever library reports it, and tell the user where and what to do."""

import errno
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from faceloom.errors import UserError

DISK_FULL_ERRNOS = (errno.ENOSPC, errno.EDQUOT)
_ERRNO_BY_TEXT = {
    template.format(code=code, text=os.strerror(code)): code
    for code in DISK_FULL_ERRNOS
    for template in ("[Errno {code}] {text}", "{text} ({code})", "{text} (os error {code})")
}
"""How Python, PyTorch and Rust libraries quote the error. The words alone could be part of a video's name."""
_SCRATCH_PATTERN = re.compile(r"(.*)/faceloom-\d+(?:/|$)")
"""Matches a path in any user's scratch folder."""


def find_full_disk(error: BaseException | None) -> OSError | None:
    """Return a plain ``OSError`` if a full disk has led to ``error``, and otherwise None.

    The result has the file's name if that is known. Unlike a chain of causes, it can be sent to another process.
    """
    full_disk = None
    seen_ids = set()
    while error is not None and id(error) not in seen_ids:
        seen_ids.add(id(error))
        if code := _find_errno(error):
            # FFmpeg names a stream that is not a file "<none>".
            filename = getattr(error, "filename", None)
            if isinstance(filename, str | Path) and filename not in ("", "<none>"):
                return OSError(code, os.strerror(code), str(filename))
            full_disk = OSError(code, os.strerror(code))
        error = error.__cause__ or error.__context__
    return full_disk


def _find_errno(error: BaseException) -> int | None:
    """Return the code of a full disk if ``error`` itself reports one."""
    if isinstance(error, OSError) and error.errno in DISK_FULL_ERRNOS:
        return error.errno
    message = str(error)
    return next((code for text, code in _ERRNO_BY_TEXT.items() if text in message), None)


@contextmanager
def name_full_disk(path: Path) -> Iterator[None]:
    """Add ``path`` to the error of a full disk in the block, because a failed write to an open file names none."""
    try:
        yield
    except UserError:
        raise
    except Exception as error:
        if (full_disk := find_full_disk(error)) is None or full_disk.filename:
            raise
        raise OSError(full_disk.errno, full_disk.strerror, str(path)) from error


def is_in_output(full_disk: OSError, output: str | Path | None) -> bool:
    """Return whether the file that could not be written is known to lie in the folder ``output``."""
    if not (full_disk.filename and output):
        return False
    return Path(os.path.realpath(full_disk.filename)).is_relative_to(os.path.realpath(output))


def find_scratch_root(full_disk: OSError) -> str | None:
    """Return the folder that ``storage.scratch`` or ``TMPDIR`` names, if a scratch file could not be written."""
    scratch_match = _SCRATCH_PATTERN.match(full_disk.filename or "")
    return scratch_match[1] if scratch_match else None


def make_full_disk_error(full_disk: OSError, output: str | Path | None = None, advice: str = "") -> UserError:
    """Create the error that ends a command on a full disk. It names the folder and the remedy.

    Args:
        full_disk: The result of :func:`find_full_disk`.
        output: The folder that the command writes, if it is known.
        advice: Is appended to the message.
    """
    remedy = "free some space there"
    if is_in_output(full_disk, output):
        folder = str(output)
    elif not full_disk.filename:
        folder = f"{output or 'the output folder'} or the scratch folder (storage.scratch, by default TMPDIR)"
    elif scratch_root := find_scratch_root(full_disk):
        folder = f"the scratch folder {scratch_root}"
        remedy += ", or set storage.scratch or TMPDIR to a larger disk"
    else:
        folder = str(Path(full_disk.filename).absolute().parent)
    return UserError(
        f"cannot write to {folder}: {full_disk.strerror}; {remedy}, then run the same command again{advice}"
    )
