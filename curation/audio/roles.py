"""Interpret the results of the measure ``speaker``, which finds out who speaks in a window.

The results are columns of the ledger. This module names these columns, and decides from them whether a window has
another voice than that of its person.
"""

from collections.abc import Mapping
from typing import Any

SPEAKER_MEASURE = "speaker"
TURNS_REVISION = 2
"""The version of the algorithm that finds who speaks when. Increase it if the same footage gives different results.
``sound.own_turns`` depends on it too.
"""
LISTENING_COLUMN = "speaker_listening_s"
OVERLAP_COLUMN = "speaker_overlap_s"
MAX_LISTENING_S = MAX_OVERLAP_S = 0.7
"""How much of another voice is tolerated in a window, for example a short "yes"."""
ROLE_COLUMN = "speaker_role"
SPEAKING_COLUMN = "speaker_speaking_s"
MAX_LISTENER_SPEECH_S = 0.3
"""A person counts as only listening if they speak for less than this time."""
LISTENING_REASON = "the person listens to another voice"
OVERLAP_REASON = "two people speak at once"
_MIN_SPEECH_S = 0.5
"""A window with less speech than this counts as having none."""
_MIN_ROLE_FRACTION = 2 / 3
"""The fraction of the speech during which the person must speak, or listen, to be given that role."""


def choose_role(speech_s: float, speaking_s: float, listening_s: float, moving_fraction: float) -> str | None:
    """Return ``speaking``, ``listening`` or ``silent`` for a time span, or None if it has none of these roles.

    Args:
        speech_s: For how long anybody speaks.
        moving_fraction: The fraction of the span in which the person's lips move as in speech.
    """
    if speech_s < _MIN_SPEECH_S:
        # If the lips move, the voice may have been muted or missed by the detector, so the role is unknown.
        return "silent" if moving_fraction < 0.5 else None
    if speaking_s >= _MIN_ROLE_FRACTION * speech_s:
        return "speaking"
    return "listening" if listening_s >= _MIN_ROLE_FRACTION * speech_s and listening_s > MAX_LISTENING_S else None


def describe_other_voice(columns: Mapping[str, Any]) -> str | None:
    """Return why a window's audio has another voice than its person's, or None if that is unknown, or lasts no longer
    than :data:`MAX_OVERLAP_S` and :data:`MAX_LISTENING_S` allow.

    Args:
        columns: The window's values in the ledger, by column name.
    """
    if (columns.get(OVERLAP_COLUMN) or 0) > MAX_OVERLAP_S:
        return OVERLAP_REASON
    if (columns.get(LISTENING_COLUMN) or 0) > MAX_LISTENING_S:
        return LISTENING_REASON
    return None


def is_silent_or_listening(role: str | None, speaking_s: float | None) -> bool:
    """Return whether a person is silent or only listens, given the results ``role`` and ``speaking_s`` of the measure
    ``speaker``.

    Args:
        role: ``speaking``, ``listening`` or ``silent``, or None if it could not be judged.
        speaking_s: For how long the person speaks in the window. A listener may still say a few words, so this is
            checked too.
    """
    return role in ("silent", "listening") and (speaking_s or 0) < MAX_LISTENER_SPEECH_S
