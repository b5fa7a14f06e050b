"""Keep the ledger consistent when some samples of a manifest entry are removed or rejected, and others stay.

A manifest entry's own row lists all of the entry's stretches, which name the samples that they became. A stretch's
outcome is ``kept``, ``rejected`` or ``unused``, and its ``rule`` gives the reason. The row of an additional sample has
the sample's number in ``window``.

The column ``track`` holds the id of the first sample of a row's track. Ledgers that were made without face tracks have
neither tracks nor stretches.
"""

import itertools
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

TAKEN_DOWN_RULE = "taken_down"
"""The rule of a stretch that is ``unused`` because a takedown has removed its footage or its person."""
TO_RECOMPUTE_RULE = "to_recompute"
"""The rule of a stretch that is ``unused`` because the outcome of its sample became unknown under new rules."""

Stretches = list[dict[str, Any]]
Span = Mapping[str, Any]
"""A stretch or a whole face track, with the keys ``lane``, ``t0_s`` and ``t1_s``."""


def get_track_ids(rows: pa.Table) -> pa.Array:
    """Return, for each ledger row, the id that it shares with the rows of the same face: its track's, or else its
    manifest entry's.
    """
    names = [name for name in ("track", "of_clip", "clip_id") if name in rows.column_names]
    return pc.coalesce(*(rows[name].cast(pa.string()) for name in names)).combine_chunks()


def is_span_covered(span: Span, others: Iterable[Span]) -> bool:
    """Return whether one of ``others`` is in the same face track as ``span`` and contains its midpoint. All must be of
    one manifest entry.
    """
    middle_s = (span["t0_s"] + span["t1_s"]) / 2
    return any(other["lane"] == span["lane"] and other["t0_s"] <= middle_s < other["t1_s"] for other in others)


def prepare_track_removal(
    fragment: pa.Table, gone: pa.Array, face_tracks: Mapping[str, Iterable[Span]]
) -> tuple[pa.Table, dict[str, str]]:
    """Prepare a ledger fragment for the removal of some rows. The caller removes the rows afterwards.

    The stretches of the removed samples are blanked, and keep only their ``lane`` and time. So are the stretches
    without a sample that belong to the same tracks or to ``face_tracks``. If a manifest entry's own row is removed, the
    first of its remaining samples becomes its successor, and takes over the list of stretches.

    Args:
        gone: The ids of the rows that will be removed.
        face_tracks: Further face tracks to blank, by the id of their entry.

    Returns:
        The updated fragment, and a mapping from the id of each removed entry that has a successor to the successor's
        id.
    """
    if "stretches" not in fragment.column_names:
        return fragment, {}
    removed_ids = set(gone.to_pylist())
    ids, of_clip, stretches = (fragment[name].to_pylist() for name in ("clip_id", "of_clip", "stretches"))
    row_by_entry = {entry_id: row for row, entry_id in enumerate(ids) if stretches[row] is not None}
    for entry_id, row in row_by_entry.items():
        stretches[row] = list(_blank_stretches(stretches[row], removed_ids, face_tracks.get(entry_id, ())))

    # Promote the first remaining sample of each removed manifest entry, and attach the entry's later samples to it.
    successors: dict[str, str] = {}
    for row, entry_id in enumerate(of_clip):
        if entry_id in removed_ids and entry_id in row_by_entry and ids[row] not in removed_ids:
            if entry_id in successors:
                of_clip[row] = successors[entry_id]
            else:
                successors[entry_id] = ids[row]
                of_clip[row] = None
                stretches[row] = stretches[row_by_entry[entry_id]]

    # A manifest entry's own row has the number 0, which now includes the successors. The other rows keep their numbers.
    windows = [
        0 if entry_id is None else window
        for entry_id, window in zip(of_clip, fragment["window"].to_pylist(), strict=True)
    ]
    for name, values in (("of_clip", of_clip), ("window", windows), ("stretches", stretches)):
        fragment = _replace_column(fragment, name, values)
    return fragment, successors


def _blank_stretches(
    stretches: Stretches, removed_ids: set[str], face_tracks: Iterable[Span]
) -> Iterator[dict[str, Any]]:
    """Yield the stretches of one manifest entry, with those that are taken down reduced to their ``lane`` and time.

    A stretch is taken down if its sample is removed. One without a sample is taken down if its track loses a sample, or
    if it lies in one of ``face_tracks``.
    """
    # The stretches of a track follow one another, with the same `lane` and `face`. `lane` alone does not identify the
    # track, because its numbers restart with each shot.
    for _, run in itertools.groupby(stretches, lambda stretch: (stretch["lane"], stretch["face"])):
        track = list(run)
        loses_sample = any(stretch["sample"] in removed_ids for stretch in track)
        for stretch in track:
            if stretch["sample"] in removed_ids or (
                stretch["sample"] is None and (loses_sample or is_span_covered(stretch, face_tracks))
            ):
                face_track_and_time = {name: stretch[name] for name in ("lane", "t0_s", "t1_s")}
                yield dict.fromkeys(stretch) | face_track_and_time | {"outcome": "unused", "rule": TAKEN_DOWN_RULE}
            else:
                yield stretch


def update_stretch_outcomes(ledger: pa.Table) -> pa.Table:
    """Copy the new outcomes of samples into their stretches, after a ledger was judged again under other rules.

    The stretch of a sample that is now rejected gets the failed rule. If the outcome is now unknown, it becomes
    ``unused``.
    """
    if "stretches" not in ledger.column_names or ledger["stretches"].null_count == len(ledger):
        return ledger

    # Only a row with a track stands for a sample that a stretch may name.
    rows = ledger.select(["clip_id", "outcome", "rule", "value", "threshold"])
    rows = rows.filter(
        pc.and_(pc.is_valid(ledger["track"]), pc.is_in(rows["outcome"], pa.array(["rejected", "unknown"])))
    )
    unused_outcome = {"outcome": "unused", "rule": TO_RECOMPUTE_RULE, "value": None, "threshold": None}
    outcome_by_sample: Mapping[str, dict[str, Any]] = {
        row.pop("clip_id"): row if row["outcome"] == "rejected" else unused_outcome for row in rows.to_pylist()
    }
    return _map_stretches(
        ledger, lambda stretches: [stretch | outcome_by_sample.get(stretch["sample"], {}) for stretch in stretches]
    )


def clear_stretches(rows: pa.Table) -> pa.Table:
    """Set the ``stretches`` of rows that are copied out of their ledger to null, as they would name samples left behind."""
    return _replace_column(rows, "stretches", [None] * len(rows)) if "stretches" in rows.column_names else rows


def _map_stretches(ledger: pa.Table, change: Callable[[Stretches], Stretches]) -> pa.Table:
    """Return ``ledger`` with ``change`` applied to each non-empty list in the column ``stretches``."""
    field = ledger.schema.field("stretches")
    chunks = [
        pa.array([stretches and change(stretches) for stretches in chunk.to_pylist()], field.type)
        for chunk in ledger[field.name].chunks
    ]
    return ledger.set_column(ledger.schema.get_field_index(field.name), field, pa.chunked_array(chunks, field.type))


def _replace_column(table: pa.Table, name: str, values: list[Any]) -> pa.Table:
    """Return ``table`` with new ``values`` in the column ``name``, which keeps its type and position."""
    field = table.schema.field(name)
    return table.set_column(table.schema.get_field_index(name), field, pa.array(values, field.type))
