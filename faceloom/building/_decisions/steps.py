"""The steps of a build that concern decisions, and what it says of them."""

from pathlib import Path

import pyarrow as pa

from faceloom.building._decisions.inheriting import find_decisions_to_inherit, merge_decisions
from faceloom.building._sources.run import format_source_note
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.host._plural import pluralize
from faceloom.managing._copies.renaming import SourceRenaming
from faceloom.runtime._tasks import map_tasks
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.decisions import (
    ReviewDecision,
    lease_for_decisions,
    list_active_decisions,
    read_decisions,
    write_decisions,
)
from faceloom.shards._format.catalogue import Catalogue
from faceloom.shards._format.inventory import read_inventory, set_first_untraced_block
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._side_tables.people_of_samples import has_people
from faceloom.shards._side_tables.stored_checksums import FILES_CATALOGUE_TABLE
from faceloom.shards.dataset import DatasetRecord


def sync_decisions(dataset: Path, earlier: Path | None) -> list[str]:
    """Give the curated ``dataset`` the decisions of the ``earlier`` one, and let its own follow their footage.

    Returns lines that tell of it. Raises :class:`UserError` if the decisions must change while a review is open.
    """
    lines = _follow_footage(dataset)
    if earlier is None:
        return lines
    theirs = read_decisions(earlier)
    if not find_decisions_to_inherit(earlier, theirs, dataset, read_decisions(dataset)):
        return lines
    try:
        with lease_for_decisions(dataset, "build"):
            own = read_decisions(dataset)
            new = find_decisions_to_inherit(earlier, theirs, dataset, own)
            write_decisions(dataset, merge_decisions(own, theirs, new))
    except UserError as error:
        raise UserError(f"the new decisions of {earlier} cannot be taken over: {error}") from None
    count = sum(each.action != "check" for each in new)
    return [*lines, f"took over {pluralize(count, 'decision', grouped=True)} from {earlier}"] if count else lines


def mark_dataset_growing(dataset: Path) -> None:
    """Note that the complete ``dataset`` is about to grow, so that its decisions follow even after a kill."""
    with lease_for_writing(dataset, "build", "build"):
        if read_inventory(dataset).untraced is None:
            set_first_untraced_block(dataset, DatasetRecord.load(dataset).manifest.blocks)


def _follow_footage(dataset: Path) -> list[str]:
    if (since := read_inventory(dataset).untraced) is None or not DatasetRecord.load(dataset).in_work(dataset).complete:
        return []
    with lease_for_writing(dataset, "build", "build"):
        lines = _trace(dataset, since, own) if (own := read_decisions(dataset)) else []
        set_first_untraced_block(dataset, None)
    return lines


def _trace(dataset: Path, since: int, own: list[ReviewDecision]) -> list[str]:
    from faceloom.managing._copies.tracing import DecisionTracer  # imports SciPy

    Catalogue(dataset).update([FILES_CATALOGUE_TABLE], map_tasks)
    follow = DecisionTracer(SourceRenaming(dataset, dataset, since), own).trace_decision
    if all(follow(each) == each for each in own):
        return []
    try:
        with lease_for_decisions(dataset, "build"):
            write_decisions(dataset, map(follow, read_decisions(dataset)))
    except UserError as error:
        raise UserError(f"decisions must follow the new footage; end the review, and run this again: {error}") from None
    pairs = [
        [set(at.without_overwritten().places) for at in (each, follow(each))] for each in list_active_decisions(own)
    ]
    lines = []
    if carried := sum(bool(now - was) for was, now in pairs):
        lines.append(f"found the footage of {pluralize(carried, 'decision', grouped=True)} in new files")
    lost = pa.array(sorted({place.source for was, now in pairs if not now for place in was}), pa.string())
    return [
        *lines,
        *format_source_note(
            pa.table({"source_key": lost}), "footage that you reviewed was not found in the new file; review it again"
        ),
    ]


def describe_drops(table: SampleTable) -> list[str]:
    """Lines that tell of the drops in ``table``."""
    dataset = table.root
    lines = []
    if dropped := len(table.sources.dropped):
        lines.append(
            f"note: exports and training leave out {pluralize(dropped, 'sample', grouped=True)} dropped in review; "
            f"to see them: faceloom review {quote_path(dataset)}"
        )
    if not has_people(dataset) and any(map(_drops_person, list_active_decisions(read_decisions(dataset)))):
        lines.append(
            "note: a person was dropped in review, but this build does not tell people apart, so most of their clips stay; "
            "build into a new folder with --reuse and --set people.find=true"
        )
    return lines


def _drops_person(decision: ReviewDecision) -> bool:
    return (decision.action, decision.of) == ("drop", "person")
