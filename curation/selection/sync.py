"""Decide whether the audio of a window is shifted to match the lips."""

from faceloom.curation.config import CurationConfig
from faceloom.curation.selection.candidates import Candidate

_MIN_CORRECTED_OFFSET_MS = 80
"""The smallest offset between lips and audio that is corrected.

With this limit and :data:`_MIN_SYNC_GAIN`, no audio that was already in sync was shifted in a test on 76 windows of
talking people, each 4 s long.
"""
_MIN_SYNC_GAIN = 0.3
"""The ``sync_gain`` (how well lips and audio match) from which an offset is trusted.

SyncNet reports an offset only with a higher gain than this, so its offsets are always trusted.
"""


def get_audio_delay_ms(window: Candidate, config: CurationConfig) -> float:
    """Return the delay that puts the window's audio in sync with the lips, or 0 if the audio is left unchanged.

    A negative delay moves the audio earlier. With ``sound.fix_sync``, an offset is corrected if it is both trusted and
    noticeable, or if it exceeds ``sound.max_unfixed_ms``.
    """
    # The measures report these statistics. If they have not run or found no offset, nothing is shifted.
    offset_ms, gain = (window.statistics.get(name, 0.0) for name in ("sync_offset_ms", "sync_gain"))
    is_large = config.sound.max_unfixed_ms is not None and abs(offset_ms) > config.sound.max_unfixed_ms
    return offset_ms if config.sound.fix_sync and (is_clear_offset(offset_ms, gain) or is_large) else 0.0


def is_clear_offset(offset_ms: float, gain: float, min_offset_ms: float | None = None) -> bool:
    """Return whether an offset is large enough to correct, and lips and audio match well enough to trust it.

    Args:
        min_offset_ms: The smallest offset to correct. By default, it is the smallest that viewers notice.
    """
    return gain >= _MIN_SYNC_GAIN and abs(offset_ms) >= (min_offset_ms or _MIN_CORRECTED_OFFSET_MS)
