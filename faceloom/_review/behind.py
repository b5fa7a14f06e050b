"""Tells a user in the terminal that an export lacks decisions."""

from contextlib import suppress
from pathlib import Path

from faceloom._review.state import ReviewState
from faceloom._takedown.beside import BuildOutputs
from faceloom.errors import UserError
from faceloom.host._commands import format_command
from faceloom.host._plural import pluralize


def describe_unexported_decisions(state: ReviewState) -> str | None:
    """None if the export is up to date, or if there is none."""
    counts = {"clip": state.count_unexported(), "still": len(state.stills.behind)}
    if not (behind := " and ".join(pluralize(count, noun) for noun, count in counts.items() if count)):
        return None
    command = format_command("review", state.dataset.parent, "--update-export")
    return f"the export lacks your decisions about {behind}; run: {command}"


def describe_stale_export(export: Path) -> str | None:
    """The same for a folder that may be the export of a build."""
    dataset = export.parent / "dataset"
    with suppress(UserError):  # an export is valid without its dataset
        if BuildOutputs.from_dataset(dataset).export == export:
            return describe_unexported_decisions(ReviewState(dataset, export))
    return None
