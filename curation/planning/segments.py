"""Split the long videos of a manifest into segments, each of which becomes an entry of its own.

The segments of an entry depend on that entry alone. Its last segment ends where the entry does, so no footage is lost
if the duration was wrong.

A *length table* holds the duration of each entry by id (see :mod:`faceloom.curation.planning.lengths`). A takedown's
*receipt* is the record that keeps its footage out. *Analysed frames* are those that are examined, at the rate
``video.fps``.
"""

import math
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from numpy.typing import NDArray

from faceloom.arrow.nulls import null_unless
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import SCHEMA, Manifest, parse_ids, with_ids
from faceloom.curation.manifest.migrations.former_names import find_taken_down
from faceloom.curation.planning.lengths import (
    CLIP_LENGTH_DTYPE,
    LengthReader,
    LengthReadOptions,
    load_stored_lengths,
    merge_length_tables,
    read_lengths,
)
from faceloom.curation.planning.revisions import apply_revisions
from faceloom.curation.stored_settings import recorded_config
from faceloom.shards.dataset import DatasetRecord, Revision
from faceloom.shards.side_tables.receipts import TakedownKeys
from faceloom.storage.transfers import current
from faceloom.video.probe import MAX_VIDEO_HOURS

_MIN_SEGMENTS_TO_SPLIT = 1.5
"""An entry that is shorter than this many segments stays whole, so that no last segment is shorter than half a segment."""


@dataclass(frozen=True)
class SplitManifest:
    """A manifest whose long entries have been replaced by their segments.

    Attributes:
        original: The original manifest.
        manifest: The manifest with segments in place of the long entries.
        seconds: The duration of each entry of ``manifest``, ``[N]``. It is 0 if it is unknown.
    """

    original: Manifest
    manifest: Manifest
    seconds: NDArray[np.float64]
    lengths: NDArray[Any]
    """The length table for the dataset to store, see :mod:`faceloom.curation.planning.lengths`."""
    num_unread: int = 0
    """The number of entries that were left whole because their files were not read."""
    made_with: object = None
    """The other inputs that determine the segments, besides ``original`` and ``lengths``. A later plan compares them."""


def compute_segment_s(config: CurationConfig) -> float:
    """Return the duration of a segment in seconds, rounded up to 1 ms.

    A segment has the whole number of windows that is nearest to ``video.piece_s``, unless ``video.piece_frames`` is set.
    """
    # The inner rounding keeps a floating-point error from adding a whole millisecond.
    return math.ceil(round(_count_segment_frames(config) / config.video.fps * 1000, 6)) / 1000


def _count_segment_frames(config: CurationConfig) -> int:
    """Return the analysed frames per segment: ``video.piece_frames`` if set, or else a whole number of windows."""
    video = config.video
    window_frames = config.window.frames
    return video.piece_frames or max(1, round(video.piece_s / (window_frames / video.fps))) * window_frames


def get_matching_segment_settings(dataset: Path, config: CurationConfig) -> list[str]:
    """Return the ``--set`` override that makes ``config`` split long sources at the same times as an existing dataset.

    The list is empty if it does so anyway, if no source is long enough to be split, or if ``config`` asks for another
    frame rate or segment length.

    The times can differ because a segment is a whole number of windows, whose length may have changed. Segments with
    other times would have other ids, and count as new footage.
    """
    dataset_config = recorded_config(DatasetRecord.load(dataset).config)
    has_same_settings = (dataset_config.video.fps, dataset_config.video.piece_s) == (
        config.video.fps,
        config.video.piece_s,
    )
    if (
        not (has_same_settings and dataset_config.video.piece_s)
        or config.video.piece_frames
        or _count_segment_frames(dataset_config) == _count_segment_frames(config)
    ):
        return []
    is_long = load_stored_lengths(dataset)["seconds"] >= _MIN_SEGMENTS_TO_SPLIT * min(
        compute_segment_s(dataset_config), compute_segment_s(config)
    )
    return [f"video.piece_frames={_count_segment_frames(dataset_config)}"] if is_long.any() else []


