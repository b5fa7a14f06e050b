"""Finds what is wrong with the voice in a trainer's clip: none at all, on one channel, or far too quiet."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import av

from faceloom.curation._audio.finding import QUIET_DB, TARGET_SPEECH_DB, ChannelActivity, load_speech_finder
from faceloom.curation._audio.speech import SOUND_RATE, SPEECH_FILE
from faceloom.curation.footage._soundtrack.sound import iter_padded_blocks, list_audio_tracks
from faceloom.curation.footage.containers import open_footage
from faceloom.errors import UserError
from faceloom.exports._prompts.words import NO_SPEECH_SENTENCE
from faceloom.exports.rows import Fault
from faceloom.exports.targets import Target
from faceloom.weights.node_models import bring_to_node

_OPTION = "--check"


def prepare_speech_check(target: Target, note: Callable[[str], object]) -> bool:
    """Whether the model trains on audio, and the detector can be had. If it cannot, ``note`` gets a line."""
    if target.hears:
        try:
            bring_to_node({SPEECH_FILE: _OPTION})
        except UserError as error:
            note(f"note: no clip is searched for speech: {error}")
            return False
    return target.hears


def find_voice_faults(path: Path, name: str, seconds: float, caption: object, *, stereo: bool) -> Iterator[Fault]:
    """Faults in the first ``seconds`` of the track that a trainer takes from ``path``, which is called ``name``.

    A trainer that does not hear ``stereo`` mixes the channels. Audio that cannot be read is a fault that others report.
    """
    with suppress(av.FFmpegError, ValueError), open_footage(str(path)) as container:
        track, *others = list_audio_tracks(container)
        start_s = float((track.start_time or 0) * (track.time_base or 0))
        blocks = iter_padded_blocks(container, track, start_s, round(seconds * SOUND_RATE), False, SOUND_RATE, 2)
        found = ChannelActivity.from_audio(blocks, load_speech_finder(_OPTION))
        if not found.spoken.any() and NO_SPEECH_SENTENCE not in str(caption):
            remedy = "keep only the track with the voice" if others else "add the voice, or remove the clip"
            yield Fault(f"{name} has no speech", "learns a face without its voice", remedy)
        if stereo and found.channel in ("left", "right"):
            what = f"{name} has the voice only on the {found.channel} channel"
            yield Fault(what, "learns a voice in one ear", "copy that channel to both")
        if found.speech_s and found.level_db < QUIET_DB:
            what = f"{name} has speech at {found.level_db:.0f} dB"
            yield Fault(what, "learns a voice that is hard to hear", f"turn it up to {TARGET_SPEECH_DB:.0f} dB")
