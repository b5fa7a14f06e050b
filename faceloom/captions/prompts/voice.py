"""Decide whether the voice in a clip is that of the person shown, or of somebody else.

An uncertain case gives no answer, because a prompt may go on to quote the speech.

The sample's statistics may say for how many seconds the person shown speaks (``speaker_speaking_s``) and listens to
somebody else (:data:`LISTENING_COLUMN`), and what fraction of the audio is speech (``speech_share``). In its
``meta.json``, ``longer`` is a longer span around the sample, from which a long clip can be extracted.
"""

from typing import Any, Literal

from faceloom.captions.measured import MIN_SPEECH_FRACTION, MIN_TALKING_HZ
from faceloom.curation.audio.roles import LISTENING_COLUMN, MAX_LISTENING_S
from faceloom.curation.audio.transcript import Transcript

VoiceOwner = Literal["own", "other"]
"""Whose voice is heard: that of the person shown (``own``), or of somebody else (``other``)."""

_MIN_SPEECH_S = 1.0
"""How long somebody must speak for the voice to be attributed, if the speaker was measured."""
_MAX_LISTENER_SPEECH_S = 0.2
"""How long the person shown may speak and still count as a listener."""
_MAX_LISTENER_LIPS_HZ = 0.5
"""How often per second a listener's lips may open. Somebody whose lips move more may be speaking without being heard."""


def identify_voice(
    meta: dict[str, Any], seconds: float, transcript: Transcript | None, lips_hz: float
) -> VoiceOwner | None:
    """Return whose voice is heard in the first ``seconds`` of a sample, or None if nobody speaks or it is uncertain.

    Args:
        meta: The sample's ``meta.json``.
        transcript: The sample's transcript, if it has one.
        lips_hz: How often per second the lips open during that time.
    """
    statistics = meta["statistics"]
    start_s = meta["pts_s"][0]
    are_lips_talking = lips_hz >= MIN_TALKING_HZ

    # The transcript has the source's times, so undo the shift by which curation has corrected the sync. Its
    # `reliable_text` is "" only if it is known that nobody speaks, and None if it cannot be relied on.
    if transcript is not None:
        audio_start_s = start_s - meta.get("audio_moved_ms", 0) / 1000
        if transcript.between(audio_start_s, audio_start_s + seconds).reliable_text == "":
            return None

    # Without the speaker's statistics, rely on the lips and on the amount of speech.
    speaking_s = statistics.get("speaker_speaking_s")
    listening_s = statistics.get(LISTENING_COLUMN)
    if speaking_s is None or listening_s is None:
        return "own" if are_lips_talking and statistics.get("speech_share", 1.0) >= MIN_SPEECH_FRACTION else None

    # The statistics cover the sample's whole span, and the speech may lie in the part that the clip omits.
    last_s = meta["longer"]["pts_s"][-1] if "longer" in meta else meta["pts_s"][meta["n_valid"] - 1]
    omitted_s = max(0.0, last_s - start_s - seconds)

    # The voice is the person's own if they speak more than they listen, and some of that is within the clip: either
    # their lips show it, or enough speech remains even if the omitted time was all speech.
    if (
        speaking_s >= _MIN_SPEECH_S
        and speaking_s > listening_s
        and (are_lips_talking or speaking_s - omitted_s >= _MIN_SPEECH_S)
    ):
        return "own"
    # "Someone else speaks" must not contradict a prompt that quotes the words as the person's own. An export quotes no
    # words if the other voice lasts longer than MAX_LISTENING_S, so require at least that.
    is_listening = listening_s - omitted_s > max(_MIN_SPEECH_S, MAX_LISTENING_S)
    return (
        "other" if is_listening and speaking_s <= _MAX_LISTENER_SPEECH_S and lips_hz <= _MAX_LISTENER_LIPS_HZ else None
    )
