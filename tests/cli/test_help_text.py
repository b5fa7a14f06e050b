"""Help texts fill the width of the terminal, and the layer that ``add --help`` shows is a working one."""

import re
from textwrap import dedent
from types import SimpleNamespace

import numpy as np

from faceloom import cli


def test_paragraphs_are_joined_but_code_and_lists_keep_their_lines():
    inner = SimpleNamespace(help="Title.\n\nOne\ntwo\nthree:\n- a\n- b\n\n    x = 1\n    y = 2\nEnd.")
    cli._unwrap_help(SimpleNamespace(help=None, commands={"inner": inner}))
    assert inner.help == "Title.\n\nOne two three:\n- a\n- b\n\n    x = 1\n    y = 2\nEnd."


def test_the_layer_in_the_help_of_add_returns_what_it_declares():
    code = dedent("".join(re.findall(r"(?m)^    .*\n", cli._build_command().commands["add"].help)))
    names = {"__name__": __name__}
    exec(code, names)  # noqa: S102
    layer = names["Colour"]()
    frames = np.broadcast_to(np.uint8([10, 20, 30]), (5, 4, 6, 3))
    assert layer(SimpleNamespace(frames=lambda per_s: frames))["rgb"].tolist() == [[10, 20, 30]] * 5
    assert layer.arrays["rgb"][:2] == ("float32", ("frames", 3))
