"""Lists the commands or the settings of the release in the current folder, one fact per line.

git archive COMMIT | tar -x -C FOLDER && cd FOLDER
python PATH/interface.py commands > COMMIT.commands.txt
python PATH/interface.py settings > COMMIT.settings.txt

Faceloom is imported inside the functions, once the script has put that folder first.
"""

import io
import json
import os
import sys
from contextlib import redirect_stdout
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

import typer

CONFIGURED = ("curate", "encode", "train", "animate", "evaluate", "pairs")
MEASURES = ("speaker", "transcript", "words")
BUILDS = ("build", "build --for musubi", "build --for ltx2")
REQUIRED = "is required"


def commands():
    """Every command, hidden ones too, with each spelling of its flags. Arguments go by their place."""
    from faceloom.cli import app

    return list(facts_of(typer.main.get_command(app), "faceloom"))


def facts_of(command, name):
    yield name
    arguments = [each for each in command.params if each.param_type_name == "argument"]
    for parameter in command.params:
        if parameter in arguments:
            spellings = [f"argument {arguments.index(parameter) + 1}"]
        else:
            spellings = [*parameter.opts, *parameter.secondary_opts]
        for spelling in spellings:
            yield from (f"{name} {spelling}: {fact}" for fact in _facts_of_parameter(parameter))
    for word, inner in sorted(getattr(command, "commands", {}).items()):
        yield from facts_of(inner, f"{name} {word}")


def _facts_of_parameter(parameter):
    if getattr(parameter, "is_flag", False):
        yield "takes no value"
    else:
        yield f"takes {parameter.nargs} values" if parameter.nargs > 1 else "takes a value"
    if parameter.multiple or parameter.nargs < 0:
        yield "may be repeated"
    if parameter.required:
        yield REQUIRED
    if parameter.default is not None and parameter.default is not False:
        yield f"is {parameter.default} by default"
    yield from (f"may be {choice}" for choice in parameter.type_descriptor.choices or ())


def settings():
    """The defaults of each command, and what a new build has in the place of those of ``curate``."""
    found = {command: defaults(command) for command in CONFIGURED}
    found["curate"] |= {
        key: value for key, value in defaults("curate", *_measured()).items() if key.startswith("measures.")
    }
    lines = [f"{command}: {key}={value}" for command, listed in found.items() for key, value in listed.items()]
    return lines + [f"{build}: {key}={value}" for build in BUILDS for key, value in chosen_by(build).items()]


def _measured():
    return [word for name in MEASURES for word in ("--measure", name)]


def defaults(*arguments):
    """What ``faceloom settings`` prints, by key."""
    return dict(line.partition("  # ")[0].split("=", 1) for line in _faceloom("settings", *arguments).splitlines())


def chosen_by(build):
    """The settings of a new build without a GPU, as far as they are not defaults and do not depend on the machine."""
    from faceloom.config import leaves
    from faceloom.curation.config import other_than_default
    from faceloom.curation.preflight import CurationPlan

    # No command of 70fac04 prints them, so they are read from the plan.
    spy = patch.object(CurationPlan, "__init__", autospec=True, side_effect=CurationPlan.__init__)
    with TemporaryDirectory() as folder, spy as planned, patch.dict(os.environ, CUDA_VISIBLE_DEVICES=""):
        (video := Path(folder) / "video.mp4").write_bytes(b"never decoded")
        _faceloom(*build.split(), str(video), "--out", f"{folder}/out", "--plan")
    config = planned.call_args.args[0].config
    chosen = leaves(other_than_default(config)) | {"measures": sorted(config.measures)}
    return {key: json.dumps(value) for key, value in chosen.items() if not key.startswith("run.")}


def _faceloom(*arguments):
    from faceloom import cli

    with redirect_stdout(io.StringIO()) as printed:
        try:
            cli.main(arguments)
        except SystemExit as end:
            if end.code:
                raise
    return printed.getvalue()


if __name__ == "__main__":
    sys.path[0] = str(Path.cwd())
    sys.stdout.writelines(f"{each}\n" for each in {"commands": commands, "settings": settings}[sys.argv[1]]())
