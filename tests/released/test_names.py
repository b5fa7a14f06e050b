"""Every module, class and function of the release 0.1.0 can still be imported by the name that it had.

``names.txt`` has a line per module. It lacks four names of the demo, whose clips are others now.
"""

from importlib import import_module
from pathlib import Path

import pytest

MODULES = [line.partition(": ") for line in Path(__file__).with_name("names.txt").read_text().splitlines()]


@pytest.mark.parametrize("package", sorted({module.partition(".")[0] for module, _, _ in MODULES}))
def test_names_of_the_release_can_be_imported(package: str) -> None:
    missing = []
    for module, _, names in MODULES:
        if module.partition(".")[0] == package:
            found = import_module(module)
            missing += [f"{module}.{name}" for name in names.split() if not hasattr(found, name)]
    assert missing == []


@pytest.mark.parametrize("release", ["12616a47", "46e7f854", "01ec0c92"])
def test_every_name_is_there_through_every_alias(release):
    """A new package hides the alias of the same name. ``aliases.py`` wrote the list."""
    missing = []
    for line in Path(__file__).with_name(f"{release}.aliases.txt").read_text().splitlines():
        paths, names = map(str.split, line.split(":"))
        for path in paths:
            module = import_module(path)
            missing += [f"{path}.{name}" for name in names if not hasattr(module, name)]
    assert missing == []
