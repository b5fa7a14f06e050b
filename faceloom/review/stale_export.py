"""Write the terminal note that says when an export is behind the reviewers' decisions.

A build keeps its export beside the folder ``dataset``. ``faceloom review --update-export`` applies the decisions to it.
That command also makes a still from each rejected photo that a reviewer has kept.
"""

from contextlib import suppress
from pathlib import Path

from faceloom.builder.outputs import BuildOutputs
from faceloom.errors import UserError
from faceloom.host.messages.commands import format_command
from faceloom.host.messages.plural import pluralize
from faceloom.review.state import ReviewState


def describe_unexported_decisions(state: ReviewState) -> str | None:
    """Return a note that counts the clips and stills on which the export is out of date, with the command that updates
    it.

    Returns None if there are none. Without an export, only rejected photos that a reviewer has kept are counted.
    """
    counts = {"clip": state.count_unexported(), "still": len(state.stills.outdated_ids)}
    if not (counts_text := " and ".join(pluralize(count, noun) for noun, count in counts.items() if count)):
        return None
    command = format_command("review", state.dataset.parent, "--update-export")
    return f"your review decisions about {counts_text} have not been applied to the export yet; run: {command}"


def describe_stale_export(export: Path) -> str | None:
    """Return a note if the folder ``export`` lacks decisions about the dataset beside it.

    Returns None if it is up to date, if it is not that dataset's export, or if reading the dataset raises
    :class:`UserError`.
    """
    dataset = export.parent / "dataset"
    with suppress(UserError):  # An export is valid without its dataset.
        if BuildOutputs.from_dataset(dataset).export == export:
            return describe_unexported_decisions(ReviewState(dataset, export))
    return None
