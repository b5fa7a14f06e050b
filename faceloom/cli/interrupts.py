"""Handle Ctrl-C, and work out the command line that resumes an interrupted command.

The first Ctrl-C raises :class:`KeyboardInterrupt`, so that the command can clean up. It also restores the system's
default action, so that a second Ctrl-C ends the process at once.
"""

import os
import shutil
import signal
import sys
import threading
from pathlib import Path
from types import FrameType

from faceloom.host.launchers import detect_launcher, format_train_command
from faceloom.host.messages.commands import quote_word
from faceloom.host.slurm import EXIT_FILE_VARIABLE, format_sbatch_command, list_sbatch_arguments

_RESUME_OPTION_BY_COMMAND = dict.fromkeys(
    ("build", "curate", "add", "measure", "encode", "demo", "pairs", "takedown"), ""
) | {"train": "--resume"}
"""The commands that continue where they stopped if they are run again, each with the option that it needs for that, or
an empty string. ``animate`` is a special case, because it resumes only with ``--batch``.
"""


def install_interrupt_handler() -> None:
    """Install this module's handler for Ctrl-C.

    Nothing happens outside the main thread, if another handler is installed, or if the signal is ignored, as in the
    background of a shell script.
    """
    is_main_thread = threading.current_thread() is threading.main_thread()
    if is_main_thread and signal.getsignal(signal.SIGINT) in (signal.default_int_handler, signal.SIG_DFL):
        signal.signal(signal.SIGINT, _handle_interrupt)


def was_interrupted() -> bool:
    """Return whether Ctrl-C has been pressed since :func:`install_interrupt_handler` installed its handler.

    This is recognised by the signal having its default action again, with which the next Ctrl-C ends the process at once.
    """
    return signal.getsignal(signal.SIGINT) == signal.SIG_DFL


def format_resume_command() -> str | None:
    """Return the command line that resumes this process's command, or None if that command cannot be resumed."""
    arguments = sys.argv[1:]
    command = arguments[0] if arguments else ""
    is_batch_animation = command == "animate" and any(word.partition("=")[0] == "--batch" for word in arguments)
    if command not in _RESUME_OPTION_BY_COMMAND and not is_batch_animation:
        return None
    resume_option = _RESUME_OPTION_BY_COMMAND.get(command, "")
    if resume_option and resume_option not in arguments:
        arguments.append(resume_option)

    # If a launcher has started this process, its own command line would resume the work on one node or rank only.
    # `slurm/build.sbatch` is recognised by the variable that it sets for the exit file.
    if os.environ.get(EXIT_FILE_VARIABLE):
        return format_sbatch_command(list_sbatch_arguments("build.sbatch"), *arguments[1:])
    if command == "train" and "--ray" not in arguments:
        launcher = detect_launcher(int(os.environ.get("WORLD_SIZE") or 1) if "RANK" in os.environ else 1)
        if launcher.kind != "process":
            return format_train_command(launcher, *arguments[1:])
    return " ".join(map(quote_word, [*_get_program_words(), *arguments]))


def _get_program_words() -> list[str]:
    """Return the words with which this program was started: ``faceloom``, its path, or ``python -m faceloom``."""
    script = sys.argv[0]
    if Path(script).name == "__main__.py":
        # Drop the program's arguments from the end, which leaves the interpreter and its own options.
        return sys.orig_argv[: 1 - len(sys.argv)]
    name = Path(script).name
    return [name if shutil.which(name) == script else script]


def _handle_interrupt(signal_number: int, frame: FrameType | None) -> None:
    """Raise :class:`KeyboardInterrupt` for the first Ctrl-C, and let the next one end the process."""
    # With the default action, the kernel itself ends the process, even while native code runs or libraries clean up.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    signal.default_int_handler(signal_number, frame)
