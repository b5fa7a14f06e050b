"""The step of a build that sorts faces into people, and what it says of them."""

import shlex
from dataclasses import dataclass
from pathlib import Path

from faceloom.host._plural import counted
from faceloom.shards._format.replaced import read_replaced


@dataclass(frozen=True)
class People:
    """How many people were found, and how many of them have samples."""

    found: int
    with_samples: int

    def lines(self, dataset: Path) -> list[str]:
        """Tell of the people in ``dataset``, if there are any."""
        if not self.found:
            return []
        found, path = counted(self.found, "person", "people", grouped=True), shlex.quote(str(dataset))
        return [f"found {found}, {self.with_samples:,} with samples; to list them: faceloom people {path}"]


def sort_people(dataset: Path, reused: Path | None) -> People:
    """Find the people in ``dataset``, if its settings ask for that."""
    from faceloom.shards._people.run import find_people  # imports SciPy

    people = read_replaced(dataset).without(
        find_people(dataset, "build", reused).select(["clip_id", "person", "track"])
    )
    return People(len(people["person"].unique()), len(people.drop_null()["person"].unique()))
