"""Match the samples of different datasets that were extracted from byte-identical files, whatever the files are called.

Equal files do not imply equal samples: two datasets may use different passages of one video, or different people in it.
So samples are compared by their *place*, which consists of the file, a time span and a face box.

A build records each sample's place in the ledger's column ``stretches``. Datasets made by ``curate`` or by a repack
have no stretches. The row of a manifest entry's first sample then has only the span of the whole entry, whereas each
further sample's row gives its place.
"""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.id_index import is_among
from faceloom.shards.contents.columns import look_up_rows
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions.places import OVERLAP_TOLERANCE_S
from faceloom.shards.decisions.sample_places import iter_sample_spans
from faceloom.shards.format.source_identity import strip_audio_checksums

_MAX_TIME_S = 1e7
"""A time after the end of any video."""
_FACE_TYPE = pa.list_(pa.float32())
_LEDGER_TYPES = {
    "clip_id": pa.string(),
    "part": pa.int32(),
    "file_checksum": pa.string(),
    "of_clip": pa.string(),
    "t0_s": pa.float64(),
    "t1_s": pa.float64(),
    "box": _FACE_TYPE,
    "lane": pa.int32(),
}


def read_places(table: SampleTable) -> pa.Table:
    """Return the place of each stored sample, in the order of the tars.

    Returns:
        A table with ``clip_id``, ``part``, the video's checksum as ``file``, ``t0_s``, ``t1_s`` and ``face``. If
        ``is_exact`` is false, the sample lies somewhere within that span. ``placement`` joins the ledger's ``t0_s``,
        ``t1_s``, ``lane`` and ``box`` into one text. Within one file, it recognises a sample that two datasets have extracted
        alike, even if its exact place is unknown.
    """
    time_columns = ["t0_s", "t1_s"]
    stored_rows = table.read(
        [name for name in _LEDGER_TYPES if name in table.schema.names and name not in time_columns], "stored"
    )

    # Use the ledger's own times. The table's come from the stretches in one dataset and from `meta.json` in an older
    # one, so they can differ for the same placement.
    ledger_rows = pa.concat_tables(
        [stored_rows.select(["clip_id"])[:0], *table.read_ledger(["clip_id", *time_columns], table.sources.parts)],
        promote_options="default",
    )
    ledger_rows = look_up_rows(stored_rows["clip_id"], ledger_rows)
    columns = {name: source[name] for source in (ledger_rows, stored_rows) for name in source.column_names}
    rows = {
        name: columns[name].cast(kind) if name in columns else pa.nulls(len(stored_rows), kind)
        for name, kind in _LEDGER_TYPES.items()
    }
    spans = pa.concat_tables(iter_sample_spans(table.root, table.sources.parts, ["clip_id", "t0_s", "t1_s", "face"]))
    spans = spans.take(pc.index_in(rows["clip_id"], spans["clip_id"]))
    placement_texts = (rows[name].cast(pa.string()).fill_null("") for name in ("t0_s", "t1_s", "lane"))
    box_text = pc.binary_join(rows["box"].cast(pa.list_(pa.string())), ",").fill_null("")
    return pa.table(
        {
            "clip_id": rows["clip_id"],
            "part": rows["part"],
            "file": strip_audio_checksums(rows["file_checksum"]),
            "t0_s": pc.coalesce(spans["t0_s"], rows["t0_s"], 0.0),
            "t1_s": pc.coalesce(spans["t1_s"], rows["t1_s"], _MAX_TIME_S),
            "face": pc.coalesce(spans["face"].cast(_FACE_TYPE), rows["box"]),
            "is_exact": pc.or_(spans["t0_s"].is_valid(), rows["of_clip"].is_valid()),
            "placement": pc.binary_join_element_wise(*placement_texts, box_text, " "),
        }
    )


