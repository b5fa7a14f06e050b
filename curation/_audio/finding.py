"""Finds the voice of a shot: its track and channel, and the gain that it needs."""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache

import av
import numpy as np
from pydantic import Field

from faceloom.config import Section
from faceloom.curation._audio.speech import FRAME_S, SOUND_RATE, SPEECH, SPEECH_FILE, SpeechFinder
from faceloom.curation.footage._soundtrack.hearing import Channel, VoiceSource, iter_voice_blocks, list_voice_sources
from faceloom.curation.footage._soundtrack.mixing import SILENCE_AMPLITUDE, peak_amplitude
from faceloom.curation.footage.mp4 import AUDIO_RATE
from faceloom.curation.footage.video import Probe
from faceloom.weights.models import model_path

VOICE_KEY = "voice.find"
QUIET_DB = -40.0
TARGET_SPEECH_DB = -23.0
"""The RMS of speech in dB of full scale. In 28 talks, vlogs and broadcasts, it was between -32 and -13."""

_HIGHEST_DB = -2.0  # for a peak; resampling and AAC overshoot
_MOST_GAIN_DB = 40.0
_FRAME = round(FRAME_S * SOUND_RATE)
_PIECE = 512 * _FRAME  # samples that the detector hears at one level
_LEAST_SPEECH_S = 0.5  # less may be the detector's mistake
_LEAST_OWN_S = 0.25  # of speech that only the second channel has: a word
_CROSSTALK = 10 ** (-12 / 10)  # of the power of the other channel
_SHARED = 0.25  # of the speech must be on both channels, if they are to stay as they are
_ALMOST = 0.6  # of the most speech on any track is enough for a likelier one
_BLEED_DB = 15.0  # below the loudest speech on any track


class VoiceConfig(Section):
    """Where the voice is taken from, for measures, samples and exports alike."""

    find: bool = False
    """Whether each shot is heard from the file, track and channel that have speech. Without this, ``audio_path`` of the
    manifest is not read, and the track is chosen by level."""
    quiet_db: float | None = Field(QUIET_DB, le=TARGET_SPEECH_DB)
    """With ``find``: speech below this level, in dB of full scale, is turned up to -23 dB, or as far as it does not clip.
    Null leaves every level as it is."""


@dataclass(frozen=True, eq=False)
class ChannelActivity:
    """For the left and the right channel in N frames: whether there is speech, and the power; each ``[2, N]``."""

    spoken: np.ndarray
    power: np.ndarray

    @classmethod
    def from_audio(cls, blocks: Iterable[np.ndarray], finder: SpeechFinder) -> "ChannelActivity":
        """Of audio in blocks float32 ``[1 or 2, n]`` at 16 kHz."""
        spoken = [np.zeros((2, 0), bool)]
        power = [np.zeros((2, 0))]
        for piece in _pieces(blocks):
            power.append(np.square(piece).reshape(2, -1, _FRAME).mean(axis=2))
            if peak_amplitude(piece) <= SILENCE_AMPLITUDE:
                spoken.append(np.zeros(power[-1].shape, bool))
                continue
            # The detector misses quiet speech.
            gain_db = np.clip(TARGET_SPEECH_DB - _db(power[-1].mean(axis=1).max()), 0, _MOST_GAIN_DB)
            left, right = (piece * np.float32(10 ** (gain_db / 20))).clip(-1, 1)
            alike = np.square(left - right).sum() <= 0.01 * np.square(left).sum()
            found = [finder.probabilities([each[None]]) >= SPEECH for each in ([left] if alike else [left, right])]
            spoken.append(np.stack([found[0], found[-1]]))
        return cls(np.concatenate(spoken, axis=1), np.concatenate(power, axis=1))

    @property
    def speech_s(self) -> float:
        """How long there is speech on any channel; 0 if that is too little to be sure."""
        seconds = float(self.spoken.any(axis=0).sum()) * FRAME_S
        return seconds if seconds >= _LEAST_SPEECH_S else 0.0

    @property
    def level_db(self) -> float:
        """The RMS of the speech on the louder channel, in dB of full scale. There must be speech."""
        return _db((self.power * self.spoken).max(axis=0)[self.spoken.any(axis=0)].mean())

    @property
    def channel(self) -> Channel | None:
        """The one that has the voice alone, or ``both`` if each has its own. None for ordinary stereo."""
        drowned = self.spoken[::-1] & (self.power < _CROSSTALK * self.power[::-1])
        left, right = carried = self.spoken & ~drowned
        if not self.speech_s or (left & right).sum() >= _SHARED * (left | right).sum():
            return None
        own_s = (carried & ~carried[::-1] & (self.power > self.power[::-1])).sum(axis=1) * FRAME_S
        if own_s.min() >= _LEAST_OWN_S:
            return "both"
        return "left" if left.sum() > right.sum() else "right"


@cache
def load_speech_finder(wanted_by: str) -> SpeechFinder:
    """The detector, loaded once. Raises :class:`UserError` if this machine lacks it."""
    return SpeechFinder(model_path(SPEECH_FILE, wanted_by))


def find_voice(
    probed: Probe, start_s: float, duration_s: float, config: VoiceConfig, finder: SpeechFinder
) -> VoiceSource:
    """How to hear this time of a source. Without speech, nothing is changed."""

    def blocks(hearing: VoiceSource, rate: int = SOUND_RATE) -> Iterator[np.ndarray]:
        return iter_voice_blocks(probed, hearing, start_s, duration_s, rate)

    tracks = list_voice_sources(probed)
    found = {}
    for hearing in tracks:
        with suppress(av.FFmpegError, ValueError):  # as when the sample's own audio is read
            if (speech := ChannelActivity.from_audio(blocks(hearing), finder)).speech_s:
                found[hearing] = speech
    if not found:
        return VoiceSource(from_file=bool(tracks) and tracks[0].from_file)
    most_s = max(speech.speech_s for speech in found.values())
    found = {hearing: speech for hearing, speech in found.items() if speech.speech_s >= _ALMOST * most_s}
    loudest_db = max(speech.level_db for speech in found.values())
    hearing, speech = next(each for each in found.items() if each[1].level_db >= loudest_db - _BLEED_DB)
    hearing = replace(hearing, channel=speech.channel)
    if config.quiet_db is None or speech.level_db >= config.quiet_db:
        return hearing
    room_db = _HIGHEST_DB - _db(max(map(peak_amplitude, blocks(hearing, AUDIO_RATE))) ** 2)
    return replace(hearing, gain_db=round(max(0.0, min(TARGET_SPEECH_DB - speech.level_db, room_db, _MOST_GAIN_DB)), 1))


def _pieces(blocks: Iterable[np.ndarray]) -> Iterator[np.ndarray]:
    """The audio in arrays ``[2, n]`` of whole frames, each about :data:`_PIECE` long."""
    held: list[np.ndarray] = []
    count = 0
    for block in blocks:
        held.append(block[[0, -1]])
        count += block.shape[1]
        if count >= _PIECE:
            sound = np.concatenate(held, axis=1)
            whole = count - count % _FRAME
            yield sound[:, :whole]
            held = [sound[:, whole:]]
            count = count - whole
    if count >= _FRAME:
        yield np.concatenate(held, axis=1)[:, : count - count % _FRAME]


def _db(power: float) -> float:
    return float(10 * np.log10(max(power, 1e-20)))
