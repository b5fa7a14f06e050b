"""A printed command reaches the program as it was meant."""

import io
import os
import re
from pathlib import Path

from faceloom.host.messages.commands import format_command
from faceloom.host.messages.terminal import PlainConsole
from tests.host.shell import paste

ROOT = Path(__file__).parents[2]


def test_any_name_survives_a_narrow_console_and_the_shell():
    names = ["", "a  b", "it's", '"$HOME" *', "~", "a\\n", "a\tb\nc\r", "\x1b1", "\u202ea", "caf\udce9", "話\u3000す"]
    console = PlainConsole(file=io.StringIO(), width=20, markup=False)
    console.print(format_command(*names, Path("-a b")), soft_wrap=True)
    (line,) = console.file.getvalue().splitlines()
    assert paste(line) == [*names, "./-a b"]


def test_no_message_has_an_unquoted_path_after_a_command():
    after_command = re.compile(r"faceloom (?!models|ingest|settings)[a-z-]+(?: sql| repack)? \{([^}]+)")
    for folder, _, names in os.walk(ROOT / "faceloom", followlinks=True):
        for name in (name for name in names if name.endswith(".py")):
            text = Path(folder, name).read_text("utf-8")
            for value in after_command.findall(re.sub(r'"\n +f?"', "", text)):
                was_quoted = re.search(rf"\b{re.escape(value)}\b[\w, ]* = .*quote_path", text)
                assert value.startswith("quote_") or was_quoted, (name, value)
