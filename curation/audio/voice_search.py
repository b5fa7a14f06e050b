"""Find the file, audio track and channel that hold the voice in a shot, and the gain it needs.

Speech is detected on both channels of each track. The likeliest track wins, among those that have nearly the most
speech and are not much quieter than the loudest. An audio *frame* is 32 ms, the speech detector's resolution.

The *likeliest* track is the first in the order of :func:`list_voice_sources`, which lists the tracks of the video and
of its separate audio file, if it has one. Within a file, the track that players choose by default comes first.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache

import av
import numpy as np

from faceloom.curation.audio.config import TARGET_SPEECH_DB, VoiceConfig
from faceloom.curation.audio.speech import FRAME_S, SOUND_RATE, SPEECH, SPEECH_FILE, SpeechFinder
from faceloom.video.audio.mixing import SILENCE_AMPLITUDE, peak_amplitude
from faceloom.video.audio.voice_reader import iter_voice_blocks, list_voice_sources
from faceloom.video.audio.voice_source import Channel, VoiceSource
from faceloom.video.mp4 import AUDIO_RATE
from faceloom.video.probe import Probe
from faceloom.weights.models import model_path

VOICE_KEY = "voice.find"
"""The config key that enables this search."""

_MAX_PEAK_DB = -2.0
"""The highest peak after amplification. It leaves headroom, because resampling and AAC overshoot."""
_MAX_GAIN_DB = 40.0
_FRAME_SAMPLES = round(FRAME_S * SOUND_RATE)
_CHUNK_SAMPLES = 512 * _FRAME_SAMPLES
"""The approximate length of the chunks that are amplified by one common gain for the speech detector."""
_MIN_SPEECH_S = 0.5
"""Less speech than this may be a mistake of the detector."""
_MIN_EXCLUSIVE_SPEECH_S = 0.25
"""How much speech a channel must have alone to count as a separate voice. This is about one word."""
_CROSSTALK_POWER_RATIO = 10 ** (-12 / 10)
"""Speech with less than this fraction of the other channel's power is crosstalk from that channel."""
_MIN_STEREO_FRACTION = 0.25
"""If at least this fraction of the speech is on both channels, they are ordinary stereo and stay unchanged."""
_MIN_RELATIVE_SPEECH = 0.6
"""A track is eligible if it has at least this fraction of the speech of the track that has the most."""
_BLEED_DB = 15.0
"""Speech that is more than this far below the loudest eligible track is treated as bleed from another microphone."""


@dataclass(frozen=True, eq=False)
class ChannelActivity:
    """The speech on the left and the right channel of a track, in N audio frames.

    Attributes:
        has_speech: Whether there is speech, bool ``[2, N]``.
        power: The mean square of the samples, ``[2, N]``.
    """

    has_speech: np.ndarray
    power: np.ndarray

    @classmethod
    def from_audio(cls, blocks: Iterable[np.ndarray], finder: SpeechFinder) -> "ChannelActivity":
        """Detect the speech on each channel of audio that comes in blocks of float32 ``[1 or 2, n]`` at 16 kHz."""
        speech_chunks = [np.zeros((2, 0), bool)]
        power_chunks = [np.zeros((2, 0))]
        for chunk in _iter_chunks(blocks):
            power_chunks.append(np.square(chunk).reshape(2, -1, _FRAME_SAMPLES).mean(axis=2))
            if peak_amplitude(chunk) <= SILENCE_AMPLITUDE:
                speech_chunks.append(np.zeros(power_chunks[-1].shape, bool))
                continue
            # Amplify the chunk, because the detector misses quiet speech.
            gain_db = np.clip(TARGET_SPEECH_DB - _power_to_db(power_chunks[-1].mean(axis=1).max()), 0, _MAX_GAIN_DB)
            left, right = (chunk * np.float32(10 ** (gain_db / 20))).clip(-1, 1)

            # Run the detector only once if the two channels are nearly identical.
            is_mono = np.square(left - right).sum() <= 0.01 * np.square(left).sum()
            speech_masks = [
                finder.probabilities([channel[None]]) >= SPEECH for channel in ([left] if is_mono else [left, right])
            ]
            speech_chunks.append(np.stack([speech_masks[0], speech_masks[-1]]))
        return cls(np.concatenate(speech_chunks, axis=1), np.concatenate(power_chunks, axis=1))

    @property
    def speech_s(self) -> float:
        """How long there is speech on either channel; 0 if that is too short to be reliable."""
        seconds = float(self.has_speech.any(axis=0).sum()) * FRAME_S
        return seconds if seconds >= _MIN_SPEECH_S else 0.0

    @property
    def level_db(self) -> float:
        """The RMS of the speech on the louder channel, in dB of full scale. It is defined only if there is speech."""
        return _power_to_db((self.power * self.has_speech).max(axis=0)[self.has_speech.any(axis=0)].mean())

    @property
    def channel(self) -> Channel | None:
        """The channel that alone has the voice, or ``both`` if each has a voice of its own. None for ordinary stereo,
        or without speech.
        """
        # Reversing the first axis swaps the channels, so ``[::-1]`` gives the values of the other channel.
        is_crosstalk = self.has_speech[::-1] & (self.power < _CROSSTALK_POWER_RATIO * self.power[::-1])
        left, right = has_voice = self.has_speech & ~is_crosstalk
        if not self.speech_s or (left & right).sum() >= _MIN_STEREO_FRACTION * (left | right).sum():
            return None

        # Measure for how long each channel is both the only one with a voice and the louder one.
        exclusive_s = (has_voice & ~has_voice[::-1] & (self.power > self.power[::-1])).sum(axis=1) * FRAME_S
        if exclusive_s.min() >= _MIN_EXCLUSIVE_SPEECH_S:
            return "both"
        return "left" if left.sum() > right.sum() else "right"


