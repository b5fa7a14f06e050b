"""Report a single-valued option, or one key of ``--set``, that is passed more than once.

For most options this is only a note, because scripts may rely on the last value overriding the earlier ones.
"""

from collections import Counter
from typing import Any

import typer

from faceloom.errors import UserError

_ADVICE_BY_OPTION = {
    "--where": "combine the conditions in one --where, as in '(A) AND (B)'",
    "--table": "run the command once for each table",
    "--manifest": "run the command once for each manifest",
    "--root": "run the command once for each folder",
}
"""The options whose values a user expects to add up. Ignoring one would drop inputs, or select excluded samples."""


def warn_on_repeated_options(command: Any) -> None:
    """Patch the parser of a command and of its subcommands to report repeated options on standard error.

    Flags and repeatable options are not reported. A key of ``--set`` is reported if it is passed with different values.
    The patched parser raises :class:`UserError` for a repeated option that names inputs or selects samples.
    """
    for subcommand in getattr(command, "commands", {}).values():
        warn_on_repeated_options(subcommand)
    original_parse_args = command.parse_args

    def parse_and_note(context: typer.Context, arguments: list[str]) -> Any:
        original_arguments = list(arguments)  # Parsing empties the list, so keep a copy.
        remaining_arguments = original_parse_args(context, arguments)

        # Parse again with the low-level parser, which lists an option once for each time that it occurs.
        values, _, parameters_in_order = command.make_parser(context).parse_args(original_arguments)
        option_names = [
            parameter.opts[0]
            for parameter in parameters_in_order
            if not (parameter.multiple or getattr(parameter, "is_flag", False))
        ]
        overrides = (
            override
            for parameter in command.params
            if "--set" in parameter.opts
            for override in values.get(parameter.name, ())
        )
        option_names += [f"--set {override.partition('=')[0]}" for override in dict.fromkeys(overrides)]
        for name, count in Counter(option_names).items():
            if count > 1 and not context.resilient_parsing:
                if name in _ADVICE_BY_OPTION:
                    raise UserError(f"{name} was passed {count} times, but takes one value; {_ADVICE_BY_OPTION[name]}")
                typer.echo(f"note: {name} was passed {count} times; only the last value is used", err=True)
        return remaining_arguments

    command.parse_args = parse_and_note
