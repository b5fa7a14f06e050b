"""The generated pages are up to date, and the commands in the other pages exist."""

import re
import shlex
from functools import reduce
from pathlib import Path

import typer

from docs.generate import pages
from docs.generate.formulas import formula
from faceloom.cli import make_app
from faceloom.curation.rules.expressions import maximum, setting

ROOT = Path(__file__).parents[1]


def test_the_generated_pages_are_up_to_date():
    outdated = [path.name for path, text in pages() if not path.is_file() or path.read_text("utf-8") != text]
    assert not outdated, "the code has changed; run `make docs` and commit docs/reference"


def test_each_option_is_described_under_its_command_or_under_one_that_it_names():
    page = (ROOT / "docs/reference/commands.md").read_text("utf-8")
    sections = dict(re.findall(r"^#{3,4} faceloom (.+?)\n(.*?)(?=^#{2,4} |\Z)", page, re.M | re.S))
    root = typer.main.get_command(make_app())
    for name, section in sections.items():
        command = reduce(lambda group, word: group.commands[word], name.split(), root)
        for option in (each for each in command.params if each.opts[0].startswith("--") and not each.hidden):
            other = re.search(rf"`{option.opts[0]}`.*\| As for \[`(.+?)`", section)
            row = re.search(rf"^\| `{option.opts[0]}[ `].*", sections[other[1]] if other else section, re.M)
            assert row, (name, option.name)
            assert " ".join(option.help.split()) in row[0].replace("\\", ""), (name, option.name)
    assert len(sections) > 40


def test_a_formula_has_the_brackets_that_its_value_needs():
    a, b, c = map(setting, "abc")
    shown = [formula(each).replace("`", "") for each in ((a - 1) / b, a / (b / c), a - b / c, maximum(a, b, c))]
    assert shown == ["(a − 1) / b", "a / (b / c)", "a − b / c", "max(a, b, c)"]


def shown_commands():
    for page in (ROOT / "README.md", *(ROOT / "docs").rglob("*.md")):
        for block in re.findall(r"```bash\n(.*?)```", page.read_text("utf-8"), re.DOTALL):
            for line in re.findall(r"^faceloom (.*)", block.replace("\\\n", " "), re.MULTILINE):
                yield page.name, shlex.split(line, comments=True)


def test_the_commands_that_the_manual_shows_have_their_options():
    root, unknown, shown = typer.main.get_command(make_app()), [], list(shown_commands())
    assert len(shown) > 100
    for page, words in shown:
        command = root.commands[words[0]]
        if inner := getattr(command, "commands", None):
            command = inner[words[1] if words[1] in inner else "page"]  # `audit DATASET` is short for `audit page`
        options = {name for each in command.params for name in (*each.opts, *each.secondary_opts)}
        flags = [word.partition("=")[0] for word in words if word.startswith("--")]
        unknown += [(page, words[0], flag) for flag in flags if flag not in options]
    assert unknown == []
