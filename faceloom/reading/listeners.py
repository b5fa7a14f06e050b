"""Pair each listener's clip of an export with the clip of the person to whom they listen.

The pairs are computed from the clips that the export has now, so none names a clip that was dropped or taken down.
"""

from collections import defaultdict
from typing import Any

import pyarrow as pa

from faceloom.curation.audio.clip_speech import ROLE_KEY

SPEAKER_CLIP_COLUMN = "speaker_clip"
PAIRING_KEYS = (ROLE_KEY, "source_id", "start_s", "end_s")
"""The keys of ``meta.json`` from which the pairs are computed."""
_MIN_SHARED_S = 1.0
"""Clips that share less time than this merely follow each other."""


def find_speaker_clips(clips: pa.Table) -> pa.Array:
    """Return for each listener the id of the speaker's clip that shares the most seconds of its source, and otherwise null.

    Args:
        clips: A table with ``clip_id`` and the :data:`PAIRING_KEYS`.
    """
    rows = clips.select(["clip_id", *PAIRING_KEYS]).to_pylist()
    speakers_by_source = defaultdict(list)
    for row in rows:
        if row[ROLE_KEY] == "speaking":
            speakers_by_source[row["source_id"]].append(row)

    def find_speaker(listener: dict[str, Any]) -> str | None:
        overlaps = (
            (min(listener["end_s"], row["end_s"]) - max(listener["start_s"], row["start_s"]), row["clip_id"])
            for row in speakers_by_source[listener["source_id"]]
        )
        shared_s, clip_id = max(overlaps, default=(0.0, None))
        return clip_id if shared_s >= _MIN_SHARED_S else None

    return pa.array([find_speaker(row) if row[ROLE_KEY] == "listening" else None for row in rows], pa.string())