def split_long_videos(
    manifest: Manifest,
    limit: int | None,
    config: CurationConfig,
    known: NDArray[Any],
    taken_down: TakedownKeys,
    reading: LengthReadOptions,
    earlier: SplitManifest | None = None,
    revisions: tuple[Revision, ...] = (),
) -> SplitManifest:
    """Split the long entries among the first ``limit`` of a manifest, reading only the durations that are not known yet.

    Entries that were taken down stay whole, because the takedown's receipt identifies them in that form. Duplicate
    files stay whole too, because they are rejected without being opened.

    Args:
        known: The length table that the dataset has stored.
        taken_down: The footage that must stay out of the dataset.
        reading: How to read the missing durations.
        earlier: The result of an earlier call. Its durations are reused, and it is returned itself if nothing has
            changed.
        revisions: The dataset's revisions, which give some entries and segments new ids.
    """
    segment_s = compute_segment_s(config)
    made_with = limit, segment_s, taken_down, revisions
    if earlier is not None:
        known = merge_length_tables(known, earlier.lengths)
        has_same_inputs = (earlier.original, earlier.made_with) == (manifest, made_with)
        if has_same_inputs and not earlier.num_unread and known.tobytes() == earlier.lengths.tobytes():
            return earlier

    original_manifest = manifest
    # A revised entry has no stored duration under its new id, so it is read again.
    manifest = apply_revisions(manifest, revisions)
    table, is_missing, is_duplicate = _look_up_lengths(manifest, limit, known, _MIN_SEGMENTS_TO_SPLIT * segment_s)

    # Only entries that might be split are checked for takedowns. A duration of 0 keeps an entry whole.
    is_taken_down = find_taken_down(
        manifest, is_missing | (table["seconds"] >= _MIN_SEGMENTS_TO_SPLIT * segment_s), taken_down
    )
    table["seconds"][is_taken_down] = 0.0
    is_missing &= ~is_taken_down

    # Read the first ``reading.max_videos`` missing durations. An MP4 header is trusted only if it says that the file is
    # too short to split, and one file may take as long as a worker's basic deadline for an entry.
    should_read = is_missing & (is_missing.cumsum() <= reading.max_videos)
    reader = LengthReader(config.storage, _MIN_SEGMENTS_TO_SPLIT * segment_s, config.run.face.deadline_s)
    with closing(reader):
        table[should_read] = read_lengths(
            manifest.iter_chosen_clips(should_read), table["clip"][should_read], reader, reading
        )
    # Store a duration of 0 for a duplicate, so that it stays whole even after its original has left the manifest.
    lengths = merge_length_tables(known, table[should_read | (is_duplicate & (table["seconds"] == 0))])

    segment_manifest, seconds = _split_manifest(manifest, table["seconds"], segment_s)

    # A revision may name single segments, which exist only now.
    if segment_manifest is not manifest and any(revision.clips for revision in revisions):
        segment_manifest = apply_revisions(segment_manifest, revisions)
    return SplitManifest(
        original_manifest, segment_manifest, seconds, lengths, int((is_missing & ~should_read).sum()), made_with
    )


def _look_up_lengths(
    manifest: Manifest, limit: int | None, stored_lengths: NDArray[Any], min_split_s: float
) -> tuple[NDArray[Any], NDArray[np.bool_], NDArray[np.bool_]]:
    """Find the durations that are known without opening a file: the stored ones, and time spans below ``min_split_s``.

    Returns:
        A length table in manifest order, with 0 where nothing is known; a mask of the entries whose file must be read;
        and a mask of the duplicate files, which need not be.
    """
    table = np.zeros(manifest.count(limit), CLIP_LENGTH_DTYPE)
    is_duplicate = np.zeros(len(table), bool)
    spans_s = np.zeros(len(table))
    for row_slice, rows in manifest.iter_row_batches(limit, ["clip_id", "t0_s", "t1_s", "duplicate_of"]):
        table["clip"][row_slice] = parse_ids(rows["clip_id"])
        is_duplicate[row_slice] = np.asarray(rows["duplicate_of"].is_valid())
        spans_s[row_slice] = np.asarray(pc.subtract(rows["t1_s"], rows["t0_s"]).fill_null(math.inf))
    has_length = spans_s < min_split_s
    table["seconds"][has_length] = np.maximum(0.0, spans_s[has_length])

    # The stored table is sorted by id, so search it by bisection. A stored duration overrides the span.
    if len(stored_lengths):
        nearest_rows = stored_lengths.take(np.searchsorted(stored_lengths["clip"], table["clip"]), mode="clip")
        is_known = nearest_rows["clip"] == table["clip"]
        table[is_known] = nearest_rows[is_known]
        has_length |= is_known
    return table, ~has_length & ~is_duplicate, is_duplicate


