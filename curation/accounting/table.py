"""Convert ledger rows into a table of stretches that accounts for every second of their footage.

Curation records the stretches in the ledger's column ``stretches``. Some rows lack them, such as those of a repack.
Their stretches are derived from the time spans of the entry and its samples. These ledger columns are used for that:

- ``t0_s`` and ``t1_s`` are the entry's span in the manifest, or a further sample's own span.
- ``duration_s`` is the time from the entry's first frame to its last.
- ``source_fps`` is the video's frame rate, and ``analysis_fps`` is the rate at which windows count their frames.
- ``single_run_s`` is the longest time for which the main face was tracked alone within one shot, from the first frame
  to the last. No window can be longer than that run.
- ``face_height_px`` is the main face's height, which is missing if no face was measured.

In a stretch, ``lane`` is the face track's number, or null where nobody is seen, and ``sample`` is the id of the ledger
row of the sample that it became. Nulls become -1 in integer arrays, and NaN in float arrays.
"""

from collections.abc import Mapping

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags, Floats, Ints
from faceloom.curation.accounting.spans import apportion_seconds, subtract_spans
from faceloom.curation.ledger import SCHEMA as LEDGER_SCHEMA
from faceloom.shards.format.ledger_columns import STRETCHES_TYPE, to_display_rules

NOT_CHOSEN_REASON = "not_chosen"
"""The reason for ``unused`` time in an entry without recorded stretches, of which only the best windows were taken."""
REMOVED_REASON = "removed"
"""The reason for ``unused`` time whose sample is not in this dataset, such as one that a repack has left out."""

COLUMNS = [
    *("clip_id", "dataset", "source_key", "t0_s", "t1_s", "of_clip", "outcome", "rule", "value", "threshold", "error"),
    *("duration_s", "source_fps", "analysis_fps", "single_run_s", "face_height_px", "lane", "stretches"),
]
"""The ledger columns that are needed to build the stretches. A ledger may lack some of them."""

SCHEMA = pa.schema(
    [
        *((name, pa.string()) for name in ("dataset", "source_key", "clip_id")),
        *STRETCHES_TYPE.value_type,
        ("seconds", pa.float64()),
        ("person_seconds", pa.float64()),
        ("estimated", pa.bool_()),
    ]
)
"""The schema of a table of stretches.

``seconds`` adds up to the duration of the footage, and ``person_seconds`` to the time of all face tracks. A failed
stretch has its error as its ``rule``, and zero length if the length of its entry is unknown. ``estimated`` marks a
sample whose position in its entry is a guess.
"""

SpansByEntry = Mapping[str, tuple[float, float]]
"""The start and end time of the first sample of some entries, in seconds, by ``clip_id``."""


def conform_ledger_columns(ledger: pa.Table) -> pa.Table:
    """Return exactly the :data:`COLUMNS` of a ledger, with nulls for those that it lacks."""
    schema = pa.schema([LEDGER_SCHEMA.field(name) for name in COLUMNS])
    names = set(ledger.column_names)
    columns = [ledger[field.name] if field.name in names else pa.nulls(len(ledger), field.type) for field in schema]
    return pa.table(columns, names=COLUMNS)


