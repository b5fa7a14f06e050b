"""Detect the speech on each channel of some audio, and tell a channel's own voice from crosstalk.

An audio *frame* is 32 ms, the speech detector's resolution.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

import numpy as np

from faceloom.curation.audio.config import MAX_GAIN_DB, TARGET_SPEECH_DB
from faceloom.curation.audio.speech import FRAME_S, SOUND_RATE, SPEECH, SpeechFinder
from faceloom.video.audio.mixing import SILENCE_AMPLITUDE, peak_amplitude
from faceloom.video.audio.voice_source import Channel

_FRAME_SAMPLES = round(FRAME_S * SOUND_RATE)
_CHUNK_SAMPLES = 512 * _FRAME_SAMPLES
"""The approximate length of the chunks that are amplified by one common gain for the speech detector."""
_MIN_SPEECH_S = 0.5
"""Less speech than this may be a mistake of the detector."""
_MIN_EXCLUSIVE_SPEECH_S = 0.25
"""How much speech a channel must have alone to count as a separate voice. This is about one word."""
_CROSSTALK_DB = 12.0
"""Speech that is this far below the other channel is crosstalk from that channel."""
_MIN_STEREO_FRACTION = 0.25
"""If at least this fraction of the speech is on both channels, they are ordinary stereo and stay unchanged."""
_MIN_RIVAL_FRACTION = 0.55
"""A dub or a commentary overlaps at least this fraction of the original speech."""
_MIN_CROSSTALK_CORRELATION = 0.4
"""If the levels of two channels rise and fall together with this correlation, both have the same speech."""
_FLOOR_POWER = 1e-9
"""Added before a logarithm, so that the step out of digital silence does not outweigh all others."""
_MATCHED_CROSSTALK_DB = 6.0
"""The value of :data:`_CROSSTALK_DB` for microphones whose levels have been matched."""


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
        return cls._concat([cls._from_chunk(chunk, finder) for chunk in _iter_chunks(blocks)])

    @classmethod
    def from_inputs(
        cls, blocks: Iterable[np.ndarray], num_inputs: int, finder: SpeechFinder
    ) -> list["ChannelActivity"]:
        """Detect the speech on each row of blocks ``[num_inputs, n]``, as if each were a mono track."""
        chunks = [[cls._from_chunk(row[None], finder) for row in chunk] for chunk in _iter_chunks(blocks)]
        return [cls._concat([chunk[index] for chunk in chunks]) for index in range(num_inputs)]

    @classmethod
    def _from_chunk(cls, chunk: np.ndarray, finder: SpeechFinder) -> "ChannelActivity":
        """Detect the speech in whole frames of audio, ``[1 or 2, n]``."""
        chunk = chunk[[0, -1]]
        power = np.square(chunk).reshape(2, -1, _FRAME_SAMPLES).mean(axis=2)
        if peak_amplitude(chunk) <= SILENCE_AMPLITUDE:
            return cls(np.zeros(power.shape, bool), power)

        # Amplify the chunk, because the detector misses quiet speech.
        gain_db = np.clip(TARGET_SPEECH_DB - power_to_db(power.mean(axis=1).max()), 0, MAX_GAIN_DB)
        left, right = (chunk * np.float32(10 ** (gain_db / 20))).clip(-1, 1)

        # Run the detector only once if the two channels are nearly identical.
        is_mono = np.square(left - right).sum() <= 0.01 * np.square(left).sum()
        masks = [finder.probabilities([channel[None]]) >= SPEECH for channel in ([left] if is_mono else [left, right])]
        return cls(np.stack([masks[0], masks[-1]]), power)

    @classmethod
    def _concat(cls, chunks: Sequence["ChannelActivity"]) -> "ChannelActivity":
        """Join the results of consecutive chunks."""
        return cls(
            np.concatenate([np.zeros((2, 0), bool), *(chunk.has_speech for chunk in chunks)], axis=1),
            np.concatenate([np.zeros((2, 0)), *(chunk.power for chunk in chunks)], axis=1),
        )

    def amplify(self, gain_db: float) -> "ChannelActivity":
        """Return the activity of the same audio at another level."""
        return ChannelActivity(self.has_speech, self.power * 10 ** (gain_db / 10))

    def add(self, other: "ChannelActivity") -> "ChannelActivity":
        """Return the activity of the sum of this audio and another of the same length."""
        return ChannelActivity(self.has_speech | other.has_speech, self.power + other.power)

    def pair_with(self, other: "ChannelActivity") -> "ChannelActivity":
        """Return the activity of a track that has this audio on the left, and another of the same length on the right."""
        return ChannelActivity(
            np.stack([self.has_speech.any(axis=0), other.has_speech.any(axis=0)]),
            np.stack([self.power.max(axis=0), other.power.max(axis=0)]),
        )

    @property
    def num_speech_frames(self) -> int:
        """The number of frames with speech on either channel."""
        return int(self.has_speech.any(axis=0).sum())

    @property
    def speech_s(self) -> float:
        """How long there is speech on either channel; 0 if that is too short to be reliable."""
        seconds = self.num_speech_frames * FRAME_S
        return seconds if seconds >= _MIN_SPEECH_S else 0.0

    @property
    def level_db(self) -> float:
        """The RMS of the speech on the louder channel, in dB of full scale. It is defined only if there is speech."""
        return power_to_db((self.power * self.has_speech).max(axis=0)[self.has_speech.any(axis=0)].mean())

    @property
    def channel(self) -> Channel | None:
        """The channel that alone has the voice, or ``both`` if each has a voice of its own. None for ordinary stereo,
        or without speech.
        """
        left, right = has_voice = self._remove_crosstalk(_CROSSTALK_DB)
        if not self.speech_s or (left & right).sum() >= _MIN_STEREO_FRACTION * (left | right).sum():
            return None
        if self._find_exclusive_frames(has_voice).sum(axis=1).min() * FRAME_S >= _MIN_EXCLUSIVE_SPEECH_S:
            return "both"
        return "left" if left.sum() > right.sum() else "right"

    @property
    def has_rival_voices(self) -> bool:
        """Whether the right channel has other speech during most of the left's, as a dub or a commentary does."""
        is_shared = self.has_speech.all(axis=0)
        if is_shared.sum() < _MIN_RIVAL_FRACTION * self.has_speech[0].sum():
            return False
        first, second = np.diff(np.log(self.power + _FLOOR_POWER))[:, is_shared[1:]]
        return bool(first @ second < _MIN_CROSSTALK_CORRELATION * np.linalg.norm(first) * np.linalg.norm(second))

    def has_second_voice(self, min_level_db: float) -> bool:
        """Return whether the right channel has speech of this level that the left lacks. Their usual levels must be 0 dB."""
        is_exclusive = self._find_exclusive_frames(self._remove_crosstalk(_MATCHED_CROSSTALK_DB))[1]
        is_own_voice = is_exclusive & (self.power[1] > 10 ** (min_level_db / 10))
        return float(is_own_voice.sum()) * FRAME_S >= _MIN_EXCLUSIVE_SPEECH_S

    @property
    def is_lopsided(self) -> bool:
        """Whether one channel is far louder than the other, as in no ordinary stereo."""
        quieter, louder = np.sort(self.power.sum(axis=1))
        return bool(quieter < louder * 10 ** (-_CROSSTALK_DB / 10))

    def _remove_crosstalk(self, crosstalk_db: float) -> np.ndarray:
        """Return where each channel has speech that is not this many dB below the other's, bool ``[2, N]``."""
        # Reversing the first axis swaps the channels, so ``[::-1]`` gives the values of the other channel.
        is_crosstalk = self.has_speech[::-1] & (self.power < 10 ** (-crosstalk_db / 10) * self.power[::-1])
        return np.asarray(self.has_speech & ~is_crosstalk)

    def _find_exclusive_frames(self, has_voice: np.ndarray) -> np.ndarray:
        """Return where each channel is both the only one with a voice and the louder one, bool ``[2, N]``."""
        return np.asarray(has_voice & ~has_voice[::-1] & (self.power > self.power[::-1]))


def _iter_chunks(blocks: Iterable[np.ndarray]) -> Iterator[np.ndarray]:
    """Regroup blocks of audio into chunks ``[channels, n]`` of whole frames, each about :data:`_CHUNK_SAMPLES` long.

    The last chunk may be shorter, and an incomplete last frame is dropped.
    """
    pending_blocks: list[np.ndarray] = []
    num_pending = 0
    for block in blocks:
        pending_blocks.append(block)
        num_pending += block.shape[1]
        if num_pending >= _CHUNK_SAMPLES:
            samples = np.concatenate(pending_blocks, axis=1)
            chunk_length = num_pending - num_pending % _FRAME_SAMPLES
            yield samples[:, :chunk_length]
            pending_blocks = [samples[:, chunk_length:]]
            num_pending = num_pending - chunk_length
    if num_pending >= _FRAME_SAMPLES:
        yield np.concatenate(pending_blocks, axis=1)[:, : num_pending - num_pending % _FRAME_SAMPLES]


def power_to_db(power: float) -> float:
    """Convert a power to dB, with a floor of -200 dB."""
    return float(10 * np.log10(max(power, 1e-20)))
