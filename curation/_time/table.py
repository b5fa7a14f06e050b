"""Turns rows of a ledger into stretches that account for every second of their sources."""

from collections.abc import Mapping

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation._time.spans import Flags, Floats, Ints, apportion_seconds, subtract_spans
from faceloom.curation.ledger import SCHEMA as LEDGER_SCHEMA
from faceloom.shards._format.ledger_columns import STRETCHES_TYPE, to_display_rules

NOT_CHOSEN_REASON, REMOVED_REASON = "not_chosen", "removed"
"""More reasons for ``unused`` time: only the best windows were taken, or a repack has left it out."""

COLUMNS = [
    *("clip_id", "dataset", "source_key", "t0_s", "t1_s", "of_clip", "outcome", "rule", "value", "threshold", "error"),
    *("duration_s", "source_fps", "analysis_fps", "single_run_s", "face_height_px", "lane", "stretches"),
]
"""What is read of the ledger. Older ledgers lack some."""

SCHEMA = pa.schema(
    [
        *((name, pa.string()) for name in ("dataset", "source_key", "clip_id")),
        *STRETCHES_TYPE.value_type,
        ("seconds", pa.float64()),
        ("person_seconds", pa.float64()),
        ("estimated", pa.bool_()),
    ]
)
"""``seconds`` add up to the footage, and ``person_seconds`` to the time of all lanes. A failed stretch has its error as its
``rule``, and no length if that of its clip is unknown. ``estimated`` marks a sample whose place in its clip is a guess."""

SpansByClip = Mapping[str, tuple[float, float]]


def conform_ledger_columns(ledger: pa.Table) -> pa.Table:
    """The :data:`COLUMNS` of ``ledger``, with null where it lacks one."""
    schema = pa.schema([LEDGER_SCHEMA.field(name) for name in COLUMNS])
    names = set(ledger.column_names)
    columns = [ledger[each.name] if each.name in names else pa.nulls(len(ledger), each.type) for each in schema]
    return pa.table(columns, names=COLUMNS)


def build_stretch_table(ledger: pa.Table, window_frames: int, first_windows: SpansByClip) -> pa.Table:
    """The stretches of ``ledger``, which must have all rows of its sources, by source and time: :data:`SCHEMA`.

    A second counts once in its source, whatever lanes and clips cover it: as kept if any keeps it, and otherwise in equal
    parts for all that lose it. A ledger without ``stretches`` does not say where a clip's first sample lies.
    ``first_windows`` has those spans that are known, by clip id. A whole window has ``window_frames``.
    """
    rows = conform_ledger_columns(ledger).combine_chunks()
    recorded = _recorded(rows)
    named = pc.is_in(rows["clip_id"], recorded["sample"].combine_chunks(), skip_nulls=True)
    others = rows.filter(pc.and_(pc.is_null(rows["stretches"]), pc.invert(named)))
    table = pa.concat_tables([recorded, *_derived(others, window_frames, first_windows)])
    names = source_names(table)
    source = _ints(names.indices)
    t0_s = _floats(table["t0_s"])
    t1_s = _floats(table["t1_s"])
    kept = _flags(pc.equal(table["outcome"], "kept"))
    lane = _ints(table["lane"])
    person = np.unique(_numbers(table["clip_id"]) * (lane.max(initial=0) + 2) + lane + 1, return_inverse=True)[1]
    # A shot in which nobody stays is one such stretch, also where a face is seen briefly.
    faceless = (lane < 0) & _flags(pc.equal(table["rule"], "no_face"))
    for name, seconds in {
        "seconds": apportion_seconds(source, t0_s, t1_s, kept, faceless),
        "person_seconds": np.where(lane < 0, 0.0, apportion_seconds(person, t0_s, t1_s, kept)),
    }.items():
        table = table.set_column(SCHEMA.get_field_index(name), name, pa.array(seconds))
    sources = _ints(pc.index_in(names.dictionary, source_names(rows).dictionary))[source]
    return table.take(np.lexsort((person, t0_s, sources)))


