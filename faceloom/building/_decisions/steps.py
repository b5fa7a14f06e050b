"""The steps of a build that concern decisions, and what it says of them."""

import shlex
from pathlib import Path

from faceloom.building._decisions.inheriting import merged, to_inherit
from faceloom.building._decisions.sources import Renaming
from faceloom.errors import UserError
from faceloom.host._plural import counted
from faceloom.runtime._tasks import map_tasks
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._format.catalogue import Catalogue
from faceloom.shards._format.decisions import (
    Decision,
    deciding,
    in_force,
    read_decisions,
    write_decisions,
)
from faceloom.shards._format.leases import writing
from faceloom.shards._format.people_of_samples import has_people
from faceloom.shards._format.stored_checksums import FILES_EXTRACT


def bring_decisions(dataset: Path, earlier: Path | None) -> list[str]:
    """Give the curated ``dataset`` the decisions of the ``earlier`` one, and let its own follow renamed videos.

    Returns lines that tell of it. Raises :class:`UserError` if there is something to inherit while a review is open.
    """
    lines = _follow_renamed(dataset)
    if earlier is None:
        return lines
    theirs = read_decisions(earlier)
    if not to_inherit(earlier, theirs, dataset, read_decisions(dataset)):
        return lines
    try:
        with deciding(dataset, "build"):
            own = read_decisions(dataset)
            new = to_inherit(earlier, theirs, dataset, own)
            write_decisions(dataset, merged(own, theirs, new))
    except UserError as error:
        raise UserError(f"the new decisions of {earlier} cannot be taken over: {error}") from None
    return [*lines, f"took over {counted(len(new), 'decision', grouped=True)} from {earlier}"]


def _follow_renamed(dataset: Path) -> list[str]:
    """A video that was renamed within the footage is in the dataset under both names."""
    if not (own := read_decisions(dataset)):
        return []
    with writing(dataset, "build", "build"):
        catalogue = Catalogue(dataset)
        catalogue.update([FILES_EXTRACT], map_tasks)
        renaming = Renaming(dataset, dataset, own, catalogue)
    if not (moved := sum(renaming(each) != each for each in own)):
        return []
    decisions = counted(moved, "decision", grouped=True)
    try:
        with deciding(dataset, "build"):
            write_decisions(dataset, map(renaming, read_decisions(dataset)))
    except UserError:
        return [f"note: renamed videos lack {decisions} of their other names; end the review, and run this again"]
    return [f"renamed videos got {decisions} of their other names"]


def count_drops(table: SampleTable) -> list[str]:
    """Lines that tell of the drops in ``table``."""
    dataset, lines = table.root, []
    if dropped := len(table.sources.dropped):
        lines.append(
            f"note: exports and training leave out {counted(dropped, 'sample', grouped=True)} dropped in review; "
            f"to see them: faceloom review {shlex.quote(str(dataset))}"
        )
    if not has_people(dataset) and any(map(_drops_person, in_force(read_decisions(dataset)))):
        lines.append(
            "note: a person was dropped in review, but this build does not tell people apart, so most of their clips stay; "
            "build into a new folder with --reuse and --set people.find=true"
        )
    return lines


def _drops_person(decision: Decision) -> bool:
    return (decision.action, decision.of) == ("drop", "person")
