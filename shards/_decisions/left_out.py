"""The samples that a dataset has, but that exports and training leave out, each with its reason.

It is computed from the decisions and a few narrow tables, so it is never outdated. Readers get it from the table of samples.
"""

from collections.abc import Collection, Sequence
from functools import reduce
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom._arrow.id_index import is_among
from faceloom.host._plural import pluralize
from faceloom.shards._decisions.cuts import read_cut_samples
from faceloom.shards._decisions.replaced import ReplacedRows, read_replaced
from faceloom.shards._decisions.sample_places import SAMPLE_ID_COLUMNS, iter_sample_spans
from faceloom.shards._decisions.verdicts import find_dropped_and_kept
from faceloom.shards._side_tables.people import has_person_choice, read_people
from faceloom.shards._side_tables.worse_copies import read_copies, select_worse_copies

OTHER_PERSON_REASON = "shows somebody whom --person did not choose"
COPY_REASON_PREFIX = "is a copy of "
DROPPED_REASON = "was dropped in review"
REPLACED_REASON = "was replaced when its source was decided again"
UNLISTED = "is no longer in its list of clips"
LEFT_OUT_REASONS = (DROPPED_REASON, REPLACED_REASON, OTHER_PERSON_REASON, COPY_REASON_PREFIX)
"""How the reasons begin. That of a copy goes on with the source of the better one."""
_DROPPED_TOO = f", which {DROPPED_REASON}"
SCHEMA = pa.schema(
    [("clip_id", pa.string()), ("part", pa.int32()), ("reason", pa.string()), ("instead", pa.list_(pa.string()))]
)
"""``instead`` has the samples that take this one's place. It is null for a sample that is not wanted in any case."""


def read_left_out(
    root: Path,
    parts: Sequence[int] | None = None,
    barred: pa.Table | None = None,
    replaced: ReplacedRows | None = None,
    copies: pa.Table | None = None,
) -> pa.Table:
    """A row for each such sample of the dataset ``root``. ``barred`` is :func:`read_barred`, if that is known.

    A caller that knows all ``parts`` of the dataset spares a listing, which some storages refuse. Raises :class:`UserError`
    if a file is lost or damaged. One that asks about few samples gives the rows of the ``copies`` that concern them.
    """
    replaced = read_replaced(root) if replaced is None else replaced
    barred = read_barred(root, parts, replaced) if barred is None else barred
    not_chosen, worse = (
        _without_cuts(root, each, replaced) for each in (_not_chosen(root, parts), _worse_copies(root, copies))
    )
    others = pa.concat_tables([barred, _without(not_chosen, barred)])
    worse = filter_still_left_out(_without(worse, others), others["clip_id"].combine_chunks())
    return pa.concat_tables([others, worse])


def read_barred(
    root: Path,
    parts: Sequence[int] | None,
    replaced: ReplacedRows,
    *,
    reviewed: bool = True,
    copies: pa.Table | None = None,
) -> pa.Table:
    """The rows of :func:`read_left_out` for the ``replaced`` samples and, if ``reviewed``, :func:`read_dropped`."""
    old = replaced.read_samples(parts)
    dropped = read_dropped(root, parts, old, replaced.restored, copies) if reviewed else SCHEMA.empty_table()
    return pa.concat_tables([_make_left_out_rows(old, explain_replaced(old, replaced)), dropped])


def explain_replaced(rows: pa.Table, replaced: ReplacedRows) -> pa.ChunkedArray:
    """The reason for each of ``rows``, if it is ``replaced``."""
    return pc.if_else(pc.is_in(rows["clip_id"], replaced.unlisted_ids), UNLISTED, REPLACED_REASON)


def read_dropped(
    root: Path,
    parts: Sequence[int] | None = None,
    replaced: pa.Table | None = None,
    restored: Collection[str] = (),
    copies: pa.Table | None = None,
) -> pa.Table:
    """Those rows of :func:`read_left_out` that a review has caused: the dropped samples, and their worse copies.

    A fault in the picture is in the copies, too. So a copy takes the place of a dropped sample only if a reviewer keeps it.
    ``replaced`` has the replaced samples, if they are known. None of them counts as dropped.
    """
    if replaced is None:
        known = read_replaced(root)
        replaced = known.read_samples(parts)
        restored = known.restored
    drops, kept = find_dropped_and_kept(root, parts, replaced, restored)
    if not len(drops):
        return SCHEMA.empty_table()
    dropped = _make_left_out_rows(_without(drops, replaced), DROPPED_REASON)
    copies = reduce(_without, (dropped, kept, replaced), _worse_copies(root, copies))
    copies = _without_cuts(root, copies.filter(_is_replaced_by(copies, dropped["clip_id"])))
    return pa.concat_tables(
        [dropped, _make_left_out_rows(copies, pc.binary_join_element_wise(copies["reason"], _DROPPED_TOO, ""))]
    )


def filter_still_left_out(rows: pa.Table, missing: pa.Array) -> pa.Table:
    """Those ``rows`` that are still left out if the samples ``missing`` cannot take their place."""
    return rows.filter(~_is_replaced_by(rows, missing))