def source_numbers(table: pa.Table) -> Ints:
    """A number for each row, the same for all rows of a source; from 0, in the order in which the sources appear."""
    return _ints(source_names(table).indices)


def source_names(table: pa.Table) -> pa.DictionaryArray:
    """A text for each row, the same for all rows of a source. The indices are the :func:`source_numbers`."""
    names = pc.binary_join_element_wise(table["dataset"], table["source_key"], "\0")
    return names.combine_chunks().dictionary_encode()


def _recorded(rows: pa.Table) -> pa.Table:
    """The ledger's own stretches. One that was kept gets the outcome that its sample has now."""
    lists = rows["stretches"].combine_chunks()
    flat = pc.list_flatten(lists)
    found = {each.name: flat.field(each.name) for each in STRETCHES_TYPE.value_type}
    at = pc.index_in(found["sample"], rows["clip_id"].combine_chunks(), skip_nulls=True)
    now = _verdicts(rows.select(_VERDICT).take(at))
    was_kept = pc.equal(found["outcome"], "kept")
    now["outcome"] = pc.fill_null(now["outcome"], "unused")
    now["rule"] = pc.if_else(pc.is_null(at), REMOVED_REASON, now["rule"])
    found |= {name: pc.if_else(was_kept, column, found[name]) for name, column in now.items()}
    found["rule"] = to_display_rules(found["rule"], found["face"])
    return _table(rows.select(["dataset", "source_key", "clip_id"]).take(pc.list_parent_indices(lists)), found)


def _derived(rows: pa.Table, window_frames: int, first_windows: SpansByClip) -> list[pa.Table]:
    """Stretches of rows that have none: further windows, first windows, and the rest of each clip."""
    clips = rows.filter(pc.is_null(rows["of_clip"]))
    further = rows.filter(pc.is_valid(rows["of_clip"]))
    t0_s = _floats(clips["t0_s"])
    t1_s = _ends(clips)
    of = _ints(pc.index_in(further["of_clip"], clips["clip_id"].combine_chunks()))
    starts_s = _floats(further["t0_s"])
    ends_s = np.fmax(starts_s, _floats(further["t1_s"]))
    taken = [of[of >= 0], starts_s[of >= 0], ends_s[of >= 0]]

    kept = _flags(pc.equal(clips["outcome"], "kept"))
    first = np.flatnonzero(kept)
    from_s, to_s, guessed = _first_windows(
        clips, t0_s, t1_s, subtract_spans(t0_s, t1_s, *taken), window_frames, first_windows
    )
    taken = [np.concatenate(pair) for pair in zip(taken, (first, from_s[first], to_s[first]), strict=True)]
    of, start_s, end_s = subtract_spans(t0_s, t1_s, *taken)
    unmeasured = np.flatnonzero(~kept & (t1_s <= t0_s))
    of = np.append(of, unmeasured)
    start_s = np.append(start_s, t0_s[unmeasured])
    end_s = np.append(end_s, t0_s[unmeasured])

    rest = clips.take(of)
    firsts = clips.take(first)
    lost = _verdicts(rest)
    lost |= {
        "outcome": pc.if_else(kept[of], "unused", lost["outcome"]),
        # Every second of a clip with a lane was tried, so it has lost its stretches in a repack.
        "rule": pc.if_else(
            kept[of], pc.if_else(pc.is_valid(rest["lane"]), REMOVED_REASON, NOT_CHOSEN_REASON), lost["rule"]
        ),
    }
    faceless = _flags(pc.equal(rest["rule"], "no_face")) | np.isnan(_floats(rest["face_height_px"]))
    windows = {"clip_id": further["of_clip"], "t0_s": starts_s, "t1_s": ends_s}
    placed = {"t0_s": from_s[first], "t1_s": to_s[first], "estimated": guessed[first]}
    return [
        _table(further, _as_samples(further) | windows),
        _table(firsts, _as_samples(firsts) | placed),
        _table(rest, lost | {"t0_s": start_s, "t1_s": end_s, "lane": pa.array(np.zeros(len(of), int), mask=faceless)}),
    ]


