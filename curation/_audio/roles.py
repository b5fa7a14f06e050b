"""What the ledger says of who speaks, and which clips have another voice than that of their person."""

from collections.abc import Mapping
from typing import Any

SPEAKER_MEASURE = "speaker"
TURNS_REVISION = 2
"""Raise it if the same footage gives other turns. ``sound.own_turns`` depends on them too."""
LISTENING_COLUMN = "speaker_listening_s"
OVERLAP_COLUMN = "speaker_overlap_s"
MAX_LISTENING_S = MAX_OVERLAP_S = 0.7
"""A window may have so much of another voice, such as a short "yes"."""
ROLE_COLUMN = "speaker_role"
SPEAKING_COLUMN = "speaker_speaking_s"
MAX_LISTENER_SPEECH_S = 0.3
"""Somebody who only listens speaks for less time than this."""
LISTENING_REASON = "the person listens to another voice"
OVERLAP_REASON = "two people speak at once"


def describe_other_voice(columns: Mapping[str, Any]) -> str | None:
    """Why the audio of a window with these ledger ``columns`` is not its person's alone. None if it is, or if unknown."""
    if (columns.get(OVERLAP_COLUMN) or 0) > MAX_OVERLAP_S:
        return OVERLAP_REASON
    if (columns.get(LISTENING_COLUMN) or 0) > MAX_LISTENING_S:
        return LISTENING_REASON
    return None


def is_silent_or_listening(role: str | None, speaking_s: float | None) -> bool:
    """Whether a person with these results of the measure is silent, or only listens."""
    return role in ("silent", "listening") and (speaking_s or 0) < MAX_LISTENER_SPEECH_S
