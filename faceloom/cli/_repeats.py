"""Says so if an option of one value, or a key of ``--set``, is given twice. The last one wins, as scripts may expect."""

from collections import Counter
from typing import Any

import typer


def warn_on_repeated_options(command: Any) -> None:
    """Make ``command``, and all commands in it, print these notes on standard error."""
    for inner in getattr(command, "commands", {}).values():
        warn_on_repeated_options(inner)
    parse = command.parse_args

    def parse_and_note(context: typer.Context, arguments: list[str]) -> Any:
        given = list(arguments)  # the parser empties its list
        rest = parse(context, arguments)
        values, _, order = command.make_parser(context).parse_args(given)
        names = [each.opts[0] for each in order if not (each.multiple or getattr(each, "is_flag", False))]
        settings = (text for each in command.params if "--set" in each.opts for text in values.get(each.name, ()))
        names += [f"--set {text.partition('=')[0]}" for text in dict.fromkeys(settings)]
        for name, count in Counter(names).items():
            if count > 1 and not context.resilient_parsing:
                typer.echo(f"note: {name} is given {count} times; only the last one counts", err=True)
        return rest

    command.parse_args = parse_and_note