def _ends(clips: pa.Table) -> Floats:
    """When each clip ends: as measured, else as the manifest says, else at its start."""
    t0_s, t1_s, fps = (_floats(clips[name]) for name in ("t0_s", "t1_s", "source_fps"))
    measured_s = t0_s + _floats(clips["duration_s"]) + 1 / np.where(fps > 0, fps, np.inf)
    end_s = np.fmin(measured_s, t1_s)
    return np.where(np.isfinite(end_s) & ~_flags(pc.equal(clips["error"], "SpanError")), end_s, t0_s)


def _first_windows(
    clips: pa.Table,
    t0_s: Floats,
    t1_s: Floats,
    free: tuple[Ints, Floats, Floats],
    window_frames: int,
    known: SpansByClip,
) -> tuple[Floats, Floats, Flags]:
    """Start and end of each clip's first window, and whether it is a guess: the start of the longest ``free`` span."""
    frame_s = 1 / _floats(clips["analysis_fps"])
    length_s = np.fmin(t1_s - t0_s, np.fmin(window_frames * frame_s, _floats(clips["single_run_s"]) + frame_s))
    of, start_s, end_s = free
    by_length = np.lexsort((start_s - end_s, of))
    longest = by_length[np.unique(of[by_length], return_index=True)[1]]
    from_s = t0_s.copy()
    from_s[of[longest]] = start_s[longest]
    from_s = np.minimum(from_s, t1_s - length_s)
    to_s = from_s + length_s
    guessed = t1_s - t0_s - length_s > frame_s
    at = _ints(pc.index_in(clips["clip_id"], pa.array(list(known), pa.string())))
    starts_s, ends_s = np.array([*known.values(), (np.nan, np.nan)])[at].T
    # A span that is not in its clip has the times of a container that does not begin at 0.
    read = (starts_s >= t0_s - frame_s) & (ends_s <= t1_s + 2 * frame_s)
    from_s[read], to_s[read], guessed[read] = starts_s[read], ends_s[read], False
    # Less than a frame is no stretch.
    return np.where(from_s < t0_s + frame_s, t0_s, from_s), np.where(to_s > t1_s - frame_s, t1_s, to_s), guessed


_VERDICT = ["outcome", "rule", "error", "value", "threshold"]


def _verdicts(rows: pa.Table) -> dict[str, pa.ChunkedArray]:
    return {name: rows[name] for name in ("outcome", "value", "threshold")} | {
        "rule": pc.coalesce(rows["rule"], rows["error"])
    }


def _as_samples(rows: pa.Table) -> dict[str, pa.ChunkedArray]:
    return _verdicts(rows) | {"sample": rows["clip_id"], "lane": pc.fill_null(rows["lane"], 0)}


def _table(rows: pa.Table, columns: Mapping[str, object]) -> pa.Table:
    """A table of :data:`SCHEMA` with these ``columns``, and the source and clip of ``rows``."""
    known = {name: rows[name] for name in ("dataset", "source_key", "clip_id")}
    known |= {"estimated": np.zeros(len(rows), bool), **columns}
    return pa.table({each.name: known.get(each.name, pa.nulls(len(rows), each.type)) for each in SCHEMA}).cast(SCHEMA)


def _floats(column: pa.ChunkedArray) -> Floats:
    return np.asarray(column.to_numpy(), np.float64)


def _ints(column: pa.ChunkedArray) -> Ints:
    """With -1 for null."""
    return np.asarray(pc.fill_null(column, -1).to_numpy(), np.int64)


def _flags(column: pa.ChunkedArray) -> Flags:
    return np.asarray(pc.fill_null(column, False).to_numpy(), bool)


def _numbers(names: pa.ChunkedArray) -> Ints:
    return _ints(names.combine_chunks().dictionary_encode(null_encoding="encode").indices)
