"""Find the samples that a dataset stores but that exports and training *leave out*, each with its reason.

A sample is left out if:

- a reviewer has dropped it;
- it is replaced, because its source was processed again or its entry was removed from the manifest;
- it shows somebody whom ``--person`` did not choose;
- it is a worse copy.

The last two reasons do not apply to a sample that a reviewer has trimmed by hand. A worse copy is also used after all if one
of its better samples is replaced or not chosen, or if one is dropped and a reviewer has approved the copy.

Dropped and replaced samples are called *barred*, together with the worse copies of dropped samples.

The result is computed from the reviewers' decisions and a few narrow tables, so it is never outdated. ``SampleTable``
adds the receipts of takedowns, and :mod:`faceloom.usable.samples` what other datasets exclude.
"""

from collections.abc import Collection, Sequence
from functools import reduce
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.arrow.id_index import is_among
from faceloom.host.messages.plural import pluralize
from faceloom.shards.decisions.replaced import ReplacedRows, read_replaced
from faceloom.shards.decisions.sample_places import SAMPLE_ID_COLUMNS, iter_sample_spans
from faceloom.shards.decisions.trims import read_trimmed_samples
from faceloom.shards.decisions.verdicts import find_dropped_and_kept
from faceloom.shards.side_tables.people import has_person_choice, read_people
from faceloom.shards.side_tables.worse_copies import read_copies, select_worse_copies
from faceloom.storage.urls import is_remote

OTHER_PERSON_REASON = "shows somebody whom --person did not choose"
COPY_REASON_PREFIX = "is a copy of "
DROPPED_REASON = "was dropped in review"
REPLACED_REASON = "was replaced when its source was decided again"
TAKEN_DOWN_REASON = "was taken down"
HELD_OUT_REASON = "may be in the held-out set"
UNLISTED = "is no longer in its list of clips"
"""The reason for a sample whose entry was removed from the manifest."""
LEFT_OUT_REASONS = (DROPPED_REASON, REPLACED_REASON, OTHER_PERSON_REASON, COPY_REASON_PREFIX)
"""The beginnings of the reasons, apart from :data:`UNLISTED`. The reason for a copy continues with the source of the
better one.
"""
_DROPPED_SUFFIX = f", which {DROPPED_REASON}"
"""The end of the reason for a worse copy whose better sample was dropped."""
SCHEMA = pa.schema(
    [("clip_id", pa.string()), ("part", pa.int32()), ("reason", pa.string()), ("instead", pa.list_(pa.string()))]
)
"""The columns of a table of left-out samples. ``instead`` lists the samples that take this one's place. It is null for
a sample that is unwanted in any case.
"""


def read_left_out(
    root: Path,
    blocks: Sequence[int] | None = None,
    barred: pa.Table | None = None,
    replaced: ReplacedRows | None = None,
    copies: pa.Table | None = None,
) -> pa.Table:
    """Return a row of :data:`SCHEMA` for each sample that exports and training leave out.

    Args:
        blocks: The blocks to consider, or None for all. Passing all blocks saves a listing, which some storages refuse.
            Worse copies are returned whichever block they are in.
        barred: The result of :func:`read_barred`, if it is already known.
        replaced: The dataset's replaced rows, if they are already known.
        copies: The rows of ``copies.parquet`` to use, for a caller that asks about few samples. By default all are read.

    Raises:
        UserError: If a file is lost or damaged.
    """
    replaced = read_replaced(root) if replaced is None else replaced
    barred = read_barred(root, blocks, replaced) if barred is None else barred
    not_chosen, worse_copies = (
        _exclude_trimmed_samples(root, rows, replaced)
        for rows in (_read_not_chosen(root, blocks), _read_worse_copies(root, copies))
    )

    # Each sample gets one reason: barred comes before not chosen, and that before being a copy.
    unwanted = pa.concat_tables([barred, _exclude_rows(not_chosen, barred)])

    # A worse copy is needed after all if one of its better samples is left out.
    worse_copies = filter_still_left_out(_exclude_rows(worse_copies, unwanted), unwanted["clip_id"].combine_chunks())
    return pa.concat_tables([unwanted, worse_copies])


def read_barred(
    root: Path,
    blocks: Sequence[int] | None,
    replaced: ReplacedRows,
    *,
    reviewed: bool = True,
    copies: pa.Table | None = None,
) -> pa.Table:
    """Return a row of :data:`SCHEMA` for each replaced sample, followed by the rows of :func:`read_dropped`.

    Args:
        blocks: The blocks to consider, or None for all.
        reviewed: Whether the reviewers' drops count. If False, only the replaced samples are returned.
        copies: The rows of ``copies.parquet`` to use. By default all are read.
    """
    replaced_samples = replaced.read_samples(blocks)
    dropped = (
        read_dropped(root, blocks, replaced_samples, replaced.restored, copies) if reviewed else SCHEMA.empty_table()
    )
    return pa.concat_tables(
        [make_left_out_rows(replaced_samples, explain_replaced(replaced_samples, replaced)), dropped]
    )


