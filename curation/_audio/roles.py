"""What the ledger says of who speaks, and which clips have another voice than that of their person."""

from collections.abc import Mapping
from typing import Any

MEASURE = "speaker"
REVISION = 2
"""Raise it if the same footage gives other turns. ``sound.own_turns`` depends on them too."""
LISTENING_COLUMN, OVERLAP_COLUMN = "speaker_listening_s", "speaker_overlap_s"
MOST_LISTENING_S = MOST_OVERLAP_S = 0.7
"""A window may have so much of another voice, such as a short "yes"."""
LISTENS, OVERLAPS = "the person listens to another voice", "two people speak at once"


def other_voice(columns: Mapping[str, Any]) -> str | None:
    """Why the audio of a window with these ledger ``columns`` is not its person's alone. None if it is, or if unknown."""
    if (columns.get(OVERLAP_COLUMN) or 0) > MOST_OVERLAP_S:
        return OVERLAPS
    if (columns.get(LISTENING_COLUMN) or 0) > MOST_LISTENING_S:
        return LISTENS
    return None
