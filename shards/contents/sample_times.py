"""Find where each sample begins and ends in its source video.

A manifest entry's own row also describes its first sample, but its ``t0_s`` and ``t1_s`` are those of the whole entry.
Only the rows of additional samples, which have ``of_clip``, hold their own times.

The first sample's times are in the row's ``stretches``. A repack has no stretches, and keeps these times in a column
instead. Older repacks, and datasets from before stretches, have them only in the sample's ``meta.json``.
"""

import json
from collections.abc import Iterator
from functools import partial
from logging import getLogger
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.arrow.changed_columns import with_columns
from faceloom.shards.dataset import DatasetRecord, index_path, tar_path
from faceloom.shards.format.ledger_columns import SAMPLE_SPAN_COLUMN, STRETCHES_TYPE
from faceloom.shards.index import DamageError, Entry, parse_index, read_field
from faceloom.shards.schema import FRAMES
from faceloom.storage.threads import map_ahead
from faceloom.storage.urls import is_remote

logger = getLogger(__name__)

TIME_FIELDS = (pa.field("t0_s", pa.float64()), pa.field("t1_s", pa.float64()))
TIME_LEDGER_COLUMNS = ("t0_s", "t1_s", "stretches", SAMPLE_SPAN_COLUMN)
"""The ledger columns that :func:`read_sample_times` needs, besides ``clip_id``, ``of_clip``, ``outcome`` and ``part``."""


def read_sample_times(root: Path, record: DatasetRecord, rows: pa.Table) -> pa.Table:
    """Return ``t0_s`` and ``t1_s`` for each of the ledger ``rows``: those of its sample, or of its manifest entry if it
    has none.

    They are null if only the sample's ``meta.json`` has them, and that cannot be read.
    """
    # The ledger of a dataset that a user's program has written may have no times.
    rows = with_columns(
        rows,
        **{field.name: pa.nulls(len(rows), field.type) for field in TIME_FIELDS if field.name not in rows.column_names},
    )
    is_first = _is_first_sample(rows)
    times_s = np.where(is_first[:, None], _get_recorded_times_s(rows), _to_array(rows["t0_s"], rows["t1_s"]))
    if len(missing := np.flatnonzero(is_first & np.isnan(times_s[:, 0]))):
        # With `window.frames` above 49, a sample stands for a longer span than the frames that it stores. The key
        # `longer` of its `meta.json` then has the times of that span.
        has_long_windows = record.config.get("window", {}).get("frames", FRAMES) > FRAMES
        ids = rows["clip_id"].take(missing).to_pylist()
        entries = _iter_meta_entries(root, ids, rows["part"].take(missing).to_numpy())
        map_entries = map_ahead if is_remote(root) else map
        span_by_id = dict(map_entries(partial(_read_span, has_long_windows), entries))
        times_s[missing] = [span_by_id.get(clip_id, (np.nan, np.nan)) for clip_id in ids]
        if num_unknown := int(np.isnan(times_s[missing, 0]).sum()):
            logger.warning("%s: t0_s and t1_s are null where meta.json has no readable times (%d)", root, num_unknown)
    return pa.table([pa.array(column, from_pandas=True) for column in times_s.T], pa.schema(TIME_FIELDS))


def preserve_sample_times(rows: pa.Table) -> pa.Table:
    """Copy the times of the sample in each entry's own row into :data:`SAMPLE_SPAN_COLUMN`, before its stretches are
    cleared.
    """
    if "stretches" not in rows.column_names:
        return rows
    times_s = _get_recorded_times_s(rows)
    is_known = _is_first_sample(rows) & ~np.isnan(times_s[:, 0])
    spans = [span if known else None for span, known in zip(times_s.tolist(), is_known, strict=True)]
    return with_columns(rows, **{SAMPLE_SPAN_COLUMN: pa.array(spans, pa.list_(pa.float64()))})


def _is_first_sample(rows: pa.Table) -> NDArray[np.bool_]:
    """Return whether each row is a manifest entry's own row, and has a sample."""
    is_kept = pc.equal(rows["outcome"], "kept")
    return np.asarray(pc.and_(is_kept, rows["of_clip"].is_null()) if "of_clip" in rows.column_names else is_kept)


def _get_recorded_times_s(rows: pa.Table) -> NDArray[np.float64]:
    """Return the times ``[N, 2]`` that the stretches or a repack's column give each row's sample, or else NaN."""
    times_s = np.full((len(rows), 2), np.nan)
    if "stretches" in rows.column_names:
        stretches = pc.list_flatten(rows["stretches"].cast(STRETCHES_TYPE))
        positions = pc.index_in(rows["clip_id"], pc.struct_field(stretches, "sample").combine_chunks())
        times_s = _to_array(*(pc.struct_field(stretches, field.name).take(positions) for field in TIME_FIELDS))
    if SAMPLE_SPAN_COLUMN in rows.column_names:
        spans = rows[SAMPLE_SPAN_COLUMN]
        times_s[np.asarray(spans.is_valid())] = np.asarray(pc.list_flatten(spans)).reshape(-1, 2)
    return times_s


def _to_array(t0_s: pa.ChunkedArray, t1_s: pa.ChunkedArray) -> NDArray[np.float64]:
    """Stack two columns into an array ``[N, 2]``, in which null is NaN."""
    return np.column_stack([np.asarray(column.cast(pa.float64())) for column in (t0_s, t1_s)])


def _iter_meta_entries(root: Path, ids: list[str], blocks: NDArray[np.int32]) -> Iterator[tuple[Path, Entry]]:
    """Yield the tar and the index entry of each sample's ``meta.json``, except for blocks with an unreadable index."""
    for block in np.unique(blocks).tolist():
        try:
            index = parse_index(index_path(root, block), keys={ids[row] for row in np.flatnonzero(blocks == block)})
        except DamageError:
            continue
        yield from ((tar_path(root, block), entry) for entry in index.entries if entry.field == "meta.json")


def _read_span(has_long_windows: bool, location: tuple[Path, Entry]) -> tuple[str, tuple[float, float]]:
    """Read a sample's ``meta.json``, and return its id with its start and end. They are NaN if it has none to read."""
    tar, entry = location
    try:
        meta = json.loads(read_field(tar, entry))
        is_longer = has_long_windows and "longer" in meta
        pts_s = meta["longer"]["pts_s"] if is_longer else meta["pts_s"]  # Padding repeats the last time.
        return entry.key, (pts_s[0], round(pts_s[-1] + 1 / meta["fps"], 6))
    except DamageError, KeyError:
        return entry.key, (np.nan, np.nan)
