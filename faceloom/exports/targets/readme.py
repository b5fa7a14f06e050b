"""Compose an export's README, which explains how to train on the export on a machine without Faceloom.

Each trainer's module writes its own instructions, using the sections that this module provides.
"""

import math
import re
from collections.abc import Mapping

from faceloom.exports.relocate_script import SCRIPT
from faceloom.exports.targets.contents import ExportContents, ReadmeGuide
from faceloom.exports.targets.sizes import format_sizes
from faceloom.host.messages.plural import pluralize

PROMPT = "--prompt 'A person talks to the camera.'"
"""The example prompt in the README's inference commands."""


def compose_readme(guide: ReadmeGuide, export: ExportContents, arguments: str, *, relocates: bool) -> str:
    """Return the Markdown text of an export's README.

    Args:
        guide: The trainer's instructions.
        arguments: The trainer's command-line arguments, with ``$EXPORT`` for the export's path. They replace
            ``PRINTED`` in the instructions.
        relocates: Whether the export's configuration contains absolute paths, and comes with the script that corrects
            them after a move.
    """
    text = (
        "# Training data\n\n"
        "This training set was exported by Faceloom. You can use it without Faceloom, and without the build that it "
        "came from.\n"
    )
    if arguments:
        text += "\nFirst, set `EXPORT` to the path of this folder (in PowerShell: `$EXPORT = 'C:/path/to/this/folder'`)"
        text += (
            ", and run the script that updates the paths in the configuration files. Repeat this whenever you "
            "copy or move the folder"
        ) * relocates
        text += ":" + format_code_block("EXPORT='/path/to/this/folder'", *[f"python $EXPORT/{SCRIPT}"] * relocates)[:-1]
    text += "\n" + (guide if isinstance(guide, str) else guide(export)).replace("PRINTED", arguments)

    # Quote the paths in commands, so that they may contain spaces. A path that directly follows a backtick stays as it
    # is.
    return re.sub(r"(?<!`)\$EXPORT\S*", r'"\g<0>"', text).rstrip() + "\n"


def format_code_block(*commands: str, language: str = "bash") -> str:
    """Format commands as a fenced Markdown block. Write each command as a single line, so that it works in any shell."""
    return f"\n\n```{language}\n" + "\n".join(commands) + "\n```\n\n"


def describe_run(export: ExportContents, memory: str, options: Mapping[int, str], resume: str, length: str = "") -> str:
    """Return the README's sections on GPU memory, and on the length and resumption of a training run.

    Args:
        memory: A paragraph on how much GPU memory is needed, and where that figure comes from.
        options: Maps a GPU's memory in GB to the changes that it needs. If it is empty, the table is omitted.
        resume: A paragraph on how to resume a run.
        length: Completes "a training takes ...". The default gives the export's suggested steps and checkpoint interval.
    """
    rows = "".join(f"| {gb} GB | {option} |\n" for gb, option in options.items())
    length = length or f"{export.steps} steps on one GPU, and saves a checkpoint every {export.save_steps} steps"
    return (
        f"## GPU memory\n\n{memory}\n\n"
        + f"| GPU | what to change |\n|---|---|\n{rows}\n" * bool(rows)
        + (
            "## Length and resuming\n\n"
            f"For {pluralize(export.samples, 'sample')}, a training run takes {length}.\n"
            "This length is a starting point and has not been tuned, so compare the checkpoints.\n"
            f"{resume}\n\n"
        )
    )


def describe_disk(
    export: ExportContents, checkpoint_gb: float | None, extra_note: str = "", num_checkpoints: int = 0
) -> str:
    """Return the README's section on the disk space for checkpoints.

    Args:
        checkpoint_gb: The size of one checkpoint in GB, or None if it is unknown.
        extra_note: Text that follows the figures.
        num_checkpoints: The number of checkpoints. 0 stands for ``export.num_checkpoints``.
    """
    num_checkpoints = num_checkpoints or export.num_checkpoints
    size_text = ". Their size is unknown, so check the size of the first one to estimate the total."
    if checkpoint_gb is not None:
        size_text = (
            f" of about {checkpoint_gb:g} GB each, or {math.ceil(num_checkpoints * checkpoint_gb)} GB in total. This is an "
            "estimate, not a measurement."
        )
    lines = (
        f"Each training run saves {pluralize(num_checkpoints, 'checkpoint')}{size_text}",
        extra_note,
        "The base model's weights and any cache need additional space.",
    )
    return "## Disk space\n\n" + "\n".join(filter(None, lines)) + "\n\n"


def introduce_inference(export: ExportContents) -> str:
    """Return the start of the README's section on inference, which explains how to make a control video.

    The last sentence is unfinished, and the caller must complete it.
    """
    return (
        "## Animating\n\n"
        "To animate a portrait, run `faceloom landmarks retarget me.jpg talk.mp4 --like $EXPORT --out control.mp4`.\n"
        "This command also writes `control_portrait.png`, and prints the size and the number of frames to use.\n"
        f"For {export.frames} frames of {format_sizes(export.sizes[:1])}"
    )
