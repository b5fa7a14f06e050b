"""The samples that a dataset has, but that exports and training leave out, each with its reason.

Nothing is stored for this. Readers get it from the table of samples.
"""

from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards._format.people import has_choice, read_people
from faceloom.shards._format.places import fragments
from faceloom.shards._format.tracks import track_of
from faceloom.shards._format.verdicts import Verdicts, read_verdicts
from faceloom.shards._format.worse_copies import left_out, read_copies

OTHER_PERSON, IS_COPY = "shows somebody whom --person did not choose", "is a copy of "
DROPPED = "was dropped in review"
REASONS = (DROPPED, OTHER_PERSON, IS_COPY)
"""How the reasons begin. That of a copy goes on with the source of the better one."""
_DROPPED_TOO = f", which {DROPPED}"
SCHEMA = pa.schema(
    [("clip_id", pa.string()), ("part", pa.int32()), ("reason", pa.string()), ("instead", pa.list_(pa.string()))]
)
"""``instead`` has the samples that take this one's place. It is null for a sample that is not wanted in any case."""


def read_left_out(root: Path, parts: Sequence[int] | None = None, dropped: pa.Table | None = None) -> pa.Table:
    """A row for each such sample of the dataset ``root``. ``dropped`` is :func:`read_dropped`, if that is known.

    A caller that knows all ``parts`` of the dataset spares a listing, which some storages refuse. Raises :class:`UserError`
    if a file is lost or damaged.
    """
    dropped = read_dropped(root, parts) if dropped is None else dropped
    others = pa.concat_tables([dropped, _without(_not_chosen(root, parts), dropped)])
    copies = despite(_without(_worse_copies(root), others), others["clip_id"].combine_chunks())
    return pa.concat_tables([others, copies])


def read_dropped(root: Path, parts: Sequence[int] | None = None) -> pa.Table:
    """Those rows of :func:`read_left_out` that a review has caused: the dropped samples, and their worse copies.

    A fault in the picture is in the copies, too. So a copy takes the place of a dropped sample only if a reviewer keeps it.
    """
    if not (verdicts := read_verdicts(root, parts)).drops:
        return SCHEMA.empty_table()
    dropped = _unwanted(_take(verdicts, verdicts.drops), DROPPED)
    copies = _without(_without(_worse_copies(root), dropped), _take(verdicts, verdicts.kept))
    copies = _without(copies, despite(copies, dropped["clip_id"].combine_chunks()))
    return pa.concat_tables(
        [dropped, _unwanted(copies, pc.binary_join_element_wise(copies["reason"], _DROPPED_TOO, ""))]
    )


def despite(rows: pa.Table, missing: pa.Array) -> pa.Table:
    """Those ``rows`` that are still left out if the samples ``missing`` cannot take their place."""
    instead = rows["instead"].combine_chunks()
    needed = pc.list_parent_indices(instead).filter(pc.is_in(pc.list_flatten(instead), missing))
    return rows.filter(pc.invert(pc.is_in(pa.array(range(len(rows)), pa.int64()), needed)))


def unwanted(rows: pa.Table) -> pa.Array:
    """The ids of those ``rows`` that are left out in any case."""
    return rows["clip_id"].filter(pc.is_null(rows["instead"])).combine_chunks()


def reasons_of(rows: pa.Table) -> dict[str, str]:
    """The reasons by clip id."""
    ids, reasons = rows["clip_id"].to_pylist(), pc.dictionary_encode(rows["reason"].combine_chunks())
    words = reasons.dictionary.to_pylist()  # one string for millions of samples
    return {clip: words[at] for clip, at in zip(ids, reasons.indices.to_pylist(), strict=True)}


def dropped_ids(rows: pa.Table) -> set[str]:
    """The samples among ``rows`` that a reviewer has dropped, without their copies."""
    return set(rows["clip_id"].filter(pc.equal(rows["reason"], DROPPED)).to_pylist())


def group_by_part(rows: pa.Table) -> dict[int, frozenset[str]]:
    """The clip ids of ``rows``, by part."""
    parts = rows.group_by("part").aggregate([("clip_id", "list")])
    return dict(zip(parts["part"].to_pylist(), map(frozenset, parts["clip_id_list"].to_pylist()), strict=True))


def count_reasons(rows: pa.Table) -> str:
    """Such as "2 dropped in review, 1 with a better copy". It names no source and no person."""
    dropped, others = (
        pc.sum(pc.ends_with(rows["reason"], each), min_count=0).as_py() for each in (DROPPED, OTHER_PERSON)
    )
    counts = {"dropped in review": dropped, "of people who were not chosen": others}
    counts["with a better copy"] = len(rows) - dropped - others
    return ", ".join(f"{count:,} {words}" for words, count in counts.items() if count)


def _not_chosen(root: Path, parts: Sequence[int] | None) -> pa.Table:
    """After a choice, a sample must be known to show a chosen person. One that was added since then is not."""
    people = read_people(root, ["track", "chosen"])
    if not has_choice(people) or not (found := list(_samples(root, parts))):
        return SCHEMA.empty_table()
    samples = pa.concat_tables(found)
    chosen = people["track"].filter(people["chosen"]).drop_null().combine_chunks()
    return _unwanted(samples.filter(pc.invert(pc.is_in(samples["track"], chosen))), OTHER_PERSON)


def _worse_copies(root: Path) -> pa.Table:
    worse = left_out(read_copies(root))
    reasons = pc.binary_join_element_wise(IS_COPY, worse["better_source"], "")
    return pa.table([worse["clip_id"], worse["part"], reasons, worse["better_samples"]], schema=SCHEMA)


def _take(verdicts: Verdicts, rows: Collection[int]) -> pa.Table:
    return verdicts.samples.take(pa.array(sorted(rows), pa.int64()))


def _without(rows: pa.Table, others: pa.Table) -> pa.Table:
    return rows.filter(pc.invert(pc.is_in(rows["clip_id"], others["clip_id"].combine_chunks())))


def _unwanted(samples: pa.Table, reason: str | pa.ChunkedArray) -> pa.Table:
    reasons = pa.repeat(reason, len(samples)) if isinstance(reason, str) else reason
    nobody = pa.nulls(len(samples), SCHEMA.field("instead").type)
    return pa.table([samples["clip_id"], samples["part"], reasons, nobody], schema=SCHEMA)


def _samples(root: Path, parts: Sequence[int] | None) -> Iterator[pa.Table]:
    """``clip_id``, ``part`` and ``track`` of the samples in each fragment of the ledger."""
    for number, fragment in fragments(root, ["clip_id", "of_clip", "track", "outcome"], parts):
        rows = fragment.filter(pc.equal(fragment["outcome"], "kept"))
        part = pa.repeat(pa.scalar(number, pa.int32()), len(rows))
        yield pa.table({"clip_id": rows["clip_id"].cast(pa.string()), "part": part, "track": track_of(rows)})
