"""Speech whose words are tones, and stand-ins for the models that detect and transcribe it."""

from itertools import pairwise

import numpy as np

from faceloom.curation.audio.transcriber import TranscriptionTools
from faceloom.curation.audio.transcript import TimedWord
from faceloom.curation.audio.whisper import WhisperResult
from faceloom.curation.measure.transcript import Transcription

RATE = 16_000


def talk(spans, seconds, rate=RATE):
    """Word ``n`` is a tone of ``300 + 40 n`` Hz."""
    time_s = np.arange(round(seconds * rate)) / rate
    audio = np.random.default_rng(0).normal(0, 1e-3, len(time_s))
    for number, (start, end) in enumerate(spans):
        part = slice(round(start * rate), round(end * rate))
        audio[part] += 0.3 * np.sin(2 * np.pi * (300 + 40 * number) * time_s[part])
    return audio.astype(np.float32)


class Loudness:
    """Like Silero, it notices the end of speech late."""

    def probabilities(self, blocks):
        audio = np.concatenate([np.zeros(0), *(block[0] for block in blocks)])
        loud = audio[: len(audio) // 512 * 512].reshape(-1, 512).std(axis=1) > 0.05
        return np.convolve(loud, np.ones(8))[: len(loud)].clip(0, 1)


class Listener:
    """Like Whisper, it counts a pause as a part of the next word. It overhears ``skips`` among other words."""

    def __init__(self, skips=(), deaf=()):
        self.calls, self._skips, self._deaf = [], set(skips), set(deaf)

    def __call__(self, audio, language):
        self.calls.append(len(audio) / RATE)
        frames = audio[: len(audio) // 400 * 400].reshape(-1, 400)
        pitch = np.abs(np.fft.rfft(frames * np.hanning(400), 3200)).argmax(axis=1) * 5
        numbers = np.where(frames.std(axis=1) > 0.15, np.round((pitch - 300) / 40), -1).astype(int)
        ends = {n: (at + 1) / 40 for at, n in enumerate(numbers) if n >= 0 and np.sum(numbers == n) > 5}
        lost = self._deaf | (self._skips if ends.keys() - self._skips else set())
        spans = zip(ends, pairwise([0.0, *ends.values()]), strict=True)
        words = tuple(TimedWord(f" w{n}", *span) for n, span in spans if n not in lost)
        return WhisperResult(language or "de", words, (0.9,) * len(words))


def sentences(count):
    """Three words of 0.4 s, then a pause of 0.6 s."""
    return [(0.5 + 1.8 * (n // 3) + 0.4 * (n % 3), 0.9 + 1.8 * (n // 3) + 0.4 * (n % 3)) for n in range(3 * count)]


class ByPitch(Transcription):
    def fetch(self):
        pass

    def load(self, device):
        return TranscriptionTools(Loudness(), Listener())


SPANS = sentences(4)
