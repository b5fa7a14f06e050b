"""The command ``faceloom``: the arguments of all commands. The work itself is done elsewhere.

Each module here holds related commands. Heavy packages (torch, ray, mediapipe) are imported inside the commands that need
them, so that ``--help`` answers at once. Exit codes: 0 for success, 1 if a check did not pass, 2 for wrong use or bad input,
130 after Ctrl-C, 143 after SIGTERM.
"""

import logging
import signal
import sys
from collections.abc import Sequence
from functools import cache
from typing import Annotated, Any

import typer
from typer.core import TyperGroup

import faceloom
from faceloom.cli import (
    add,
    animate,
    audit,
    build,
    captions,
    card,
    copies,
    dataset,
    demo,
    doctor,
    evaluate,
    ingest,
    interrupting,
    landmarks,
    measure,
    models,
    pairs,
    people,
    review,
    runs,
    settings,
    shards,
    takedown,
    train,
)
from faceloom.cli._repeats import warn_on_repeated_options
from faceloom.errors import CheckFailed, UserError
from faceloom.host._defects import describe_missing_package
from faceloom.host._system import WINDOWS, refuse_windows
from faceloom.host.system_libraries import missing_library
from faceloom.host.terminal import PlainConsole
from faceloom.host.text_encoding import escape_unprintable, restart_in_utf8
from faceloom.runtime import _termination, logs
from faceloom.runtime._nodes.needs import requirement_scope
from faceloom.storage.storage_errors import is_of_storage, reason, remedy

_INTERRUPTED = 128 + signal.SIGINT

logger = logging.getLogger("faceloom.command")

_TASKS = {
    "Start here": ("build", "ingest", "review", "demo", "doctor"),
    "Check and extend a dataset": ("add", "measure", "captions", "status", "verify"),
    "See why clips were kept or dropped": ("audit", "explain", "what-if", "calibrate", "inspect", "landmarks"),
    "Manage and export a dataset": ("export-clips", "shards", "people", "takedown"),
    "Train and animate": ("encode", "train", "export", "animate", "app", "evaluate"),
    "Models and settings": ("models", "settings"),
    "Low-level commands": ("curate", "apply", "copies", "pairs", "card"),
}
"""The panels of ``faceloom --help``, with their commands in order."""


class _ByTask(TyperGroup):
    """Lists the commands by task."""

    def __init__(self, **attributes: Any) -> None:
        super().__init__(**attributes)
        given: dict[str, Any] = dict(self.commands)
        tasks = {name: task for task, names in _TASKS.items() for name in names if name in given}
        for name, task in tasks.items():
            given[name].rich_help_panel = task
        self.commands = {name: given[name] for name in tasks} | given

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        if cmd_name == "search" and not ctx.resilient_parsing:
            raise UserError(
                "to search by words, run `faceloom add DIR search` once, and press F in `faceloom review DIR`"
            )
        return super().get_command(ctx, cmd_name)


app = typer.Typer(
    cls=_ByTask,
    help="Turn raw footage of people into training data for portrait-animation video models.",
    epilog="Example: faceloom build ~/footage --out talks",
    no_args_is_help=True,
    pretty_exceptions_enable=False,
)
for _commands in (
    *(build.commands, ingest.group, runs.commands, runs.encode_commands, dataset.commands, audit.commands, audit.group),
    *(landmarks.group, copies.commands, captions.commands, shards.group, takedown.commands, train.commands),
    *(animate.commands, evaluate.commands, pairs.commands, models.group, settings.commands, doctor.commands),
    *(add.commands, measure.commands, shards.commands, card.commands, people.commands, review.commands),
    demo.commands,
):
    app.add_typer(_commands)


def main(arguments: Sequence[str] | None = None) -> None:
    """Run the command line and exit. ``None`` means the process's own arguments."""
    if arguments is None:
        restart_in_utf8()
    escape_unprintable()
    logs.set_up()
    interrupting.install_interrupt_handler()
    with _termination.SigtermHandler() as termination:
        try:
            _run(arguments)
        except BaseException as end:
            code = end.code if isinstance(end, SystemExit) else 1
            # Libraries turn the interruption into errors of their own.
            if not code or not (code == _INTERRUPTED or interrupting.was_interrupted() or termination.received):
                raise
            if arguments is None and (command := interrupting.format_resume_command()):
                _complain("stopped", f"to continue, run: {command}")
            sys.exit(_termination.SIGTERM_EXIT_CODE if termination.received else _INTERRUPTED)


def _run(arguments: Sequence[str] | None) -> None:
    try:
        with requirement_scope():
            _build_command()(arguments, prog_name="faceloom")
    except UserError as error:
        _complain("error", str(error))
        sys.exit(2)
    except CheckFailed as error:
        _complain("failed", str(error))
        sys.exit(1)
    except Exception as error:
        if isinstance(error, ImportError) and (
            lacking := missing_library(str(error)) or describe_missing_package(error)
        ):
            _complain("error", lacking)
            sys.exit(2)
        if "No usable temporary directory" in str(error):
            _complain("error", "no folder for temporary files can be written; set TMPDIR to one that can")
            sys.exit(2)
        if not is_of_storage(error):
            logger.exception("%s: %s", type(error).__name__, error, extra=logs._JSON_ONLY)
            raise
        told = reason(error)
        _complain("error", told if remedy(error) in told else f"{told}; {remedy(error)}")
        sys.exit(2)


@cache
def _build_command() -> Any:
    command = typer.main.get_command(app)
    _show_plain_flags(command)
    warn_on_repeated_options(command)
    if WINDOWS:
        _leave_only_help(command)
    return command


def _leave_only_help(command: Any) -> None:
    """Make each command point to WSL before it checks its arguments, so that nobody corrects these in vain."""
    if hasattr(command, "commands"):
        for inner in command.commands.values():
            _leave_only_help(inner)
        return
    parse = command.parse_args

    def parse_help(context: typer.Context, arguments: list[str]) -> Any:
        if context.resilient_parsing:  # a shell is completing the line
            return parse(context, arguments)
        if "--help" not in arguments:
            refuse_windows(f"`{context.command_path}`")
        return parse(context, ["--help"])

    command.parse_args = parse_help


def _show_plain_flags(command: Any) -> None:
    """Show flags as ``--plan`` in every help text. Typer's ``--plan <bool>`` looks as if the flag took a value."""
    for parameter in command.get_params(typer.Context(command)):
        if getattr(parameter, "is_flag", False):
            parameter.metavar = ""
    for inner in getattr(command, "commands", {}).values():
        _show_plain_flags(inner)


def _complain(label: str, message: str) -> None:
    if logs._wants_json():
        logger.log(logging.WARNING if label == "stopped" else logging.ERROR, "%s: %s", label, message)
        return
    console = PlainConsole(stderr=True, soft_wrap=True, highlight=False, markup=False, emoji=False)
    console.print(f"{label}: ", style="bold red", end="")
    console.print(message)


def _print_version(wanted: bool) -> None:
    if wanted:
        typer.echo(f"faceloom {faceloom.__version__}")
        raise typer.Exit


@app.callback()
def _root(
    version: Annotated[
        bool, typer.Option("--version", callback=_print_version, is_eager=True, help="Print the version and exit.")
    ] = False,
) -> None:
    pass
