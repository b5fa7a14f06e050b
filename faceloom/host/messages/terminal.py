"""Print untrusted text safely. Control characters from a dataset are displayed as escapes instead of reaching the
terminal.
"""

import re
from collections.abc import Iterable

from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment

# C0 except tab and newline, DEL, C1, and characters that change the direction of text.
_CONTROL_CHARACTER = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")


def printable(text: str) -> str:
    """Escape the control characters in a text, except tabs and newlines. A file name may contain any, and a terminal
    obeys them.
    """
    return _CONTROL_CHARACTER.sub(lambda match: match[0].encode("unicode_escape").decode(), text)


def escape_unprintable(name: str) -> str:
    """Escape the characters that a terminal must not receive. The name may come from an untrusted file or table."""
    if name.isprintable():
        return name
    return "".join(char if char.isprintable() else char.encode("unicode_escape").decode() for char in name)


class PlainConsole(Console):
    """A Rich console that escapes control characters in text, so that only its own escape sequences reach the terminal."""

    def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterable[Segment]:
        """Render as :meth:`rich.console.Console.render` does, and apply :func:`printable` to each segment of text."""
        for segment in super().render(renderable, options):
            yield segment if segment.control else segment._replace(text=printable(segment.text))