def explain_replaced(rows: pa.Table, replaced: ReplacedRows) -> pa.ChunkedArray:
    """Return the reason to report for each of ``rows`` if it is replaced: :data:`UNLISTED` or :data:`REPLACED_REASON`."""
    return pc.if_else(pc.is_in(rows["clip_id"], replaced.unlisted_ids), UNLISTED, REPLACED_REASON)


def read_dropped(
    root: Path,
    blocks: Sequence[int] | None = None,
    replaced: pa.Table | None = None,
    restored: Collection[str] = (),
    copies: pa.Table | None = None,
) -> pa.Table:
    """Return a row of :data:`SCHEMA` for each sample that a reviewer has dropped, and for its worse copies.

    A fault in the image is also in the copies. So a copy takes the place of a dropped sample only if a reviewer has
    kept or trimmed it. Replaced samples never count as dropped.

    Args:
        blocks: The blocks in which to look for dropped samples, or None for all. Their worse copies may be in any
            block.
        replaced: The result of :meth:`ReplacedRows.read_samples`. If None, both it and ``restored`` are read.
        restored: The ids of replaced rows that count again, because the user wants the samples of an overwritten video.
        copies: The rows of ``copies.parquet`` to use. By default all are read.
    """
    if replaced is None:
        replaced_rows = read_replaced(root)
        replaced = replaced_rows.read_samples(blocks)
        restored = replaced_rows.restored
    dropped_samples, approved_samples = find_dropped_and_kept(root, blocks, replaced, restored)
    if not len(dropped_samples):
        return SCHEMA.empty_table()
    dropped_rows = make_left_out_rows(_exclude_rows(dropped_samples, replaced), DROPPED_REASON)

    # Take the worse copies that are not themselves dropped, approved or replaced, and of these the ones with a dropped
    # better sample. They get no substitute, so they stay out in any case.
    copies = reduce(_exclude_rows, (dropped_rows, approved_samples, replaced), _read_worse_copies(root, copies))
    copies = _exclude_trimmed_samples(root, copies.filter(_has_substitute_among(copies, dropped_rows["clip_id"])))
    return pa.concat_tables(
        [dropped_rows, make_left_out_rows(copies, pc.binary_join_element_wise(copies["reason"], _DROPPED_SUFFIX, ""))]
    )


def filter_still_left_out(rows: pa.Table, missing: pa.Array) -> pa.Table:
    """Return the left-out ``rows`` without those that rely on one of the sample ids in ``missing`` to take their place."""
    return rows.filter(~_has_substitute_among(rows, missing))


def merge_left_out(rows: pa.Table, more_rows: pa.Table) -> pa.Table:
    """Return the left-out rows of both tables. A sample keeps its first reason, unless that was only a better copy."""
    if not len(more_rows):
        return rows
    rows = rows.filter(pc.or_(pc.is_null(rows["instead"]), pc.invert(is_among(rows["clip_id"], more_rows["clip_id"]))))
    return pa.concat_tables([rows, _exclude_rows(more_rows, rows)])


def _has_substitute_among(rows: pa.Table, sample_ids: pa.Array | pa.ChunkedArray) -> NDArray[np.bool_]:
    """Return a mask of the left-out ``rows`` that list one of ``sample_ids`` in their column ``instead``."""
    substitutes = rows["instead"].combine_chunks()

    # Test the elements of all lists at once. `list_parent_indices` gives the row that each element came from.
    has_match = np.zeros(len(rows), bool)
    has_match[
        np.asarray(pc.list_parent_indices(substitutes).filter(is_among(pc.list_flatten(substitutes), sample_ids)))
    ] = True
    return has_match


def get_always_left_out_ids(rows: pa.Table) -> pa.Array:
    """Return the ids of the left-out ``rows`` that are unwanted in any case, and not merely because a better copy exists."""
    return rows["clip_id"].filter(pc.is_null(rows["instead"])).combine_chunks()


def get_reasons_by_clip(rows: pa.Table) -> dict[str, str]:
    """Return a mapping from the id of each left-out row to its reason."""
    ids = rows["clip_id"].to_pylist()
    reasons = pc.dictionary_encode(rows["reason"].combine_chunks())
    unique_reasons = reasons.dictionary.to_pylist()  # Millions of samples may then share one string.
    return {
        clip_id: unique_reasons[reason_index]
        for clip_id, reason_index in zip(ids, reasons.indices.to_pylist(), strict=True)
    }


def get_dropped_ids(rows: pa.Table) -> set[str]:
    """Return the ids of the left-out ``rows`` that a reviewer has dropped. Their worse copies are not included."""
    return set(rows["clip_id"].filter(pc.equal(rows["reason"], DROPPED_REASON)).to_pylist())


