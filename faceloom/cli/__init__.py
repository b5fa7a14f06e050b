"""The ``faceloom`` command line: assemble the Typer application, run it, and turn errors into messages and exit codes.

Each module of this package declares related commands. It parses their options, calls the other packages to do the work,
and prints the results. The docstrings of the commands are their help texts. Heavy packages (torch, ray, mediapipe) are
imported inside the commands that need them, so that ``--help`` answers at once. To run a command, only its own module
is imported. ``options.py`` has the options that commands share, and ``output.py`` their ways to print.

A *build* is the output folder of ``faceloom build``. It holds a dataset, and possibly an *export* of clips for another
trainer. A dataset's *stored analysis* is its cache of shots, faces and landmarks. A *measure* is a plug-in that
computes statistics of samples. A *lease* is a lock file that keeps other writers out, and a *job* is a lease that
records the state of a whole command.

The exit code is 0 for success, 1 if a check did not pass, 2 for wrong use or bad input, 130 after Ctrl-C, and 143 after
SIGTERM.
"""

import inspect
import logging
import re
import signal
import sys
from collections.abc import Sequence
from functools import cache
from pkgutil import resolve_name
from typing import Annotated, Any

import typer
from typer.core import TyperGroup

import faceloom
from faceloom.cli import interrupts
from faceloom.cli.repeats import warn_on_repeated_options
from faceloom.errors import CheckFailed, UserError
from faceloom.host.messages.terminal import PlainConsole
from faceloom.host.system import WINDOWS, refuse_windows
from faceloom.host.system_libraries import missing_library
from faceloom.host.text_encoding import escape_unencodable_output, restart_in_utf8
from faceloom.runtime import logs
from faceloom.runtime.jobs.termination import SIGTERM_EXIT_CODE, SigtermHandler
from faceloom.runtime.nodes.needs import requirement_scope
from faceloom.storage.disk_space import find_disk_fault, make_disk_fault_error
from faceloom.storage.storage_errors import is_of_storage, reason, remedy

_SIGINT_EXIT_CODE = 128 + signal.SIGINT
"""The exit code after Ctrl-C. By the shell's convention, it is 128 plus the number of the signal."""

logger = logging.getLogger(__name__)

_COMMANDS_BY_PANEL = {
    "Start here": {
        "build": "build:commands",
        "ingest": "ingest:group",
        "review": "review:commands",
        "demo": "demo:commands",
        "doctor": "doctor:commands",
    },
    "Check a dataset, or add data to it": {
        "add": "add:commands",
        "measure": "measure:commands",
        "captions": "captions:commands",
        "status": "dataset:commands",
        "verify": "dataset:commands",
    },
    "Find out why footage was kept or rejected": {
        "audit": "audit:group",
        "explain": "audit:commands",
        "what-if": "audit:commands",
        "calibrate": "audit:commands",
        "inspect": "audit:commands",
        "landmarks": "landmarks:group",
    },
    "Manage and export a dataset": {
        "export-clips": "export_clips:commands",
        "shards": "shards:group",
        "people": "people:commands",
        "takedown": "takedown:commands",
    },
    "Train and animate": {
        "encode": "encode:commands",
        "train": "train:commands",
        "export": "train:commands",
        "animate": "animate:commands",
        "app": "animate:commands",
        "evaluate": "evaluate:commands",
    },
    "Models and settings": {
        "models": "models:group",
        "settings": "settings:commands",
    },
    "Low-level commands": {
        "curate": "runs:commands",
        "apply": "audit:commands",
        "copies": "copies:commands",
        "pairs": "pairs:commands",
        "card": "card:commands",
    },
}
"""The title of each panel of ``faceloom --help``, with the panel's commands in order.

Each command's name maps to the ``module:variable`` of the Typer object that declares it.
"""
_SOURCE_BY_COMMAND = {name: source for sources in _COMMANDS_BY_PANEL.values() for name, source in sources.items()}


