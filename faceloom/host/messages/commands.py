"""Format shell commands that a user can copy from a message and paste."""

import json
import os
import re
import shlex
from collections.abc import Mapping
from itertools import chain, count
from pathlib import Path

# Characters that a console would escape, expand or fail to print: control characters, line separators, marks of text
# direction, and undecodable bytes.
_UNPRINTABLE = re.compile(r"([\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\udc80-\udcff]+)")


def format_command(*words: object) -> str:
    """Return the shell command ``faceloom WORDS`` with each word quoted. A ``Path`` is written so that it is not read
    as an option.
    """
    return " ".join(["faceloom", *(quote_path(word) if isinstance(word, Path) else quote_word(word) for word in words)])


def format_set_options(settings: Mapping[str, str | int | None]) -> list[str]:
    """Return the arguments ``--set key=value`` for the settings that are not None. Text that YAML could misread is
    quoted.
    """
    words = []
    for key, value in settings.items():
        if value is not None:
            # Paths with a slash, and the names of layers of latents, are safe without quotes.
            is_plain = isinstance(value, int) or re.fullmatch(r"[\w.-]*/[\w./-]*|latents[\w-]*", value)
            words += ["--set", f"{key}={value if is_plain else json.dumps(value, ensure_ascii=False)}"]
    return words


def quote_path(path: object) -> str:
    """Quote a path or URL for a shell. If it starts with a dash, prepend ``./`` so that it is not read as an option."""
    return quote_word(f"./{path}" if str(path).startswith("-") else path)


def quote_word(word: object) -> str:
    """Quote a word for a shell. Unprintable characters are escaped in the ``$'...'`` syntax of bash and zsh."""

    def escape(text: str) -> str:
        return "$" + repr(text.encode(errors="surrogateescape")).removeprefix("b")

    # The pattern has a group, so the parts alternate: printable text at even indices, and unprintable text at odd ones.
    parts = enumerate(_UNPRINTABLE.split(str(word)))
    return "".join(escape(part) if index % 2 else shlex.quote(part) for index, part in parts if part) or "''"


def escape_positional(name: str) -> list[str]:
    """Return the final arguments that pass ``name`` positionally, with ``--`` before it if it starts with a dash.

    This is for names that are not paths, and so cannot be prefixed with ``./``.
    """
    return ["--", name] if name.startswith("-") else [name]


def find_free_name(name: str) -> Path:
    """Return the first of ``name``, ``name-2``, ``name-3`` and so on that does not exist as a path."""
    names = chain([name], (f"{name}-{number}" for number in count(2)))
    return Path(next(candidate for candidate in names if not os.path.lexists(candidate)))
