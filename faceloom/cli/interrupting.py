"""What Ctrl-C does: the first one ends a command in good order, with the words that resume it; the second ends it at once."""

import shutil
import signal
import sys
import threading
from pathlib import Path
from types import FrameType

from faceloom.host._commands import quote_word

_RESUMABLE = dict.fromkeys(("build", "curate", "add", "measure", "encode", "demo", "pairs", "takedown"), "") | {
    "train": "--resume"
}
"""Commands that go on where they stopped if they are run again, and the option that they need for it."""


def install_interrupt_handler() -> None:
    """Handle Ctrl-C from now on, unless it is ignored, as in the background of a shell script."""
    in_main_thread = threading.current_thread() is threading.main_thread()
    if in_main_thread and signal.getsignal(signal.SIGINT) in (signal.default_int_handler, signal.SIG_DFL):
        signal.signal(signal.SIGINT, _interrupt)


def was_interrupted() -> bool:
    """Whether Ctrl-C was pressed. Then the next one ends the process at once."""
    return signal.getsignal(signal.SIGINT) == signal.SIG_DFL


def format_resume_command() -> str | None:
    """Return the command line that resumes the command of this process. None if it cannot be resumed."""
    arguments = sys.argv[1:]
    command = arguments[0] if arguments else ""
    in_batches = command == "animate" and any(word.partition("=")[0] == "--batch" for word in arguments)
    if command not in _RESUMABLE and not in_batches:
        return None
    option = _RESUMABLE.get(command, "")
    return " ".join(
        map(quote_word, [*_program(), *arguments, *([option] if option and option not in arguments else [])])
    )


def _program() -> list[str]:
    """How this program was called: ``faceloom``, or its path, or ``python -m faceloom``."""
    script = sys.argv[0]
    if Path(script).name == "__main__.py":
        return sys.orig_argv[: 1 - len(sys.argv)]
    name = Path(script).name
    return [name if shutil.which(name) == script else script]


def _interrupt(number: int, frame: FrameType | None) -> None:
    # The kernel itself ends the process the next time, even while native code runs or libraries clean up.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    signal.default_int_handler(number, frame)
