"""Decides whether the audio of a window is shifted to fit the lips."""

from faceloom.curation._select.candidates import Candidate
from faceloom.curation.config import CurationConfig

# The smallest delay between lips and sound that is taken out, and how well they must go together. In 76 windows of 4 s of
# people who talk, no sound was moved that was in time.
_LEAST_FIXED_MS = 80
_SURE_GAIN = 0.3  # SyncNet's delays all have more


def get_audio_delay_ms(window: Candidate, config: CurationConfig) -> float:
    """How much later the sound of ``window`` must come to be in time with the lips; 0 if it stays as it is."""
    offset_ms, gain = (window.statistics.get(name, 0.0) for name in ("sync_offset_ms", "sync_gain"))
    sure = gain >= _SURE_GAIN and abs(offset_ms) >= _LEAST_FIXED_MS
    large = config.sound.max_unfixed_ms is not None and abs(offset_ms) > config.sound.max_unfixed_ms
    return offset_ms if config.sound.fix_sync and (sure or large) else 0.0