def build_stretch_table(ledger: pa.Table, window_frames: int, first_windows: SpansByEntry) -> pa.Table:
    """Return the stretches of some ledger rows as a table of :data:`SCHEMA`, sorted by source video and time.

    Each second of a source counts once, however many face tracks and entries cover it. It counts as kept if any of them
    keeps it, and is otherwise split equally among them. Time in which no face was found at all gets only what is left.

    Args:
        ledger: The rows. They must include all rows of their sources.
        window_frames: The number of frames of a full-length window.
        first_windows: The known time spans of first samples. A ledger without ``stretches`` does not record them, so
            the others are estimated.
    """
    rows = conform_ledger_columns(ledger).combine_chunks()
    recorded = _read_recorded_stretches(rows)

    # A further sample's row has no stretches of its own, but needs none if a stretch of its entry names it.
    is_in_recorded = pc.is_in(rows["clip_id"], recorded["sample"].combine_chunks(), skip_nulls=True)
    rows_without_stretches = rows.filter(pc.and_(pc.is_null(rows["stretches"]), pc.invert(is_in_recorded)))
    table = pa.concat_tables([recorded, *_derive_stretches(rows_without_stretches, window_frames, first_windows)])

    names = source_names(table)
    source_ids = _to_ints(names.indices)
    t0_s = _to_floats(table["t0_s"])
    t1_s = _to_floats(table["t1_s"])
    is_kept = _to_flags(pc.equal(table["outcome"], "kept"))
    face_track = _to_ints(table["lane"])

    # Number the distinct pairs of entry and face track.
    person_ids = np.unique(
        _factorize(table["clip_id"]) * (face_track.max(initial=0) + 2) + face_track + 1, return_inverse=True
    )[1]
    # A shot in which nobody stays in view is a single `no_face` stretch, even where a face appears briefly. It
    # therefore gets the lowest priority.
    is_faceless = (face_track < 0) & _to_flags(pc.equal(table["rule"], "no_face"))
    for name, seconds in {
        "seconds": apportion_seconds(source_ids, t0_s, t1_s, is_kept, is_faceless),
        "person_seconds": np.where(face_track < 0, 0.0, apportion_seconds(person_ids, t0_s, t1_s, is_kept)),
    }.items():
        table = table.set_column(SCHEMA.get_field_index(name), name, pa.array(seconds))

    # Order the sources as they appear in the ledger.
    source_order = _to_ints(pc.index_in(names.dictionary, source_names(rows).dictionary))[source_ids]
    return table.take(np.lexsort((person_ids, t0_s, source_order)))


def source_numbers(table: pa.Table) -> Ints:
    """Return the number of each row's source video. Sources are numbered from 0, in the order in which they first appear."""
    return _to_ints(source_names(table).indices)


def source_names(table: pa.Table) -> pa.DictionaryArray:
    """Return a dictionary-encoded key for each row's source video. Its indices are the :func:`source_numbers`."""
    names = pc.binary_join_element_wise(table["dataset"], table["source_key"], "\0")
    return names.combine_chunks().dictionary_encode()


def _read_recorded_stretches(rows: pa.Table) -> pa.Table:
    """Return the stretches that the ledger records. One that was recorded as kept gets its sample's current outcome."""
    stretch_lists = rows["stretches"].combine_chunks()
    stretches = pc.list_flatten(stretch_lists)
    columns = {field.name: stretches.field(field.name) for field in STRETCHES_TYPE.value_type}

    # A sample may have failed or been rejected since the stretch was recorded. If its row is gone, its time is unused.
    sample_rows = pc.index_in(columns["sample"], rows["clip_id"].combine_chunks(), skip_nulls=True)
    current_outcomes = _get_outcome_columns(rows.select(_OUTCOME_COLUMNS).take(sample_rows))
    was_kept = pc.equal(columns["outcome"], "kept")
    current_outcomes["outcome"] = pc.fill_null(current_outcomes["outcome"], "unused")
    current_outcomes["rule"] = pc.if_else(pc.is_null(sample_rows), REMOVED_REASON, current_outcomes["rule"])
    columns |= {name: pc.if_else(was_kept, column, columns[name]) for name, column in current_outcomes.items()}

    # Show ``no_face`` as ``face_lost`` where the stretch has a face box, because a face was seen there briefly.
    columns["rule"] = to_display_rules(columns["rule"], columns["face"])
    return _make_stretch_table(
        rows.select(["dataset", "source_key", "clip_id"]).take(pc.list_parent_indices(stretch_lists)), columns
    )


