"""How commands answer: with text for people, or JSON for programs."""

import json
from collections.abc import Mapping

import typer
from rich.console import Console

from faceloom.host.terminal import PlainConsole


def text_console(*, stderr: bool = False) -> Console:
    """Return a console for standard output or standard error that leaves brackets and colons in file names unchanged."""
    return PlainConsole(markup=False, emoji=False, stderr=stderr)


def warn_ignored_options(options: Mapping[str, object], needed: str) -> None:
    """Say on standard error which ``options`` have no effect without ``needed``: those whose value is not None.

    They are not refused, because scripts may have them.
    """
    idle = [name for name, value in options.items() if value is not None]
    if idle:
        typer.echo(
            f"note: {' and '.join(idle)} {'has' if len(idle) == 1 else 'have'} no effect without {needed}", err=True
        )


def print_json(value: object) -> None:
    """Print ``value``, which consists of JSON types."""
    typer.echo(json.dumps(value, indent=2))
