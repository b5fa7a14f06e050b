"""The step of a build that sorts faces into people, and what it says of them."""

import shlex
from pathlib import Path

from rich.console import Console

from faceloom.host._plural import counted


def sort_people(dataset: Path, reused: Path | None, console: Console) -> list[str]:
    """Find the people in ``dataset``, if its settings ask for that. Returns lines that tell of them."""
    from faceloom.shards._people.run import find_people  # imports SciPy

    with console.status("sorting faces into people"):
        people = find_people(dataset, "build", reused)
    if not len(people):
        return []
    found = counted(len(people["person"].unique()), "person", "people", grouped=True)
    kept = len(people.select(["person", "track"]).drop_null()["person"].unique())
    return [f"found {found}, {kept:,} with samples; to list them: faceloom people {shlex.quote(str(dataset))}"]
