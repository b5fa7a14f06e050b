"""Finds the clips of an export that have failed for a cause that may have gone: a missing or other source, or a defect."""

from collections.abc import Collection
from pathlib import Path

import pyarrow.compute as pc

from faceloom.curation._blame import is_defect
from faceloom.curation._pipeline.fetch import SourceChangedError
from faceloom.curation.exports._left_out import Changes
from faceloom.curation.exports.outcomes import _read_fragments


def is_refused(stage: str, error: str) -> bool:
    """Whether a clip that has failed in this way is tried again by the next export."""
    return stage in ("fetch", "probe") or error == SourceChangedError.__name__ or is_defect(error)


def find_refused(out: Path, parts: Collection[int], changes: Changes) -> dict[int, set[str]]:
    """By part, the ids of such clips that are still wanted after the ``changes``."""
    found: dict[int, set[str]] = {}
    for part, rows in _read_fragments(out, parts, ["clip_id", "stage", "error"]):
        for row in rows.filter(pc.is_valid(rows["error"])).to_pylist():
            clip = row["clip_id"]
            is_wanted = clip not in changes.reasons and (changes.chosen is None or clip in changes.chosen)
            if is_wanted and is_refused(row["stage"], row["error"]):
                found.setdefault(part, set()).add(clip)
    return found
