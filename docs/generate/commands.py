"""The page of commands, from what ``--help`` shows."""

import re
from collections.abc import Iterator
from itertools import groupby
from typing import Any

import typer

from docs.generate.markdown import is_long, paragraphs, table, text
from faceloom.cli import make_app

_INTRODUCTION = """\
`faceloom COMMAND --help` prints the same, with every option in full.
[Settings](settings.md) lists the keys for `--set` and `--config`."""
_Row = tuple[str, str]


def page() -> Iterator[str]:
    """The blocks of the page."""
    root: Any = typer.main.get_command(make_app())
    tasks = [(task, dict(its)) for task, its in groupby(_visible(root).items(), lambda item: item[1].rich_help_panel)]
    yield "# Commands"
    yield _INTRODUCTION
    links = ((task, ", ".join(f"[`{name}`](#faceloom-{name})" for name in commands)) for task, commands in tasks)
    yield table(("task", "commands"), links)
    first: dict[_Row, str] = {}
    for task, commands in tasks:
        yield f"## {task}"
        for name, command in commands.items():
            yield from _described(command, ("faceloom", name), first)


def _visible(command: Any) -> dict[str, Any]:
    return {name: inner for name, inner in getattr(command, "commands", {}).items() if not inner.hidden}


def _described(command: Any, words: tuple[str, ...], first: dict[_Row, str]) -> Iterator[str]:
    """The section of a command. ``first`` has the command that describes each option, and gains this one's."""
    yield f"{'#' * (len(words) + 1)} {' '.join(words)}"
    yield from paragraphs(command.help)
    if inner := _visible(command):
        for name, each in inner.items():
            yield from _described(each, (*words, name), first)
        return
    yield "```bash\n" + re.sub(r" +\((.*)\)$", r"   # \1", command.epilog.removeprefix("Example: ")) + "\n```"
    if rows := list(_rows(command, " ".join(words[1:]), first)):
        yield table(("argument", "meaning"), rows)


def _rows(command: Any, name: str, first: dict[_Row, str]) -> Iterator[_Row]:
    """The command's own arguments, then a row for each earlier command that describes some of its options."""
    rows = {each: _row(each, typer.Context(command)) for each in command.params if not each.hidden}
    options = [each for each in rows if each.opts[0].startswith("--") and not each.required]
    owners = {each: first.setdefault(rows[each], name) for each in options}
    others = dict.fromkeys(owner for each, owner in owners.items() if owner != name and is_long(rows[each][1]))
    yield from (row for each, row in rows.items() if owners.get(each) not in others)
    for other in others:
        shared = ", ".join(f"`{each.opts[0]}`" for each in options if owners[each] == other)
        yield shared, f"As for [`{other}`](#faceloom-{other.replace(' ', '-')})."


def _row(parameter: Any, context: typer.Context) -> _Row:
    usage, meaning = parameter.get_help_record(context)
    # Typer adds Python's name for the type, which says little: <Path>, <int range>.
    usage = re.sub(r" <[^|]*>$", "", usage) if not usage.startswith("-") else usage.replace(" range>", ">")
    return f"`{usage}`", text(meaning)
