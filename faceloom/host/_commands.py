"""Commands that a user can paste."""

import json
import os
import re
import shlex
from collections.abc import Mapping
from itertools import chain, count
from pathlib import Path

# What a console would escape, expand or fail to print: controls, line ends, marks of direction, and bytes that are no text.
_UNPRINTABLE = re.compile(r"([\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\udc80-\udcff]+)")


def format_command(*words: object) -> str:
    """Quote ``faceloom WORDS`` for a shell. A ``Path`` never looks like an option."""
    return " ".join(["faceloom", *(quote_path(word) if isinstance(word, Path) else quote_word(word) for word in words)])


def format_set_options(settings: Mapping[str, str | int | None]) -> list[str]:
    """The ``--set`` options for the ``settings`` that are not None. Text that YAML could misread is quoted for it."""
    words = []
    for key, value in settings.items():
        if value is not None:
            is_plain = isinstance(value, int) or re.fullmatch(r"[\w.-]*/[\w./-]*|latents[\w-]*", value)
            words += ["--set", f"{key}={value if is_plain else json.dumps(value, ensure_ascii=False)}"]
    return words


def quote_path(path: object) -> str:
    """Quote a path or URL for a shell, so that it does not look like an option."""
    return quote_word(f"./{path}" if str(path).startswith("-") else path)


def quote_word(word: object) -> str:
    r"""Quote ``word`` for a shell. What cannot be printed becomes ``$'\t'`` or the like, as bash and zsh read it."""

    def escape(text: str) -> str:
        return "$" + repr(text.encode(errors="surrogateescape")).removeprefix("b")

    parts = enumerate(_UNPRINTABLE.split(str(word)))
    return "".join(escape(part) if at % 2 else shlex.quote(part) for at, part in parts if part) or "''"


def escape_positional(name: str) -> list[str]:
    """The last words of a command that takes ``name``, which is no path and may begin with a dash."""
    return ["--", name] if name.startswith("-") else [name]


def find_free_name(name: str) -> Path:
    """Choose ``name``, or else ``name-2`` …, so that no file has it."""
    names = chain([name], (f"{name}-{number}" for number in count(2)))
    return Path(next(each for each in names if not os.path.lexists(each)))
