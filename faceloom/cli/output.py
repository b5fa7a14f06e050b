"""Output helpers that the commands share: plain text for people, JSON for programs, and notes on ignored options."""

import json
from collections.abc import Mapping

import typer
from rich.console import Console

from faceloom.host.messages.terminal import PlainConsole


def text_console(*, stderr: bool = False) -> Console:
    """Return a console for standard output or standard error that leaves brackets and colons in file names unchanged."""
    return PlainConsole(markup=False, emoji=False, stderr=stderr)


def warn_ignored_options(options: Mapping[str, object], prerequisite: str) -> None:
    """Print a note on standard error about options that were passed but have no effect.

    They are not refused, because existing scripts may pass them.

    Args:
        options: The value of each option, by its name. Those that are None were not passed, and are not mentioned.
        prerequisite: What the options need in order to have an effect, such as ``--plan``.
    """
    ignored_names = [name for name, value in options.items() if value is not None]
    if ignored_names:
        typer.echo(
            f"note: {' and '.join(ignored_names)} {'has' if len(ignored_names) == 1 else 'have'} "
            f"no effect without {prerequisite}",
            err=True,
        )


def print_json(value: object) -> None:
    """Print a value that consists of JSON types as indented JSON on standard output."""
    typer.echo(json.dumps(value, indent=2))