def _derive_stretches(rows: pa.Table, window_frames: int, first_windows: SpansByEntry) -> list[pa.Table]:
    """Derive stretches for ledger rows that record none.

    Returns:
        Three tables: the further samples, the first sample of each kept entry, and the remaining time of each entry.
    """
    clips = rows.filter(pc.is_null(rows["of_clip"]))
    further_samples = rows.filter(pc.is_valid(rows["of_clip"]))
    t0_s = _to_floats(clips["t0_s"])
    t1_s = _compute_clip_ends(clips)

    # The rows of further samples record their time spans.
    clip_indices = _to_ints(pc.index_in(further_samples["of_clip"], clips["clip_id"].combine_chunks()))
    starts_s = _to_floats(further_samples["t0_s"])
    ends_s = np.fmax(starts_s, _to_floats(further_samples["t1_s"]))

    # The three arrays are each sample's entry, start and end. An index of -1 means that the entry's row is not here.
    used_spans = [clip_indices[clip_indices >= 0], starts_s[clip_indices >= 0], ends_s[clip_indices >= 0]]

    # Place the first sample of each kept entry.
    is_kept = _to_flags(pc.equal(clips["outcome"], "kept"))
    kept_indices = np.flatnonzero(is_kept)
    from_s, to_s, is_estimated = _locate_first_windows(
        clips, t0_s, t1_s, subtract_spans(t0_s, t1_s, *used_spans), window_frames, first_windows
    )
    used_spans = [
        np.concatenate(pair)
        for pair in zip(used_spans, (kept_indices, from_s[kept_indices], to_s[kept_indices]), strict=True)
    ]

    # The rest of each entry gets the entry's outcome, or is unused if the entry was kept. An entry of unknown length
    # that was not kept gets an empty stretch.
    clip_indices, start_s, end_s = subtract_spans(t0_s, t1_s, *used_spans)
    unmeasured_indices = np.flatnonzero(~is_kept & (t1_s <= t0_s))
    clip_indices = np.append(clip_indices, unmeasured_indices)
    start_s = np.append(start_s, t0_s[unmeasured_indices])
    end_s = np.append(end_s, t0_s[unmeasured_indices])

    remainders = clips.take(clip_indices)
    first_samples = clips.take(kept_indices)
    remainder_columns = _get_outcome_columns(remainders)
    remainder_columns |= {
        "outcome": pc.if_else(is_kept[clip_indices], "unused", remainder_columns["outcome"]),
        # A kept row with a `lane` comes from a run that tried all footage and recorded stretches, so a repack must have
        # dropped them. A kept row without one comes from a run that took only the best windows.
        "rule": pc.if_else(
            is_kept[clip_indices],
            pc.if_else(pc.is_valid(remainders["lane"]), REMOVED_REASON, NOT_CHOSEN_REASON),
            remainder_columns["rule"],
        ),
    }

    # The remaining time is given to face track 0, or to no face track if no face was found or measured in the entry.
    is_faceless = _to_flags(pc.equal(remainders["rule"], "no_face")) | np.isnan(
        _to_floats(remainders["face_height_px"])
    )

    further_columns = {"clip_id": further_samples["of_clip"], "t0_s": starts_s, "t1_s": ends_s}
    first_columns = {"t0_s": from_s[kept_indices], "t1_s": to_s[kept_indices], "estimated": is_estimated[kept_indices]}
    return [
        _make_stretch_table(further_samples, _get_sample_columns(further_samples) | further_columns),
        _make_stretch_table(first_samples, _get_sample_columns(first_samples) | first_columns),
        _make_stretch_table(
            remainders,
            remainder_columns
            | {"t0_s": start_s, "t1_s": end_s, "lane": pa.array(np.zeros(len(clip_indices), int), mask=is_faceless)},
        ),
    ]


def _compute_clip_ends(clips: pa.Table) -> Floats:
    """Return when each entry ends: the earlier of its measured end and the end in the manifest.

    If neither is known, or the entry's span is not in its video, the entry's start is returned.
    """
    t0_s, t1_s, fps = (_to_floats(clips[name]) for name in ("t0_s", "t1_s", "source_fps"))

    # Add the time for which the last frame is shown, if the frame rate is known.
    measured_s = t0_s + _to_floats(clips["duration_s"]) + 1 / np.where(fps > 0, fps, np.inf)
    end_s = np.fmin(measured_s, t1_s)
    return np.where(np.isfinite(end_s) & ~_to_flags(pc.equal(clips["error"], "SpanError")), end_s, t0_s)


