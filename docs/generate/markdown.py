"""Markdown from the plain text of help texts and docstrings, in which only `code` is marked up."""

import re
from collections.abc import Iterable, Sequence
from textwrap import dedent


def text(plain: str) -> str:
    """``plain`` on one line, with the characters escaped that Markdown would take for markup."""
    parts = re.split(r"(`[^`]*`)", " ".join(plain.split()))
    return "".join(part if part.startswith("`") else re.sub(r"([*<]|\](?=\())", r"\\\1", part) for part in parts)


def paragraphs(plain: str) -> Iterable[str]:
    """The paragraphs of ``plain``, with one sentence per line. An indented one with an import is Python code."""
    for paragraph in plain.split("\n\n"):
        if all(line.startswith("    ") for line in paragraph.splitlines()) and "import " in paragraph:
            # In a block that is marked as Python, ruff would insert blank lines, and the page would be out of date.
            yield f"```text\n{dedent(paragraph)}\n```"
        else:
            yield re.sub(r"(?<=\.) (?=[A-Z`-])", "\n", text(paragraph))


def is_long(meaning: str) -> bool:
    """Whether a meaning that comes again is worth a reference to its first place. A short one is quicker to read again."""
    return len(meaning.split()) > 8


def table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """A table of cells that are Markdown already."""
    head, *body = ("| " + " | ".join(cell.replace("|", r"\|") for cell in row) + " |" for row in (headings, *rows))
    return "\n".join([head, "|---" * len(headings) + "|", *body])
