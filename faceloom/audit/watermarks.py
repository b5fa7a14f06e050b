"""Distinguish footage that was rejected for a watermark from footage that was rejected for other overlays.

The ledger records both under the rule ``overlay``, so the stored analysis is consulted.
"""

from collections.abc import Sequence
from pathlib import Path

from faceloom.record_types import Stretch
from faceloom.shards.side_tables.analysis import AnalysisError, read_record

WITHOUT_WATERMARKS = "overlays.watermarks=false"
"""The override that admits footage with watermarks. Loosening ``overlays.max_share`` would also admit on-screen captions.
"""


def find_watermarked(dataset: Path, block: int, clip_id: str, rejected_stretches: Sequence[Stretch]) -> list[Stretch]:
    """Return the stretches of a video that the rule ``overlay`` rejected at a time when a face had a watermark on it.

    The result is empty if the video's stored analysis cannot be read.

    Args:
        block: The number of the dataset's block that holds the video.
    """
    if not (overlay_stretches := [stretch for stretch in rejected_stretches if stretch["rule"] == "overlay"]):
        return []
    from faceloom.curation.analysis.store.cache import iter_stored_results  # These are slow to import.
    from faceloom.curation.analysis.store.stored_rows import read_video_analyses
    from faceloom.curation.analysis.store.tables import SEGMENTS, WATERMARKS_TABLE

    try:
        tables = read_video_analyses(
            dataset, block, read_record(dataset, block), (SEGMENTS.name, WATERMARKS_TABLE.name), [clip_id]
        )[clip_id]
    except AnalysisError, KeyError:
        return []

    # Watermarks are timed on the file's clock, whereas stretches count from the source's first frame.
    source_start_s = min(
        (float(segment.probed.pts_s[0]) for _, segment in iter_stored_results(tables, SEGMENTS)), default=0.0
    )

    # `sure` has the detections that are confidently overlays, as opposed to things in the room.
    watermark_spans = [
        (watermark.t0_s - source_start_s, watermark.t1_s - source_start_s)
        for shot in iter_stored_results(tables, WATERMARKS_TABLE)
        for watermark in shot.sure
    ]
    return [
        stretch
        for stretch in overlay_stretches
        if any(stretch["t0_s"] < t1_s and t0_s < stretch["t1_s"] for t0_s, t1_s in watermark_spans)
    ]
