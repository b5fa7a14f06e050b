"""Writes the pages of ``docs/reference`` that come from the code: ``make docs``. Not part of the wheel."""

from collections.abc import Iterator
from pathlib import Path

from docs.generate import commands, rules, settings

_FOLDER = Path(__file__).parents[1] / "reference"
_NOTICE = "<!-- Generated from the code by `make docs`. Change the code, not this file. -->"


def pages() -> Iterator[tuple[Path, str]]:
    """Each page with the text that it should have."""
    for name, blocks in {"commands": commands.page(), "settings": settings.page(), "rules": rules.page()}.items():
        yield _FOLDER / f"{name}.md", "\n\n".join([_NOTICE, *blocks]) + "\n"
