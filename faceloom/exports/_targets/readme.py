"""The README of an export: the trainer's commands, for a machine without Faceloom."""

import math
import re
from collections.abc import Mapping

from faceloom.exports._relocate import SCRIPT
from faceloom.exports._targets.contents import ExportContents, ReadmeGuide
from faceloom.exports._targets.sizes import format_sizes
from faceloom.host._plural import pluralize

PROMPT = "--prompt 'A person talks to the camera.'"


def compose_readme(guide: ReadmeGuide, export: ExportContents, arguments: str, *, relocates: bool) -> str:
    """``arguments`` name the export as ``$EXPORT``. An export that ``relocates`` has absolute paths, and the script."""
    text = "# Training data\n\nMade by Faceloom. This folder needs neither Faceloom nor the build that it came from.\n"
    if arguments:
        text += "\nName its place (in PowerShell: `$EXPORT = 'C:/path/to/this/folder'`)"
        text += ", and correct its paths after every copy or move" * relocates
        text += ":" + format_code_block("EXPORT='/path/to/this/folder'", *[f"python $EXPORT/{SCRIPT}"] * relocates)[:-1]
    text += "\n" + (guide if isinstance(guide, str) else guide(export)).replace("PRINTED", arguments)
    return re.sub(r"(?<!`)\$EXPORT\S*", r'"\g<0>"', text).rstrip() + "\n"


def format_code_block(*commands: str, language: str = "bash") -> str:
    """A block of code. A command is one line, so that any shell takes it."""
    return f"\n\n```{language}\n" + "\n".join(commands) + "\n```\n\n"


def describe_run(export: ExportContents, memory: str, options: Mapping[int, str], resume: str, length: str = "") -> str:
    """The sections that every recipe has. ``memory`` says where its figure is from, and ``options`` are by GB of a GPU."""
    rows = "".join(f"| {gb} GB | {option} |\n" for gb, option in options.items())
    length = length or f"{export.steps} steps on one GPU, and saves every {export.save_steps}"
    return (
        f"## GPU memory\n\n{memory}\n\n"
        + f"| GPU | what to change |\n|---|---|\n{rows}\n" * bool(rows)
        + f"## Length and resuming\n\nFor {pluralize(export.samples, 'sample')}, a training takes {length}.\n"
        f"That is a start, not a tuned length: compare the checkpoints.\n{resume}\n\n"
    )


def describe_disk(export: ExportContents, each_gb: float | None, more: str = "", saves: int = 0) -> str:
    """The section on the space for checkpoints, which are ``export.saves`` unless given. ``more`` follows the figures."""
    saves = saves or export.num_checkpoints
    size = ". Their size is unknown; multiply that of the first."
    if each_gb is not None:
        size = f" of about {each_gb:g} GB, or {math.ceil(saves * each_gb)} GB in all. That is computed, not measured."
    lines = (
        f"Each training saves {pluralize(saves, 'checkpoint')}{size}",
        more,
        "The weights and any cache come on top.",
    )
    # The first recipes let trainers delete most of them.
    return "## Disk space\n\n" + "\n".join(filter(None, lines)) + "\n\n" if export.revision > 1 else ""


def introduce_inference(export: ExportContents) -> str:
    """How to get a control video. The caller ends the last sentence."""
    return (
        "## Animating\n\n"
        "To animate a portrait, run `faceloom landmarks retarget me.jpg talk.mp4 --like $EXPORT --out control.mp4`.\n"
        "It also writes `control_portrait.png`, and prints the size and the number of frames to use.\n"
        f"For {export.frames} frames of {format_sizes(export.sizes[:1])}"
    )
