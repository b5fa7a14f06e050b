"""Find which audio file, track, channel and gain carry the voice in each shot of a video.

The answer, a :class:`VoiceSource`, is cached in the store, so that selection can be repeated without the footage.
"""

import pyarrow as pa

from faceloom.curation.analysis.migrations import adopt_former_voice_source
from faceloom.curation.analysis.store.cache import AnalysisStore, AnalysisTable, NotAnalysed
from faceloom.curation.audio.config import VoiceConfig
from faceloom.curation.audio.speech import SPEECH_FILE
from faceloom.curation.audio.voice_search import VOICE_KEY, VoiceSearch, load_speech_finder
from faceloom.record_types import Row
from faceloom.video.audio.voice_source import VoiceSource
from faceloom.video.probe import Probe
from faceloom.weights.models import sha256_of


def _decode_voice_source(row: Row) -> VoiceSource:
    """Convert a row of :data:`HEARINGS` back into a voice source."""
    inputs = tuple(row["inputs"].tolist())
    return VoiceSource(row["from_file"], row["track"], row["channel"], row["gain_db"], inputs, row["lag_ms"])


HEARINGS: AnalysisTable[VoiceSource] = AnalysisTable(
    "hearings",
    3,
    {
        "from_file": pa.bool_(),
        "track": pa.int32(),
        "channel": pa.string(),
        "gain_db": pa.float64(),
        "inputs": pa.list_(pa.int32()),
        "lag_ms": pa.int32(),
    },
    vars,
    _decode_voice_source,
)
"""The table of the store that holds the voice source of each shot. Its stored name is ``hearings``."""


class StoredVoiceSearch:
    """The search for the voice in one video, with its results cached in the store.

    Args:
        prefers_file: Whether the user has asked for the video's audio file. This is part of the cache key.
    """

    def __init__(self, store: AnalysisStore, config: VoiceConfig, *, prefers_file: bool) -> None:
        self._store = store
        self._config = config
        self._prefers_file = prefers_file
        self._search: VoiceSearch | None = None

    def resolve(self, probed: Probe, start_s: float, duration_s: float) -> VoiceSource:
        """Return the voice source of the shot that starts at ``start_s``, from the store if possible.

        The default source, which reads the video's audio unchanged, is returned if ``voice.find`` is off or there is no
        audio. It is also the guess if the store has neither a result nor access to the footage.
        """
        if not (self._config.find and probed.has_audio):
            return VoiceSource()

        def find_voice() -> VoiceSource:
            self._search = self._search or VoiceSearch(probed, self._config, load_speech_finder(VOICE_KEY))
            return self._search.find(start_s, duration_s)

        # These inputs are the cache key. ``SPEECH_FILE`` is the model that detects speech.
        inputs = [start_s, duration_s, self._config.quiet_db, sha256_of(SPEECH_FILE), self._prefers_file]
        adopt_former_voice_source(self._store, HEARINGS, inputs)
        try:
            return self._store.get(HEARINGS, inputs, find_voice)
        except NotAnalysed:
            return VoiceSource()
