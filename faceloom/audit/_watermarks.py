"""Tells the time that a watermark has cost from the time that other overlays have. The ledger has one rule for both."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from faceloom.shards._side_tables.analysis import AnalysisError, read_record

WITHOUT_WATERMARKS = "overlays.watermarks=false"
"""The setting that admits such time. ``overlays.max_share`` would also admit captions."""
_Stretch = Mapping[str, Any]


def find_watermarked(dataset: Path, part: int, clip_id: str, rejected: Sequence[_Stretch]) -> list[_Stretch]:
    """The stretches of a clip that were lost to overlays while a face had a watermark; none without a readable analysis."""
    if not (lost := [each for each in rejected if each["rule"] == "overlay"]):
        return []
    from faceloom.curation._analyse.store import iter_stored_results  # these take long to import
    from faceloom.curation._analyse.tables import PARTS, WATERMARKS_TABLE
    from faceloom.managing._stills.stored_rows import read_clip_analyses

    try:
        tables = read_clip_analyses(
            dataset, part, read_record(dataset, part), (PARTS.name, WATERMARKS_TABLE.name), [clip_id]
        )[clip_id]
    except (AnalysisError, KeyError):
        return []
    zero_s = min((float(each.probed.pts_s[0]) for _, each in iter_stored_results(tables, PARTS)), default=0.0)
    spans = [
        (mark.t0_s - zero_s, mark.t1_s - zero_s)
        for shot in iter_stored_results(tables, WATERMARKS_TABLE)
        for mark in shot.sure
    ]
    return [each for each in lost if any(each["t0_s"] < t1_s and t0_s < each["t1_s"] for t0_s, t1_s in spans)]