@cache
def load_speech_finder(wanted_by: str) -> SpeechFinder:
    """Load the speech detector, or return it from a cache. Raises :class:`UserError` if this machine lacks the model.

    Args:
        wanted_by: The setting that needs the detector, for the error message.
    """
    return SpeechFinder(model_path(SPEECH_FILE, wanted_by))


def find_voice(
    probed: Probe, start_s: float, duration_s: float, config: VoiceConfig, finder: SpeechFinder
) -> VoiceSource:
    """Return the file, track, channel and gain with which to read the voice in a time span of a video.

    If no speech is found, the audio of the likeliest file is read unchanged. The result's ``from_file`` says whether
    that is the separate audio file rather than the video.

    Args:
        probed: The metadata of the video.
        finder: The speech detector.
    """

    def read_blocks(source: VoiceSource, rate: int = SOUND_RATE) -> Iterator[np.ndarray]:
        return iter_voice_blocks(probed, source, start_s, duration_s, rate)

    tracks = list_voice_sources(probed)
    activities = {}
    for source in tracks:
        with suppress(av.FFmpegError, ValueError):  # Skip a track that cannot be decoded.
            if (activity := ChannelActivity.from_audio(read_blocks(source), finder)).speech_s:
                activities[source] = activity
    if not activities:
        return VoiceSource(from_file=bool(tracks) and tracks[0].from_file)

    # The tracks are ordered by likelihood. Take the first whose speech is long enough and loud enough.
    max_speech_s = max(activity.speech_s for activity in activities.values())
    activities = {
        source: activity
        for source, activity in activities.items()
        if activity.speech_s >= _MIN_RELATIVE_SPEECH * max_speech_s
    }
    loudest_db = max(activity.level_db for activity in activities.values())
    source, activity = next(item for item in activities.items() if item[1].level_db >= loudest_db - _BLEED_DB)
    source = replace(source, channel=activity.channel)

    # Amplify quiet speech, as far as its peaks allow.
    if config.quiet_db is None or activity.level_db >= config.quiet_db:
        return source

    # Find the peak at the sample rate of stored and exported audio, rather than at the detector's 16 kHz.
    headroom_db = _MAX_PEAK_DB - _power_to_db(max(map(peak_amplitude, read_blocks(source, AUDIO_RATE))) ** 2)
    return replace(
        source, gain_db=round(max(0.0, min(TARGET_SPEECH_DB - activity.level_db, headroom_db, _MAX_GAIN_DB)), 1)
    )


def _iter_chunks(blocks: Iterable[np.ndarray]) -> Iterator[np.ndarray]:
    """Regroup blocks of audio into stereo chunks ``[2, n]`` of whole frames, each about :data:`_CHUNK_SAMPLES` long.

    Mono is duplicated. The last chunk may be shorter, and an incomplete last frame is dropped.
    """
    pending_blocks: list[np.ndarray] = []
    num_pending = 0
    for block in blocks:
        pending_blocks.append(block[[0, -1]])
        num_pending += block.shape[1]
        if num_pending >= _CHUNK_SAMPLES:
            samples = np.concatenate(pending_blocks, axis=1)
            chunk_length = num_pending - num_pending % _FRAME_SAMPLES
            yield samples[:, :chunk_length]
            pending_blocks = [samples[:, chunk_length:]]
            num_pending = num_pending - chunk_length
    if num_pending >= _FRAME_SAMPLES:
        yield np.concatenate(pending_blocks, axis=1)[:, : num_pending - num_pending % _FRAME_SAMPLES]


def _power_to_db(power: float) -> float:
    """Convert a power to dB, with a floor of -200 dB."""
    return float(10 * np.log10(max(power, 1e-20)))
