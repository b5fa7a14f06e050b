"""Who is known to speak in a clip. What is not certain is left unsaid, since a prompt may go on to quote the speech."""

from typing import Any, Literal

from faceloom.curation._audio.roles import LISTENING_COLUMN, MAX_LISTENING_S
from faceloom.curation._audio.said import Transcript
from faceloom.managing.captions.measured import _MIN_SPEECH_FRACTION, _MIN_TALKING_HZ

VoiceOwner = Literal["own", "other"]

_LEAST_S = 1.0
_AT_MOST_S = 0.2
"""Of a listener's own speech."""
_STILL_HZ = 0.5
"""A listener's lips open at most so often. One whose lips move may speak without being heard."""


def identify_voice(meta: dict[str, Any], seconds: float, said: Transcript | None, lips_hz: float) -> VoiceOwner | None:
    """Whose voice is heard in the first ``seconds`` of the sample with this ``meta.json``; None if that is not known.

    ``lips_hz`` is how often the lips open in that time.
    """
    statistics = meta["statistics"]
    start_s = meta["pts_s"][0]
    lips_talk = lips_hz >= _MIN_TALKING_HZ
    if said is not None:
        heard_s = start_s - meta.get("audio_moved_ms", 0) / 1000
        if said.between(heard_s, heard_s + seconds).reliable_text == "":
            return None
    speaking_s = statistics.get("speaker_speaking_s")
    listening_s = statistics.get(LISTENING_COLUMN)
    if speaking_s is None or listening_s is None:
        return "own" if lips_talk and statistics.get("speech_share", 1.0) >= _MIN_SPEECH_FRACTION else None
    # The statistics are those of the whole window, and the speech may lie in the part that the clip lacks.
    last_s = meta["longer"]["pts_s"][-1] if "longer" in meta else meta["pts_s"][meta["n_valid"] - 1]
    unseen_s = max(0.0, last_s - start_s - seconds)
    if speaking_s >= _LEAST_S and speaking_s > listening_s and (lips_talk or speaking_s - unseen_s >= _LEAST_S):
        return "own"
    # Beyond MOST_LISTENING_S, no prompt quotes the words as the person's.
    listens = listening_s - unseen_s > max(_LEAST_S, MAX_LISTENING_S)
    return "other" if listens and speaking_s <= _AT_MOST_S and lips_hz <= _STILL_HZ else None
