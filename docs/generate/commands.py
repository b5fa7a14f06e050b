"""The page of commands, from what ``--help`` shows."""

import re
from collections.abc import Iterator
from itertools import groupby
from typing import Any

import typer

from docs.generate.markdown import paragraphs, table, text
from faceloom.cli import app


def page() -> Iterator[str]:
    """The blocks of the page."""
    root: Any = typer.main.get_command(app)
    tasks = [(task, dict(its)) for task, its in groupby(_visible(root).items(), lambda item: item[1].rich_help_panel)]
    yield "# Commands"
    yield "`faceloom COMMAND --help` prints the same.\n[Settings](settings.md) lists the keys for `--set` and `--config`."
    links = ((task, ", ".join(f"[`{name}`](#faceloom-{name})" for name in commands)) for task, commands in tasks)
    yield table(("task", "commands"), links)
    for task, commands in tasks:
        yield f"## {task}"
        for name, command in commands.items():
            yield from _described(command, ("faceloom", name))


def _visible(command: Any) -> dict[str, Any]:
    return {name: inner for name, inner in getattr(command, "commands", {}).items() if not inner.hidden}


def _described(command: Any, words: tuple[str, ...]) -> Iterator[str]:
    yield f"{'#' * (len(words) + 1)} {' '.join(words)}"
    yield from paragraphs(command.help)
    if inner := _visible(command):
        for name, each in inner.items():
            yield from _described(each, (*words, name))
        return
    yield "```bash\n" + re.sub(r" +\((.*)\)$", r"   # \1", command.epilog.removeprefix("Example: ")) + "\n```"
    if rows := [_row(each, typer.Context(command)) for each in command.params if not each.hidden]:
        yield table(("argument", "meaning"), rows)


def _row(parameter: Any, context: typer.Context) -> tuple[str, str]:
    usage, meaning = parameter.get_help_record(context)
    # Typer adds Python's name for the type, which says little: <Path>, <int range>.
    usage = re.sub(r" <[^|]*>$", "", usage) if not usage.startswith("-") else usage.replace(" range>", ">")
    return f"`{usage}`", text(meaning)
