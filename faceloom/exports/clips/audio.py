"""Read the audio of an exported clip from its source, and write it as a WAV file.

The target's ``track`` is the sample rate and channel count of the video's audio, and ``uses_audio`` says whether the
model trains on audio. ``delay`` is the number of frames by which the WAV file starts after the video.
"""

import wave
from pathlib import Path
from typing import Literal, cast

import numpy as np
from numpy.typing import NDArray

from faceloom.curation.audio.speech import SOUND_RATE
from faceloom.exports.clips.takes import ClipSpec
from faceloom.exports.targets.target import Target
from faceloom.exports.timeline import UnfitError
from faceloom.storage.whole_files import replacement
from faceloom.video.audio.mixing import SILENCE_AMPLITUDE, peak_amplitude
from faceloom.video.audio.voice_reader import read_voice_audio
from faceloom.video.audio.voice_source import VoiceSource


def read_audio_track(spec: ClipSpec, target: Target) -> NDArray[np.float32] | None:
    """Return the audio to embed in a clip's video, ``[channels, N]``, or None if the video gets no audio."""
    return None if target.track is None else _read_sound(spec, target, 0, *target.track)


def _read_sound(
    spec: ClipSpec, target: Target, delay: int, sample_rate: int, channels: int
) -> NDArray[np.float32] | None:
    """Read a clip's audio as ``[channels, N]``, exactly as long as the video.

    Args:
        delay: How many frames after the video's start the audio begins.

    Returns:
        The audio, or None if it is absent or silent and is not required.

    Raises:
        UnfitError: If the audio is absent or silent, but the model trains on it or the clip is to show a silent
            person.
    """
    fps = target.fps
    probed = spec.probed
    audio_status = spec.meta["audio"]
    sound = None
    # An exported clip may be longer than its sample, and have audio outside the sample's time.
    if audio_status == "kept" or (audio_status == "none" and probed.has_audio and "longer" in spec.meta):
        start_s = spec.sound_start_s + delay / fps
        max_channels = cast(Literal[1, 2], channels)
        sound = read_voice_audio(
            probed, VoiceSource.from_meta(spec.meta), start_s, spec.frames / fps, sample_rate, max_channels
        )
    if sound is None or peak_amplitude(sound) <= SILENCE_AMPLITUDE:
        # A muted track does not prove that the person is silent.
        if not (target.uses_audio or spec.kept.silence):
            return None
        raise UnfitError("its sound could not be decoded" if audio_status == "unreadable" else "has no sound")
    return np.broadcast_to(sound, (channels, sound.shape[1]))


def write_sound(path: Path, spec: ClipSpec, target: Target) -> None:
    """Write a clip's audio as a mono WAV file at 16 kHz, if there is any."""
    if (sound := _read_sound(spec, target, target.delay, SOUND_RATE, 1)) is not None:
        write_wav(path, sound, SOUND_RATE)


def write_wav(path: Path, sound: NDArray[np.float32], sample_rate: int) -> None:
    """Write ``sound[channels, N]`` as a 16-bit WAV file."""
    pcm = np.clip(np.round(sound.T * 32767), -32768, 32767).astype("<i2")
    with replacement(path) as stream, wave.open(stream, "wb") as writer:
        writer.setnchannels(len(sound))
        writer.setsampwidth(2)
        writer.setframerate(sample_rate)
        writer.writeframes(pcm.tobytes())
