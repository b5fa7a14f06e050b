"""Find the faults of the speech in a training clip for ``--check``.

The speech may be missing, on one channel only, or far too quiet.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import av

from faceloom.curation.audio.channel_activity import ChannelActivity
from faceloom.curation.audio.config import QUIET_DB, TARGET_SPEECH_DB
from faceloom.curation.audio.speech import SOUND_RATE, SPEECH_FILE
from faceloom.curation.audio.voice_search import load_speech_finder
from faceloom.errors import UserError
from faceloom.exports.prompts.words import NO_SPEECH_SENTENCE
from faceloom.exports.targets.rows import Fault
from faceloom.exports.targets.target import Target
from faceloom.video.audio.sound import iter_padded_blocks, list_audio_tracks
from faceloom.video.containers import open_footage
from faceloom.weights.node_models import bring_to_node

_OPTION = "--check"
"""The option that messages name as the reason why the speech detector is needed."""


def prepare_speech_check(target: Target, note: Callable[[str], object]) -> bool:
    """Fetch the speech detector if the model is trained on audio, and return whether clips can be checked for speech.

    Args:
        note: Called with a message if the detector is needed but unavailable.
    """
    if target.uses_audio:
        try:
            bring_to_node({SPEECH_FILE: _OPTION})
        except UserError as error:
            note(f"note: the clips are not checked for speech: {error}")
            return False
    return target.uses_audio


def find_voice_faults(path: Path, name: str, seconds: float, caption: object, *, stereo: bool) -> Iterator[Fault]:
    """Yield the faults of the speech at the start of a file's first audio track.

    Audio that cannot be decoded yields nothing, because other checks report that.

    Args:
        name: What messages call the audio.
        seconds: The duration to examine.
        caption: The clip's caption. If it says that no one speaks, missing speech is not a fault.
        stereo: Whether the trainer keeps both channels. If it mixes them, speech on one channel is not a fault.
    """
    with suppress(av.FFmpegError, ValueError), open_footage(str(path)) as container:
        track, *other_tracks = list_audio_tracks(container)
        start_s = float((track.start_time or 0) * (track.time_base or 0))

        # Read at most two channels, at the detector's sample rate. False says that the file is not treated as several
        # joined recordings.
        blocks = iter_padded_blocks(container, track, start_s, round(seconds * SOUND_RATE), False, SOUND_RATE, 2)
        activity = ChannelActivity.from_audio(blocks, load_speech_finder(_OPTION))

        # `has_speech` marks the audio frames with speech, and `channel` names the channel that alone has the voice.
        # `speech_s` is 0 if there is too little speech to measure `level_db`, its RMS in dB of full scale.
        if not activity.has_speech.any() and NO_SPEECH_SENTENCE not in str(caption):
            remedy = "keep only the track with the voice" if other_tracks else "add the voice, or remove the clip"
            yield Fault(f"{name} has no speech", "learns a face without its voice", remedy)
        if stereo and activity.channel in ("left", "right"):
            problem = f"{name} has the voice only on the {activity.channel} channel"
            yield Fault(problem, "learns a voice on one side only", "copy that channel to both")
        if activity.speech_s and activity.level_db < QUIET_DB:
            problem = f"{name} has speech at only {activity.level_db:.0f} dB"
            yield Fault(problem, "learns a voice that is hard to hear", f"raise the level to {TARGET_SPEECH_DB:.0f} dB")
