"""Finds the clips of an export that have failed for a cause that may have gone: a missing or other source, or a defect."""

from collections.abc import Collection
from pathlib import Path

import pyarrow.compute as pc

from faceloom.curation._blame import is_defect
from faceloom.curation._pipeline.fetch import SourceChangedError
from faceloom.curation.exports._left_out import Changes
from faceloom.curation.exports.outcomes import _read_fragments


def is_refused(stage: str, error: str, has_clips: bool = True) -> bool:
    """Whether a clip that has failed in this way is tried again by the next export.

    Until an export ``has_clips``, an unforeseen error says more about the installation than about the clip.
    """
    return stage in ("fetch", "probe") or error == SourceChangedError.__name__ or (not has_clips and is_defect(error))


def find_refused(out: Path, parts: Collection[int], changes: Changes) -> dict[int, set[str]]:
    """By part, the ids of such clips that are still wanted after the ``changes``."""
    found: dict[int, set[str]] = {}
    failed, has_clips = {}, False
    for part, rows in _read_fragments(out, parts, ["clip_id", "outcome", "stage", "error"]):
        failed[part] = rows.filter(pc.is_valid(rows["error"]))
        has_clips = has_clips or "exported" in rows["outcome"].unique().to_pylist()
    for part, rows in failed.items():
        for row in rows.to_pylist():
            clip = row["clip_id"]
            is_wanted = clip not in changes.reasons and (changes.chosen is None or clip in changes.chosen)
            if is_wanted and is_refused(row["stage"], row["error"], has_clips):
                found.setdefault(part, set()).add(clip)
    return found