def _locate_first_windows(
    clips: pa.Table,
    t0_s: Floats,
    t1_s: Floats,
    free_spans: tuple[Ints, Floats, Floats],
    window_frames: int,
    known_spans: SpansByEntry,
) -> tuple[Floats, Floats, Flags]:
    """Return the start and end of each entry's first window, and whether that is an estimate.

    A window without a known span is placed at the start of the entry's longest free interval, or earlier if the entry
    would end too soon.

    Args:
        t0_s: The start of each entry.
        t1_s: The end of each entry.
        free_spans: The intervals that no further sample covers, as :func:`subtract_spans` returns them.
    """
    frame_s = 1 / _to_floats(clips["analysis_fps"])

    # A window is at most as long as its entry, a full-length window, and the longest run of the face with its last frame.
    length_s = np.fmin(t1_s - t0_s, np.fmin(window_frames * frame_s, _to_floats(clips["single_run_s"]) + frame_s))
    clip_indices, start_s, end_s = free_spans

    # Sort the free intervals by entry, and then by their negated length, so that each entry's first is its longest.
    by_length = np.lexsort((start_s - end_s, clip_indices))
    longest = by_length[np.unique(clip_indices[by_length], return_index=True)[1]]
    from_s = t0_s.copy()
    from_s[clip_indices[longest]] = start_s[longest]
    from_s = np.minimum(from_s, t1_s - length_s)
    to_s = from_s + length_s

    # The position is certain if the window fills the entry to within a frame.
    is_estimated = t1_s - t0_s - length_s > frame_s

    # An entry without a known span gets the index -1, which selects the appended NaNs.
    known_indices = _to_ints(pc.index_in(clips["clip_id"], pa.array(list(known_spans), pa.string())))
    starts_s, ends_s = np.array([*known_spans.values(), (np.nan, np.nan)])[known_indices].T
    # Ignore a known span that lies outside its entry. It has the timestamps of a container that does not start at 0.
    is_known = (starts_s >= t0_s - frame_s) & (ends_s <= t1_s + 2 * frame_s)
    from_s[is_known] = starts_s[is_known]
    to_s[is_known] = ends_s[is_known]
    is_estimated[is_known] = False
    # Extend a window to the entry's edge if less than a frame would remain, which is too short for a stretch.
    return np.where(from_s < t0_s + frame_s, t0_s, from_s), np.where(to_s > t1_s - frame_s, t1_s, to_s), is_estimated


_OUTCOME_COLUMNS = ["outcome", "rule", "error", "value", "threshold"]


def _get_outcome_columns(rows: pa.Table) -> dict[str, pa.ChunkedArray]:
    """Return the outcome, rule, value and threshold of ledger rows. A row without a rule gets its error as the rule."""
    return {name: rows[name] for name in ("outcome", "value", "threshold")} | {
        "rule": pc.coalesce(rows["rule"], rows["error"])
    }


def _get_sample_columns(rows: pa.Table) -> dict[str, pa.ChunkedArray]:
    """Return the stretch columns for ledger rows that stand for samples: their outcome, sample id and face track."""
    return _get_outcome_columns(rows) | {"sample": rows["clip_id"], "lane": pc.fill_null(rows["lane"], 0)}


def _make_stretch_table(rows: pa.Table, columns: Mapping[str, object]) -> pa.Table:
    """Build a table of :data:`SCHEMA` from the given columns, and the source and ``clip_id`` of ``rows``.

    ``estimated`` defaults to False, and other missing columns to null.
    """
    all_columns = {name: rows[name] for name in ("dataset", "source_key", "clip_id")}
    all_columns |= {"estimated": np.zeros(len(rows), bool), **columns}
    return pa.table(
        {field.name: all_columns.get(field.name, pa.nulls(len(rows), field.type)) for field in SCHEMA}
    ).cast(SCHEMA)


def _to_floats(column: pa.ChunkedArray) -> Floats:
    """Convert a column to float64, with NaN for null."""
    return np.asarray(column.to_numpy(), np.float64)


def _to_ints(column: pa.ChunkedArray) -> Ints:
    """Convert a column to int64, with -1 for null."""
    return np.asarray(pc.fill_null(column, -1).to_numpy(), np.int64)


def _to_flags(column: pa.ChunkedArray) -> Flags:
    """Convert a column to bool, with False for null."""
    return np.asarray(pc.fill_null(column, False).to_numpy(), bool)


def _factorize(names: pa.ChunkedArray) -> Ints:
    """Number the distinct strings of a column from 0, and return the number of each row."""
    return _to_ints(names.combine_chunks().dictionary_encode(null_encoding="encode").indices)
