"""Make file names and output UTF-8 in every locale, and keep unencodable characters from crashing a command that prints."""

import io
import os
import sys


def restart_in_utf8() -> None:
    """Restart this process in Python's UTF-8 mode, unless it already decodes file names as UTF-8.

    Under ISO-8859-1, Python would read different names from the same folder, so videos would get different ids. The
    encoding cannot be changed in a running process. The restarted process keeps its id and arguments, and its children
    inherit the mode.
    """
    if sys.getfilesystemencoding() != "utf-8" and os.environ.get("PYTHONUTF8") != "1":
        os.environ["PYTHONUTF8"] = "1"
        os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])  # noqa: S606 - the same command, without a shell


def escape_unencodable_output() -> None:
    """Make standard output escape the characters that its encoding lacks, as standard error does."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")