class _TaskPanelGroup(TyperGroup):
    """The top-level command group, whose help arranges the commands in the panels of :data:`_COMMANDS_BY_PANEL`."""

    def __init__(self, **attributes: Any) -> None:
        super().__init__(**attributes)
        commands_by_name: dict[str, Any] = dict(self.commands)
        panel_by_command = {
            name: panel for panel, names in _COMMANDS_BY_PANEL.items() for name in names if name in commands_by_name
        }
        for name, panel in panel_by_command.items():
            commands_by_name[name].rich_help_panel = panel
        self.commands = {name: commands_by_name[name] for name in panel_by_command} | commands_by_name

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        """Look up a command by name, and return None if there is none.

        Raises:
            UserError: For ``search``, except during shell completion. It is not a command, so the message explains how
                to search.
        """
        if cmd_name == "search" and not ctx.resilient_parsing:
            raise UserError(
                "there is no `search` command; to search a dataset by text, run `faceloom add DIR search` once, then "
                "press F in `faceloom review DIR`"
            )
        return super().get_command(ctx, cmd_name)


def make_app(command: str | None = None) -> typer.Typer:
    """Assemble the Typer application.

    Args:
        command: The name of the only command that is needed. Only its module is then imported. Without a name, the
            application has all commands.
    """
    app = typer.Typer(
        cls=_TaskPanelGroup,
        help="Turn raw footage of people into training data for portrait-animation video models.",
        epilog="Example: faceloom build ~/footage --out talks",
        no_args_is_help=True,
        pretty_exceptions_enable=False,
    )
    app.callback()(_root)
    for source in dict.fromkeys(_SOURCE_BY_COMMAND.values()) if command is None else [_SOURCE_BY_COMMAND[command]]:
        app.add_typer(resolve_name(f"{__name__}.{source}"))
    return app


def main(arguments: Sequence[str] | None = None) -> None:
    """Run the command line, and exit the process with the command's exit code.

    Args:
        arguments: The words after the program's name. If None, the process's own arguments are used, and an interrupted
            command that can be resumed prints how to do so.
    """
    # File names must be decoded as UTF-8, so that videos get the same ids in every locale. Changing the encoding takes
    # a restart of the process, which is done only if the command line is the process's own.
    if arguments is None:
        restart_in_utf8()
    escape_unencodable_output()
    logs.set_up()
    interrupts.install_interrupt_handler()
    with SigtermHandler() as termination:
        try:
            _run(arguments)
        except BaseException as exception:
            exit_code = exception.code if isinstance(exception, SystemExit) else 1
            # Libraries may turn an interruption into an error of their own, so any failure after Ctrl-C or SIGTERM
            # counts as an interruption.
            if not exit_code or not (
                exit_code == _SIGINT_EXIT_CODE or interrupts.was_interrupted() or termination.received
            ):
                raise
            if arguments is None and (resume_command := interrupts.format_resume_command()):
                _report_problem("stopped", f"to continue, run: {resume_command}")
            sys.exit(SIGTERM_EXIT_CODE if termination.received else _SIGINT_EXIT_CODE)


def _find_command_name(arguments: Sequence[str] | None) -> str | None:
    """Return the command with which the arguments begin, if any. None stands for the process's own arguments."""
    words = sys.argv[1:] if arguments is None else arguments
    return words[0] if words and words[0] in _SOURCE_BY_COMMAND else None


