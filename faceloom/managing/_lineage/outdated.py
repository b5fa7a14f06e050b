"""Says what has changed in the originals of a repack since it was made."""

from collections.abc import Iterator
from pathlib import Path

import pyarrow.compute as pc

from faceloom.host._plural import pluralize
from faceloom.managing._lineage.originals import ID_DIGITS, UNREADABLE, find_originals, list_original_states
from faceloom.shards._contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord


def describe_outdated(root: Path) -> str | None:
    """A note if ``root`` is a repack that is outdated, or that cannot be compared with its build; else None."""
    try:
        if not (record := DatasetRecord.load(root)).repacked:
            return None
        originals = find_originals(root, record)
        for path, original in reversed(originals.items()):
            if changes := ", ".join(_list_changes(SampleTable(root, record), SampleTable(path, original))):
                return f"note: the repack {root} is outdated: in {path}, {changes}; repack again, and start a new run"
    except UNREADABLE as error:
        return f"note: the repack {root} may be outdated: {error}"
    if all(original.repacked for original in originals.values()):
        return (
            f"note: the build of {root} was not found, so this repack may be outdated, and takedowns may miss this run"
        )
    return None


def _list_changes(repack: SampleTable, original: SampleTable) -> Iterator[str]:
    columns = ["clip_id", "licence"]
    ours = repack.read(columns)
    theirs = original.read(columns, "stored")
    theirs = theirs.take(pc.index_in(ours["clip_id"], theirs["clip_id"]))
    # A worse copy is rightly in a repack that lacks the better one.
    unwanted = original.read_left_out().filter(pc.field("instead").is_null())["clip_id"]
    counts = {
        "taken down or lost": theirs["clip_id"].null_count,
        "dropped, replaced or left out": pc.sum(pc.is_in(ours["clip_id"], unwanted)).as_py(),
        "given another licence": pc.sum(pc.not_equal(ours["licence"], theirs["licence"])).as_py(),
        "added": _count_added(original.record, list_original_states(repack.record.config)),
    }
    for change, count in counts.items():
        if count:
            yield f"{pluralize(count, 'sample was', 'samples were', grouped=True)} {change}"


def _count_added(record: DatasetRecord, bases: list[str]) -> int:
    added = 0
    for before, change in zip(reversed(record.continues), reversed(record.history), strict=False):
        added += max(change.samples, 0)
        if before[:ID_DIGITS] in bases:
            return added
    return 0