def group_ids_by_block(rows: pa.Table) -> dict[int, str]:
    """Return a mapping from each block to the sorted ids of its ``rows``, joined by spaces."""
    sorted_rows = (
        rows.select(["part", "clip_id"]).combine_chunks().sort_by([("part", "ascending"), ("clip_id", "ascending")])
    )

    # Split the sorted ids into one list per block, at the first row of each block.
    blocks, starts = np.unique(np.asarray(sorted_rows["part"]), return_index=True)
    ids = pa.ListArray.from_arrays(np.append(starts, [len(rows)]), sorted_rows["clip_id"].combine_chunks())
    return dict(zip(blocks.tolist(), pc.binary_join(ids, " ").to_pylist(), strict=True))


def describe_barred(rows: pa.Table) -> str:
    """Return a phrase such as "2 samples dropped in review" that counts rows of :func:`read_barred` by their reason."""
    num_replaced, num_unlisted = (
        pc.sum(pc.equal(rows["reason"], reason), min_count=0).as_py() for reason in (REPLACED_REASON, UNLISTED)
    )
    num_taken_down = pc.sum(pc.ends_with(rows["reason"], TAKEN_DOWN_REASON), min_count=0).as_py()
    counts = {
        "dropped in review": len(rows) - num_replaced - num_unlisted - num_taken_down,
        "taken down": num_taken_down,
        "replaced when a video was processed again": num_replaced,
    }
    counts["no longer in the input list"] = num_unlisted
    return ", ".join(f"{pluralize(count, 'sample', grouped=True)} {label}" for label, count in counts.items() if count)


def summarise_reasons(rows: pa.Table) -> str:
    """Return a phrase such as "2 dropped in review, 1 with a better duplicate" for excluded rows. It names no source or
    person.
    """
    suffix_by_label = {
        "dropped in review": DROPPED_REASON,
        "taken down": TAKEN_DOWN_REASON,
        "held out": HELD_OUT_REASON,
        "replaced": REPLACED_REASON,
        "no longer in the input list": UNLISTED,
        "of people who were not selected": OTHER_PERSON_REASON,
    }

    # Match the end of the reason, so that the worse copies of dropped samples count as dropped too.
    counts = {
        label: pc.sum(pc.ends_with(rows["reason"], suffix), min_count=0).as_py()
        for label, suffix in suffix_by_label.items()
    }
    counts["with a better duplicate"] = len(rows) - sum(counts.values())
    return ", ".join(f"{count:,} {label}" for label, count in counts.items() if count)


def _read_not_chosen(root: Path, blocks: Sequence[int] | None) -> pa.Table:
    """Return the left-out rows of the samples that are not known to show a chosen person, or none if nobody was chosen.

    This includes samples that were added since the people were last identified.
    """
    # The table has a row for each face track. Its `track` is the id that the samples of that face share, or null if it
    # has none. Decoding those ids is slow and rarely needed, but a second request to a remote storage is slower.
    people = read_people(root, ["track", "chosen"] if is_remote(root) else ["chosen"])
    if not has_person_choice(people):
        return SCHEMA.empty_table()
    if "track" not in people.column_names:
        people = read_people(root, ["track", "chosen"])
    samples = pa.concat_tables(iter_sample_spans(root, blocks, SAMPLE_ID_COLUMNS))
    chosen_tracks = people["track"].filter(people["chosen"]).drop_null().combine_chunks()
    return make_left_out_rows(samples.filter(pc.invert(pc.is_in(samples["track"], chosen_tracks))), OTHER_PERSON_REASON)


def _read_worse_copies(root: Path, copies: pa.Table | None) -> pa.Table:
    """Return a left-out row for each worse copy in ``copies``, or in the dataset's ``copies.parquet`` if that is None."""
    worse_copies = select_worse_copies(read_copies(root) if copies is None else copies)
    reasons = pc.binary_join_element_wise(COPY_REASON_PREFIX, worse_copies["better_source"], "")
    return pa.table(
        [worse_copies["clip_id"], worse_copies["part"], reasons, worse_copies["better_samples"]], schema=SCHEMA
    )


def _exclude_trimmed_samples(root: Path, rows: pa.Table, replaced: ReplacedRows | None = None) -> pa.Table:
    """Return ``rows`` without the samples that a reviewer has trimmed by hand, because those are wanted."""
    if not len(rows):
        return rows
    replaced = read_replaced(root) if replaced is None else replaced
    return _exclude_rows(rows, read_trimmed_samples(root, replaced, sorted(rows["part"].unique().to_pylist())))


def _exclude_rows(rows: pa.Table, others: pa.Table) -> pa.Table:
    """Return ``rows`` without those whose ``clip_id`` occurs in ``others``."""
    return rows.filter(pc.invert(is_among(rows["clip_id"], others["clip_id"])))


def make_left_out_rows(samples: pa.Table, reason: str | pa.ChunkedArray) -> pa.Table:
    """Create rows of :data:`SCHEMA` with a null ``instead`` for ``samples``, given one reason for all or a reason for
    each.
    """
    reasons = pa.repeat(reason, len(samples)) if isinstance(reason, str) else reason
    no_substitutes = pa.nulls(len(samples), SCHEMA.field("instead").type)
    return pa.table([samples["clip_id"], samples["part"], reasons, no_substitutes], schema=SCHEMA)
