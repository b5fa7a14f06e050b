"""Where speech pauses: the runs of words between pauses, pieces that Whisper can take, and word times that leave pauses free.

Spans are float ``[N, 2]``: start and end in seconds from the beginning of the audio, in order.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import pairwise

import numpy as np

from faceloom.curation._audio.speech import FRAME_S, SOUND_RATE, SPEECH, SpeechFinder
from faceloom.curation._frames.spans import runs_of

_TICK = 128  # samples whose level is taken together
_TICK_S = _TICK / SOUND_RATE
_TICKS = round(FRAME_S / _TICK_S)
_STILL_SPEECH = 0.35  # the probability down to which speech goes on, as in Silero's own code
_LEAST_SPEECH_S = 0.2
_LATE_S = 0.1  # Silero notices speech a little after it begins
_LEAST_PAUSE_S = 0.12  # the silence before a p, t or k is shorter
_QUIET_DB = 32.0
_NOISY_DB = 18.0
_ABOVE_NOISE_DB = 5.0
_AROUND_S = 2.0  # in which the levels of speech and noise are taken
_PIECE_S = 28.0
_MARGIN_S = 0.3
_LONG_PAUSE_S = 4.0  # Whisper may invent words in it, or stop there
_REACH_S = 0.6  # how far a word is moved or stretched to meet speech


@dataclass(frozen=True, eq=False)
class SpeechActivity:
    """The ``runs`` of speech between pauses in some audio, and its level in dB every 8 ms."""

    runs: np.ndarray
    level_db: np.ndarray

    @classmethod
    def from_audio(cls, sound: Iterable[np.ndarray], finder: SpeechFinder) -> "SpeechActivity":
        """``sound`` comes in blocks float32 ``[1, n]`` at 16 kHz, which are not kept."""
        powers = [np.zeros(0, np.float32)]

        def passing() -> Iterator[np.ndarray]:
            rest = np.zeros(0, np.float32)
            for block in sound:
                samples = np.concatenate([rest, block[0]])
                whole = len(samples) // _TICK * _TICK
                powers.append(samples[:whole].reshape(-1, _TICK).var(axis=1))
                rest = samples[whole:]
                yield block

        probabilities = finder.probabilities(passing())
        level_db = 10 * np.log10(np.concatenate(powers) + 1e-12)
        voiced = np.zeros(len(level_db), bool)
        around = round(_AROUND_S / _TICK_S)
        for first, end in runs_of(probabilities >= _STILL_SPEECH):
            if probabilities[first:end].max() < SPEECH or (end - first) * FRAME_S < _LEAST_SPEECH_S:
                continue
            # Silero bridges short pauses, so the level decides within its spans.
            start = max(0, first * _TICKS - round(_LATE_S / _TICK_S))
            stop = min(end * _TICKS, len(level_db))
            for at in range(start, stop, around):
                part = slice(at, min(at + around, stop))
                noise = np.percentile(level_db[max(0, at - around) : part.stop + around], 5)
                loud = np.percentile(level_db[max(start, at - around) : min(stop, part.stop + around)], 95)
                quiet = np.clip(noise + _ABOVE_NOISE_DB, loud - _QUIET_DB, loud - _NOISY_DB)
                voiced[part] = level_db[part] > quiet
        runs = np.array(runs_of(voiced)).reshape(-1, 2) * _TICK_S
        return cls(_joined(runs, _LEAST_PAUSE_S), level_db)

    def split_into_chunks(self) -> np.ndarray:
        """Spans of less than 30 s that hold all speech and do not overlap. They end in the longest pause that is near."""
        found: list[tuple[float, float]] = []
        for start, end in _joined(self.runs, _LONG_PAUSE_S):
            cuts = [max(0.0, start - _MARGIN_S)]
            while end - cuts[-1] > _PIECE_S:
                # The last piece must not be so short that its language is a guess.
                cuts.append(self._cut(cuts[-1] + _PIECE_S / 2, min(cuts[-1] + _PIECE_S, end - _PIECE_S / 4)))
            found += pairwise([*cuts, min(end + _MARGIN_S, len(self.level_db) * _TICK_S)])
        return np.array(found).reshape(-1, 2)

    def get_runs_between(self, start_s: float, end_s: float) -> np.ndarray:
        """The parts of the runs in this time."""
        runs = self.runs.clip(start_s, end_s)
        return np.asarray(runs[runs[:, 1] > runs[:, 0]])

    def _cut(self, earliest_s: float, latest_s: float) -> float:
        pauses = np.stack([self.runs[:-1, 1], self.runs[1:, 0]], axis=1).clip(earliest_s, latest_s)
        if len(pauses) and np.diff(pauses).max() > 0:
            return float(pauses[np.diff(pauses).argmax()].mean())
        first = round(earliest_s / _TICK_S)
        levels = np.convolve(self.level_db[first : round(latest_s / _TICK_S)], np.ones(10), "valid")
        return float((first + levels.argmin() + 5) * _TICK_S)


def fit_words_to_speech(words: np.ndarray, runs: np.ndarray) -> np.ndarray:
    """The spans of ``words``, each within the one of the ``runs`` that has most of it; NaN for a word far from all.

    Whisper counts a pause as a part of the word beside it. Here, words fill their run and leave the pauses free.
    """
    result = np.full(words.shape, np.nan)
    if not len(runs) or not len(words):
        return result
    shared = np.minimum(words[:, 1:], runs[:, 1]) - np.maximum(words[:, :1], runs[:, 0])  # negative: the distance
    homes = np.maximum.accumulate(shared.argmax(axis=1))
    near = shared.max(axis=1) > -_REACH_S
    for home in np.unique(homes[near]):
        own = near & (homes == home)
        (start, end) = runs[home]
        spans = words[own].clip(start, end)
        for earlier, later in pairwise(spans):
            if later[0] - earlier[1] < _REACH_S:
                earlier[1] = later[0] = (earlier[1] + later[0]) / 2
        spans[0, 0] = start if spans[0, 0] - start < _REACH_S else spans[0, 0]
        spans[-1, 1] = end if end - spans[-1, 1] < _REACH_S else spans[-1, 1]
        result[own] = spans
    return result


def find_untranscribed_speech(runs: np.ndarray, words: np.ndarray) -> np.ndarray:
    """The parts of ``runs`` in which there is none of the ``words``."""
    free = np.concatenate([[-np.inf], words.ravel(), [np.inf]]).reshape(-1, 2)
    parts = runs[None].clip(free[:, :1, None], free[:, 1:, None]).reshape(-1, 2)
    return np.asarray(parts[parts[:, 1] > parts[:, 0]])


def _joined(spans: np.ndarray, gap_s: float) -> np.ndarray:
    """``spans`` without the gaps that are shorter than ``gap_s``."""
    if not len(spans):
        return spans
    apart = spans[1:, 0] - spans[:-1, 1] >= gap_s
    return np.stack([spans[np.r_[True, apart], 0], spans[np.r_[apart, True], 1]], axis=1)
