"""Recognise a disk fault, whichever library reports it, and tell the user where it is and what to do.

A *disk fault* is a full disk or quota, a read-only file system, too many open files, or a write that fails for another
reason of the disk. An I/O error or a denied permission counts only for a write, because a bad video causes them too.
"""

import errno
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from faceloom.errors import UserError

DISK_FULL_ERRNOS = (errno.ENOSPC, errno.EDQUOT)
_OPEN_FILES_ERRNOS = (errno.EMFILE, errno.ENFILE)
_CERTAIN_ERRNOS = (*DISK_FULL_ERRNOS, *_OPEN_FILES_ERRNOS, errno.EROFS)
"""The errors that are disk faults wherever they occur."""
_REMEDIES = {
    **dict.fromkeys(DISK_FULL_ERRNOS, "free some space there"),
    errno.EMFILE: "raise the limit with `ulimit -n`",
    errno.ENFILE: "stop other programs",
    errno.EROFS: "mount it for writing",
    **dict.fromkeys((errno.EIO, errno.ESTALE), "check that disk and its mount"),
    **dict.fromkeys((errno.EACCES, errno.EPERM), "fix its permissions"),
    errno.EFBIG: "allow larger files there",
}
_ERRNO_BY_TEXT = {
    template.format(code=code, text=os.strerror(code)): code
    for code in _CERTAIN_ERRNOS
    for template in ("[Errno {code}] {text}", "{text} ({code})", "{text} (os error {code})")
}
"""How Python, PyTorch and Rust libraries quote the error. The words alone could be part of a video's name."""
_FAULT_NOTE = "This is a disk fault."
"""Marks the error of a write. Unlike a subclass, a note keeps the error's class, such as ``PermissionError``."""
_TRIAL_BYTES = 2**16
_SCRATCH_PATTERN = re.compile(r"(.*)/faceloom-\d+(?:/|$)")
"""Matches a path in any user's scratch folder."""


def find_disk_fault(error: BaseException | None) -> OSError | None:
    """Return a plain ``OSError`` if a disk fault has led to ``error``, and otherwise None.

    The result has the file's name if that is known. Unlike a chain of causes, it can be sent to another process.
    """
    fault = None
    seen_ids = set()
    while error is not None and id(error) not in seen_ids:
        seen_ids.add(id(error))
        if code := _find_errno(error):
            # FFmpeg names a stream that is not a file "<none>".
            filename = getattr(error, "filename", None)
            if isinstance(filename, str | Path) and filename not in ("", "<none>"):
                return _make_fault(code, filename)
            fault = _make_fault(code)
        error = error.__cause__ or error.__context__
    return fault


def _find_errno(error: BaseException) -> int | None:
    """Return the code of a disk fault if ``error`` itself reports one."""
    if isinstance(error, OSError) and (
        error.errno in _CERTAIN_ERRNOS or _FAULT_NOTE in getattr(error, "__notes__", ())
    ):
        return error.errno
    message = str(error)
    return next((code for text, code in _ERRNO_BY_TEXT.items() if text in message), None)


def _make_fault(code: int, path: str | Path | None = None) -> OSError:
    """Create an error that :func:`find_disk_fault` recognises, also in another process."""
    fault = OSError(code, os.strerror(code), str(path)) if path else OSError(code, os.strerror(code))
    fault.add_note(_FAULT_NOTE)
    return fault


@contextmanager
def name_disk_fault(path: Path, trial_file: Path | None = None) -> Iterator[None]:
    """Raise a disk fault in the block as one of ``path``, because a failed write to an open file names none.

    Args:
        trial_file: Pass the unfinished file if the block also reads. An error is then the disk's only if appending to
            that file fails too. The caller must delete the file after any error.
    """
    try:
        yield
    except UserError:
        raise
    except Exception as error:
        fault = find_disk_fault(error)
        if fault and fault.filename:
            raise
        if fault is None and isinstance(error, OSError):
            fault = error if trial_file is None else _try_appending(trial_file)
        if fault is None or fault.errno not in _REMEDIES:
            raise
        raise _make_fault(fault.errno, path) from error


def _try_appending(file: Path) -> OSError | None:
    """Append some bytes to a file and flush them to the disk, and return the error if that fails."""
    try:
        with file.open("ab") as stream:
            stream.write(bytes(_TRIAL_BYTES))
            stream.flush()
            os.fsync(stream.fileno())
    except OSError as error:
        return error
    return None


def is_in_output(fault: OSError, output: str | Path | None) -> bool:
    """Return whether the file that could not be written is known to lie in the folder ``output``."""
    if not (fault.filename and output):
        return False
    return Path(os.path.realpath(output)) in Path(os.path.realpath(fault.filename)).parents


def find_scratch_root(fault: OSError) -> str | None:
    """Return the folder that ``storage.scratch`` or ``TMPDIR`` names, if a scratch file could not be written."""
    scratch_match = _SCRATCH_PATTERN.match(fault.filename or "")
    return scratch_match[1] if scratch_match else None


def make_disk_fault_error(fault: OSError, output: str | Path | None = None, advice: str = "") -> UserError:
    """Create the error that ends a command on a disk fault. It names the folder and the remedy.

    Args:
        fault: The result of :func:`find_disk_fault`.
        output: The folder that the command writes, if it is known.
        advice: Is appended to the message.
    """
    remedy = _REMEDIES[fault.errno or 0]
    if fault.errno in _OPEN_FILES_ERRNOS:
        action = f"open {fault.filename or 'a file'}"
    elif is_in_output(fault, output):
        action = f"write to {output}"
    elif not fault.filename:
        action = f"write to {output or 'the output folder'} or the scratch folder (storage.scratch, by default TMPDIR)"
    elif scratch_root := find_scratch_root(fault):
        action = f"write to the scratch folder {scratch_root}"
        remedy += ", or set storage.scratch or TMPDIR to another disk"
    else:
        action = f"write to {Path(fault.filename).absolute().parent}"
    return UserError(f"cannot {action}: {fault.strerror}; {remedy}, then run the same command again{advice}")