def _is_replaced_by(rows: pa.Table, samples: pa.Array | pa.ChunkedArray) -> NDArray[np.bool_]:
    instead = rows["instead"].combine_chunks()
    found = np.zeros(len(rows), bool)
    found[np.asarray(pc.list_parent_indices(instead).filter(is_among(pc.list_flatten(instead), samples)))] = True
    return found


def get_always_left_out_ids(rows: pa.Table) -> pa.Array:
    """The ids of those ``rows`` that are left out in any case."""
    return rows["clip_id"].filter(pc.is_null(rows["instead"])).combine_chunks()


def get_reasons_by_clip(rows: pa.Table) -> dict[str, str]:
    """The reasons by clip id."""
    ids = rows["clip_id"].to_pylist()
    reasons = pc.dictionary_encode(rows["reason"].combine_chunks())
    words = reasons.dictionary.to_pylist()  # one string for millions of samples
    return {clip: words[at] for clip, at in zip(ids, reasons.indices.to_pylist(), strict=True)}


def get_dropped_ids(rows: pa.Table) -> set[str]:
    """The samples among ``rows`` that a reviewer has dropped, without their copies."""
    return set(rows["clip_id"].filter(pc.equal(rows["reason"], DROPPED_REASON)).to_pylist())


def group_ids_by_part(rows: pa.Table) -> dict[int, str]:
    """The clip ids of ``rows`` by part, sorted and with spaces between them."""
    ordered = (
        rows.select(["part", "clip_id"]).combine_chunks().sort_by([("part", "ascending"), ("clip_id", "ascending")])
    )
    parts, starts = np.unique(np.asarray(ordered["part"]), return_index=True)
    ids = pa.ListArray.from_arrays(np.append(starts, [len(rows)]), ordered["clip_id"].combine_chunks())
    return dict(zip(parts.tolist(), pc.binary_join(ids, " ").to_pylist(), strict=True))


def describe_barred(rows: pa.Table) -> str:
    """Such as "2 samples dropped in review", for some ``rows`` of :func:`read_barred`."""
    replaced, unlisted = (
        pc.sum(pc.equal(rows["reason"], each), min_count=0).as_py() for each in (REPLACED_REASON, UNLISTED)
    )
    counts = {"dropped in review": len(rows) - replaced - unlisted, "from before a source was decided again": replaced}
    counts["no longer listed"] = unlisted
    return ", ".join(f"{pluralize(count, 'sample', grouped=True)} {words}" for words, count in counts.items() if count)


def summarise_reasons(rows: pa.Table) -> str:
    """Such as "2 dropped in review, 1 with a better copy". It names no source and no person."""
    ends = {
        "dropped in review": DROPPED_REASON,
        "replaced": REPLACED_REASON,
        "no longer listed": UNLISTED,
        "of people who were not chosen": OTHER_PERSON_REASON,
    }
    counts = {words: pc.sum(pc.ends_with(rows["reason"], end), min_count=0).as_py() for words, end in ends.items()}
    counts["with a better copy"] = len(rows) - sum(counts.values())
    return ", ".join(f"{count:,} {words}" for words, count in counts.items() if count)


def _not_chosen(root: Path, parts: Sequence[int] | None) -> pa.Table:
    """After a choice, a sample must be known to show a chosen person. One that was added since then is not."""
    people = read_people(root, ["track", "chosen"])
    if not has_person_choice(people):
        return SCHEMA.empty_table()
    samples = pa.concat_tables(iter_sample_spans(root, parts, SAMPLE_ID_COLUMNS))
    chosen = people["track"].filter(people["chosen"]).drop_null().combine_chunks()
    return _make_left_out_rows(samples.filter(pc.invert(pc.is_in(samples["track"], chosen))), OTHER_PERSON_REASON)


def _worse_copies(root: Path, copies: pa.Table | None) -> pa.Table:
    worse = select_worse_copies(read_copies(root) if copies is None else copies)
    reasons = pc.binary_join_element_wise(COPY_REASON_PREFIX, worse["better_source"], "")
    return pa.table([worse["clip_id"], worse["part"], reasons, worse["better_samples"]], schema=SCHEMA)


def _without_cuts(root: Path, rows: pa.Table, replaced: ReplacedRows | None = None) -> pa.Table:
    """What a reviewer has cut is wanted."""
    if not len(rows):
        return rows
    replaced = read_replaced(root) if replaced is None else replaced
    return _without(rows, read_cut_samples(root, replaced, sorted(rows["part"].unique().to_pylist())))


def _without(rows: pa.Table, others: pa.Table) -> pa.Table:
    return rows.filter(pc.invert(is_among(rows["clip_id"], others["clip_id"])))


def _make_left_out_rows(samples: pa.Table, reason: str | pa.ChunkedArray) -> pa.Table:
    reasons = pa.repeat(reason, len(samples)) if isinstance(reason, str) else reason
    nobody = pa.nulls(len(samples), SCHEMA.field("instead").type)
    return pa.table([samples["clip_id"], samples["part"], reasons, nobody], schema=SCHEMA)