def _split_manifest(
    manifest: Manifest, seconds: NDArray[np.float64], segment_s: float
) -> tuple[Manifest, NDArray[np.float64]]:
    """Return a manifest with segments in place of the long entries, and the duration of each of its entries.

    Args:
        seconds: The duration of each entry. If it is NaN or too long to be accepted, the entry stays whole and counts
            as 0 s.
    """
    # NaN fails both comparisons, and so becomes 0. The number of segments is rounded to the nearest.
    seconds = np.where(
        (seconds < _MIN_SEGMENTS_TO_SPLIT * segment_s) | (seconds <= MAX_VIDEO_HOURS * 3600), seconds, 0.0
    )
    segment_counts = np.where(
        seconds < _MIN_SEGMENTS_TO_SPLIT * segment_s, 1, (seconds / segment_s + 0.5).astype(np.int64)
    )
    if (segment_counts == 1).all():
        return manifest, seconds

    # The last segment of each entry, or the entry itself if it stays whole, takes the rest of its duration.
    segment_seconds = np.full(segment_counts.sum(), segment_s)
    segment_seconds[segment_counts.cumsum() - 1] = seconds - (segment_counts - 1) * segment_s
    file = current().scratch.file(".parquet")
    ids = []
    with pq.ParquetWriter(file, SCHEMA) as writer:
        for row_slice, rows in manifest.iter_row_batches(len(seconds)):
            is_long = segment_counts[row_slice] > 1
            segments = _split_rows(rows.filter(is_long), segment_counts[row_slice][is_long], segment_s)

            # Index into the rows followed by the segments, so that each long row is replaced by its segments in place.
            order = np.repeat(np.arange(len(rows)), segment_counts[row_slice])
            order[is_long[order]] = len(rows) + np.arange(len(segments))
            original_rows = pa.RecordBatch.from_arrays([rows[name] for name in SCHEMA.names], schema=SCHEMA)
            writer.write_table(table := pa.Table.from_batches([original_rows, segments]).take(order))
            ids.append(parse_ids(table["clip_id"]))
    # Time spans in a manifest may overlap and give identical segments. Keep the first of each.
    is_first = np.zeros(len(segment_seconds), bool)
    is_first[np.unique(np.concatenate(ids), return_index=True)[1]] = True
    segment_manifest = replace(manifest, file=file, clips=len(segment_seconds))
    return segment_manifest if is_first.all() else _filter_manifest(segment_manifest, is_first), segment_seconds[
        is_first
    ]


def _split_rows(rows: pa.RecordBatch, segment_counts: NDArray[np.int64], segment_s: float) -> pa.RecordBatch:
    """Split each manifest row into its number of segments, and return their rows with new time spans and ids."""
    starts: list[float] = []
    ends: list[float | None] = []
    for t0_s, t1_s, count in zip(
        rows["t0_s"].to_pylist(), rows["t1_s"].to_pylist(), segment_counts.tolist(), strict=True
    ):
        split_times_s = [round(t0_s + number * segment_s, 6) for number in range(1, count)]
        starts += [t0_s, *split_times_s]
        ends += [*split_times_s, t1_s]

    segments = rows.take(np.repeat(np.arange(len(rows)), segment_counts))
    # A segment may show only someone else, such as the host. So `person_id` moves to `may_show`, unless a box or a
    # single shot identifies the person, or `may_show` is already set. `may_show` names somebody who is in the source,
    # but need not be the one in this time span. A box is a rectangle that selects the person.
    is_person_certain = pc.or_(segments["box"].is_valid(), segments["single_shot"].fill_null(False))
    keeps_person = pc.or_(is_person_certain, segments["may_show"].is_valid())
    changed_columns = {
        "t0_s": pa.array(starts, pa.float64()),
        "t1_s": pa.array(ends, pa.float64()),
        "person_id": null_unless(keeps_person, segments["person_id"]),
        "may_show": pc.if_else(keeps_person, segments["may_show"], segments["person_id"]),
    }
    return with_ids({name: segments[name] for name in SCHEMA.names} | changed_columns)


def _filter_manifest(manifest: Manifest, mask: NDArray[np.bool_]) -> Manifest:
    """Return a manifest with the rows that ``mask`` selects, and delete the scratch file of the one that was passed."""
    file = current().scratch.file(".parquet")
    with pq.ParquetWriter(file, SCHEMA) as writer:
        for row_slice, rows in manifest.iter_row_batches():
            writer.write_batch(rows.filter(mask[row_slice]))
    manifest.file.unlink()
    return replace(manifest, file=file, clips=int(mask.sum()))