def _run(arguments: Sequence[str] | None) -> None:
    """Run a command, and turn the errors that the user can act on into a message and an exit code.

    A failed check exits with 1. Bad input, a missing library or package, a disk fault, a missing temporary folder
    and storage errors exit with 2. Other exceptions are raised again.
    """
    try:
        # Commands may name files that the nodes of a Ray cluster must have. The scope collects these requirements, so
        # that only nodes which meet them get work.
        with requirement_scope():
            _build_command(_find_command_name(arguments))(arguments, prog_name="faceloom")
    except UserError as error:
        _report_problem("error", str(error))
        sys.exit(2)
    except CheckFailed as error:
        _report_problem("failed", str(error))
        sys.exit(1)
    except Exception as error:
        if fault := find_disk_fault(error):
            _report_problem("error", str(make_disk_fault_error(fault)))
            sys.exit(2)
        if isinstance(error, ImportError):
            from faceloom.host.messages.defects import describe_missing_package

            if missing_dependency_message := missing_library(str(error)) or describe_missing_package(error):
                _report_problem("error", missing_dependency_message)
                sys.exit(2)
        if "No usable temporary directory" in str(error):
            _report_problem("error", "cannot write temporary files; set TMPDIR to a writable folder")
            sys.exit(2)

        # An error that no storage library raised is unexpected, so it keeps its traceback. It is logged for JSON logs
        # only, because people will see the traceback anyway.
        if not is_of_storage(error):
            logger.exception("%s: %s", type(error).__name__, error, extra=logs.JSON_ONLY)
            raise
        storage_message = reason(error)
        _report_problem(
            "error", storage_message if remedy(error) in storage_message else f"{storage_message}; {remedy(error)}"
        )
        sys.exit(2)


@cache
def _build_command(name: str | None = None) -> Any:
    """Return the cached root command of :func:`make_app`, with Faceloom's changes to help texts and argument parsing."""
    command = typer.main.get_command(make_app(name))
    _show_plain_flags(command)
    _unwrap_help(command)
    warn_on_repeated_options(command)
    if WINDOWS:
        _refuse_all_but_help(command)
    return command


def _refuse_all_but_help(command: Any) -> None:
    """Make a command, or every command in a group, refuse to run on Windows, while ``--help`` keeps working.

    The refusal points to WSL. It comes before the arguments are checked, so that nobody corrects them in vain.
    """
    if hasattr(command, "commands"):
        for subcommand in command.commands.values():
            _refuse_all_but_help(subcommand)
        return
    original_parse_args = command.parse_args

    def parse_help(context: typer.Context, arguments: list[str]) -> Any:
        if context.resilient_parsing:  # The shell is asking for completions.
            return original_parse_args(context, arguments)
        if "--help" not in arguments:
            refuse_windows(f"`{context.command_path}`")
        return original_parse_args(context, ["--help"])

    command.parse_args = parse_help


def _show_plain_flags(command: Any) -> None:
    """Make the help of a command and its subcommands show flags without a type, as in ``--plan``.

    Typer's own ``--plan <bool>`` looks as if the flag took a value.
    """
    for parameter in command.get_params(typer.Context(command)):
        if getattr(parameter, "is_flag", False):
            parameter.metavar = ""
    for subcommand in getattr(command, "commands", {}).values():
        _show_plain_flags(subcommand)


def _unwrap_help(command: Any) -> None:
    """Join the lines of each paragraph in the help of a command and its subcommands.

    Typer keeps a docstring's line breaks, which leaves ragged lines in a narrower terminal. Indented lines, such as
    code, and the items of a list stay on their own lines.
    """
    if command.help:
        command.help = re.sub(r"(?m)^(\S.*)\n(?=\S)(?!- )", r"\1 ", inspect.cleandoc(command.help))
    for subcommand in getattr(command, "commands", {}).values():
        _unwrap_help(subcommand)


def _report_problem(label: str, message: str) -> None:
    """Print ``label: message`` on standard error, or log it if JSON logs are enabled.

    The label ``stopped`` is logged as a warning, and any other as an error.
    """
    if logs.wants_json():
        logger.log(logging.WARNING if label == "stopped" else logging.ERROR, "%s: %s", label, message)
        return
    console = PlainConsole(stderr=True, soft_wrap=True, highlight=False, markup=False, emoji=False)
    console.print(f"{label}: ", style="bold red", end="")
    console.print(message)


def _print_version(is_requested: bool) -> None:
    """Print the version and exit, if ``--version`` was passed."""
    if is_requested:
        typer.echo(f"faceloom {faceloom.__version__}")
        raise typer.Exit


def _root(
    version: Annotated[
        bool, typer.Option("--version", callback=_print_version, is_eager=True, help="Print the version and exit.")
    ] = False,
) -> None:
    pass  # This callback exists only to declare `--version`.
