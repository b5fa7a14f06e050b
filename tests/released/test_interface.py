"""The commands, flags and settings of the releases still work, and mean the same. ``interface.py`` wrote the lists.

A better default for a new build is allowed. Then change its line in each ``*.settings.txt``, in the same commit.
"""

from pathlib import Path
from typing import Annotated

import pytest
import typer

from tests.released.interface import BUILDS, REQUIRED, commands, facts_of, settings

RELEASES = ("70fac04", "c807b59b", "ab7da1a0", "86f1cf37", "12616a47", "46e7f854", "01ec0c92")


@pytest.fixture(scope="module")
def todays_settings():
    return set(settings())


def released(release, kind):
    return set(Path(__file__).with_name(f"{release}.{kind}.txt").read_text().splitlines())


def breaks(then, now):
    """What is no longer accepted, and what a command that was there demands in addition."""
    lost = {fact for fact in then - now if not fact.endswith(REQUIRED)}
    demands = {fact for fact in now - then if fact.endswith(REQUIRED)}
    return lost | {fact for fact in demands if fact.partition(" -")[0].partition(" argument")[0] in then}


@pytest.mark.parametrize("release", RELEASES)
def test_every_command_line_of_the_release_is_accepted(release):
    assert breaks(released(release, "commands"), set(commands())) == set()


@pytest.mark.parametrize("release", RELEASES)
def test_settings_keep_their_keys_and_defaults_and_a_new_build_chooses_the_same(release, todays_settings):
    then, now = released(release, "settings"), todays_settings
    assert then - now == set()
    # New settings may come, but a build must not turn one of the release's away from its default.
    keys = {line.removeprefix("curate: ").partition("=")[0] for line in then if line.startswith("curate: ")}
    added = (line.partition(": ") for line in now - then)
    assert [(name, setting) for name, _, setting in added if name in BUILDS and setting.partition("=")[0] in keys] == []


def facts(function):
    app = typer.Typer(add_completion=False)
    app.command()(function)
    return set(facts_of(typer.main.get_command(app), "tool"))


def original(source: str, size: Annotated[int, typer.Option("--size", "-s")] = 3): ...
def widened(source: str, size: Annotated[int, typer.Option("--size", "-s")] = 3, more: int = 0): ...
def without_short_form(source: str, size: int = 3): ...
def other_default(source: str, size: Annotated[int, typer.Option("--size", "-s")] = 4): ...
def more_demanding(source: str, out: str, size: Annotated[int, typer.Option("--size", "-s")] = 3): ...


@pytest.mark.parametrize("changed", [without_short_form, other_default, more_demanding])
def test_a_change_that_breaks_a_command_line_is_noticed(changed):
    assert not breaks(facts(original), facts(widened))
    assert breaks(facts(original), facts(changed))
