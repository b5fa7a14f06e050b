"""Find which audio file, track, channel and gain carry the voice in a shot.

The answer, a :class:`VoiceSource`, is cached in the store, so that selection can be repeated without the footage.
"""

import pyarrow as pa

from faceloom.curation.analysis.store.cache import AnalysisStore, AnalysisTable, NotAnalysed
from faceloom.curation.audio.config import VoiceConfig
from faceloom.curation.audio.speech import SPEECH_FILE
from faceloom.curation.audio.voice_search import VOICE_KEY, find_voice, load_speech_finder
from faceloom.video.audio.voice_source import VoiceSource
from faceloom.video.probe import Probe
from faceloom.weights.models import sha256_of

HEARINGS: AnalysisTable[VoiceSource] = AnalysisTable(
    "hearings",
    1,
    {"from_file": pa.bool_(), "track": pa.int32(), "channel": pa.string(), "gain_db": pa.float64()},
    vars,
    lambda row: VoiceSource(row["from_file"], row["track"], row["channel"], row["gain_db"]),
)
"""The table of the store that holds the voice source of each shot. Its stored name is ``hearings``."""


def resolve_voice_source(
    store: AnalysisStore, config: VoiceConfig, probed: Probe, start_s: float, duration_s: float
) -> VoiceSource:
    """Return the voice source of the shot that starts at ``start_s``, from the store if possible.

    The default source, which reads the video's audio unchanged, is returned if ``voice.find`` is off or there is no
    audio. It is also the guess if the store has neither a result nor access to the footage.
    """
    if not (config.find and probed.has_audio):
        return VoiceSource()

    # These inputs are the cache key. ``SPEECH_FILE`` is the model that detects speech.
    inputs = [start_s, duration_s, config.quiet_db, sha256_of(SPEECH_FILE)]
    try:
        return store.get(
            HEARINGS, inputs, lambda: find_voice(probed, start_s, duration_s, config, load_speech_finder(VOICE_KEY))
        )
    except NotAnalysed:
        return VoiceSource()