def mask_shared_places(
    places: pa.Table, others: pa.Table, min_fraction: float = 0.0, *, or_possibly: bool = False
) -> NDArray[np.bool_]:
    """Return a mask of the samples whose face is also shown, in the same moments of the same file, by other samples.

    Args:
        places: The samples to judge, as rows of :func:`read_places`. A row without a ``file`` matches nothing.
        others: The samples to compare them with.
        min_fraction: The others must cover more than this fraction of a sample.
        or_possibly: Let a sample whose place is not exact match anything within its span.
    """
    is_comparable = np.asarray(is_among(places["file"], others["file"].drop_null()), bool)
    is_shared = np.zeros(len(places), bool)
    if not is_comparable.any():
        return is_shared
    places = places.filter(is_comparable)
    others = others.filter(is_among(others["file"], places["file"]))
    if or_possibly:
        places, others = (with_columns(rows, is_exact=pa.repeat(True, len(rows))) for rows in (places, others))

    # Exact places are compared by their overlap. If either is not exact, only the same placement counts.
    is_exact = np.asarray(places["is_exact"], bool)
    duration_s = np.asarray(places["t1_s"]) - np.asarray(places["t0_s"])
    covered_s = _measure_overlap(places, others.filter(others["is_exact"]))
    placements, other_placements = (
        pc.binary_join_element_wise(rows["file"], rows["placement"], " ") for rows in (places, others)
    )
    is_shared[is_comparable] = np.where(
        is_exact,
        (covered_s > min_fraction * duration_s)
        | np.asarray(is_among(placements, other_placements.filter(pc.invert(others["is_exact"]))), bool),
        np.asarray(is_among(placements, other_placements), bool),
    )
    return is_shared


def _measure_overlap(places: pa.Table, others: pa.Table) -> NDArray[np.float64]:
    """Return for each place the seconds for which it overlaps others of the same file and face, summed over these."""
    files = places["file"].unique()

    def get_timeline_spans(rows: pa.Table) -> list[NDArray[np.float64]]:
        """Return the starts and the ends on one timeline, on which the files follow one another."""
        offsets_s = np.asarray(pc.index_in(rows["file"], files), np.float64) * 2 * _MAX_TIME_S
        return [offsets_s + np.asarray(rows[name], np.float64) for name in ("t0_s", "t1_s")]

    # Pair each place with the others that neither end before it nor begin after it, found by binary search.
    starts_s, ends_s = get_timeline_spans(places)
    other_starts_s, other_ends_s = get_timeline_spans(others)
    order = np.argsort(other_starts_s)
    first = np.maximum.accumulate(other_ends_s[order]).searchsorted(starts_s)
    counts = np.maximum(other_starts_s[order].searchsorted(ends_s) - first, 0)
    place_rows = np.repeat(np.arange(len(places)), counts)
    other_rows = order[first[place_rows] + np.arange(len(place_rows)) - (np.cumsum(counts) - counts)[place_rows]]
    overlap_s = np.minimum(ends_s[place_rows], other_ends_s[other_rows]) - np.maximum(
        starts_s[place_rows], other_starts_s[other_rows]
    )

    # Two faces differ if their centres are further apart than half of the smaller box. An unknown box matches any.
    boxes = _get_corners(places)[place_rows]
    other_boxes = _get_corners(others)[other_rows]
    half_sizes = np.minimum(boxes[:, 1] - boxes[:, 0], other_boxes[:, 1] - other_boxes[:, 0]) / 2
    is_other_face = (np.abs(boxes.mean(axis=1) - other_boxes.mean(axis=1)) > half_sizes).any(axis=1)
    counted_s = np.where((overlap_s > OVERLAP_TOLERANCE_S) & ~is_other_face, overlap_s, 0.0)
    return np.asarray(np.bincount(place_rows, counted_s, len(places)), np.float64)


def _get_corners(places: pa.Table) -> NDArray[np.float32]:
    """Return the face boxes as pairs of corners, ``[N, 2, 2]``, with NaN for unknown ones."""
    corners = np.full((len(places), 2, 2), np.nan, np.float32)
    corners[np.asarray(places["face"].is_valid(), bool)] = np.asarray(pc.list_flatten(places["face"])).reshape(-1, 2, 2)
    return corners
