"""Find the pauses in speech, split audio at them into chunks for Whisper, and fit Whisper's word times to them.

A *run* is a span of speech between two pauses. The speech detector Silero finds speech in frames of 32 ms. Within that
speech, the audio level in *ticks* of 8 ms locates the pauses.

Arrays of spans are float ``[N, 2]``, in chronological order, with the start and end in seconds from the beginning of
the audio.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import pairwise

import numpy as np

from faceloom.curation.audio.speech import FRAME_S, SOUND_RATE, SPEECH, SpeechFinder
from faceloom.landmarks.runs import find_runs

_TICK_SAMPLES = 128
"""The number of samples over which one level is measured."""
_TICK_S = _TICK_SAMPLES / SOUND_RATE
_TICKS_PER_FRAME = round(FRAME_S / _TICK_S)
_CONTINUED_SPEECH_PROBABILITY = 0.35
"""The probability down to which speech continues, as in Silero's own code."""
_MIN_SPEECH_S = 0.2
"""Shorter detections of speech are ignored."""
_DETECTOR_LAG_S = 0.1
"""How long after its beginning Silero notices speech."""
_MIN_PAUSE_S = 0.12
"""The shortest silence that counts as a pause. The silence before a p, t or k is shorter."""
_MAX_PAUSE_DEPTH_DB = 32.0
"""The level threshold for a pause is at most this far below loud speech, however clean the recording is."""
_MIN_PAUSE_DEPTH_DB = 18.0
"""The level threshold for a pause is at least this far below loud speech, however noisy the recording is."""
_ABOVE_NOISE_DB = 5.0
"""Within these bounds, the level threshold for a pause is this far above the noise."""
_LEVEL_SECTION_S = 2.0
"""The length of the sections that share a threshold. Their speech and noise levels include up to this much on each side."""
_MAX_CHUNK_S = 28.0
"""The longest chunk, not counting its final margin."""
_CHUNK_MARGIN_S = 0.3
"""How much audio is included before the first and after the last speech around a long pause."""
_LONG_PAUSE_S = 4.0
"""A pause of this length or more is left out of the chunks, because Whisper may invent words in it, or stop there."""
_MAX_WORD_SHIFT_S = 0.6
"""How far a word may be moved or stretched to meet the detected speech."""


@dataclass(frozen=True, eq=False)
class SpeechActivity:
    """Where some audio has speech.

    Attributes:
        runs: The spans of speech between pauses, ``[N, 2]``, in seconds.
        level_db: The audio level every 8 ms.
    """

    runs: np.ndarray
    level_db: np.ndarray

    @classmethod
    def from_audio(cls, blocks: Iterable[np.ndarray], finder: SpeechFinder) -> "SpeechActivity":
        """Find the speech in audio that comes in blocks of float32 ``[1, n]`` at 16 kHz. The blocks are not kept in
        memory.
        """
        powers = [np.zeros(0, np.float32)]

        def record_powers() -> Iterator[np.ndarray]:
            """Pass the blocks on to the speech detector, and record the power of each tick on the way."""
            leftover = np.zeros(0, np.float32)
            for block in blocks:
                samples = np.concatenate([leftover, block[0]])
                num_usable = len(samples) // _TICK_SAMPLES * _TICK_SAMPLES
                powers.append(samples[:num_usable].reshape(-1, _TICK_SAMPLES).var(axis=1))
                leftover = samples[num_usable:]
                yield block

        probabilities = finder.probabilities(record_powers())
        level_db = 10 * np.log10(np.concatenate(powers) + 1e-12)

        is_voiced = np.zeros(len(level_db), bool)
        section_ticks = round(_LEVEL_SECTION_S / _TICK_S)

        # Use two thresholds: a span lasts while the probability reaches the lower one, and counts only if it reaches
        # ``SPEECH`` (0.5) somewhere. ``find_runs`` returns the half-open ranges in which a mask is True.
        for first_frame, end_frame in find_runs(probabilities >= _CONTINUED_SPEECH_PROBABILITY):
            if (
                probabilities[first_frame:end_frame].max() < SPEECH
                or (end_frame - first_frame) * FRAME_S < _MIN_SPEECH_S
            ):
                continue
            # Silero bridges short pauses, so within its spans of speech, the level decides where the pauses are.
            start_tick = max(0, first_frame * _TICKS_PER_FRAME - round(_DETECTOR_LAG_S / _TICK_S))
            stop_tick = min(end_frame * _TICKS_PER_FRAME, len(level_db))
            for section_start in range(start_tick, stop_tick, section_ticks):
                section = slice(section_start, min(section_start + section_ticks, stop_tick))
                noise_db = np.percentile(
                    level_db[max(0, section_start - section_ticks) : section.stop + section_ticks], 5
                )
                loud_db = np.percentile(
                    level_db[
                        max(start_tick, section_start - section_ticks) : min(stop_tick, section.stop + section_ticks)
                    ],
                    95,
                )
                threshold_db = np.clip(
                    noise_db + _ABOVE_NOISE_DB, loud_db - _MAX_PAUSE_DEPTH_DB, loud_db - _MIN_PAUSE_DEPTH_DB
                )
                is_voiced[section] = level_db[section] > threshold_db
        runs = np.array(find_runs(is_voiced)).reshape(-1, 2) * _TICK_S
        return cls(_merge_close_spans(runs, _MIN_PAUSE_S), level_db)

    def split_into_chunks(self) -> np.ndarray:
        """Return non-overlapping spans of less than 30 s that contain all speech.

        Continuous speech is split in the longest pause within the second half of a chunk.
        """
        chunks: list[tuple[float, float]] = []
        for start, end in _merge_close_spans(self.runs, _LONG_PAUSE_S):
            boundaries = [max(0.0, start - _CHUNK_MARGIN_S)]
            while end - boundaries[-1] > _MAX_CHUNK_S:
                # The last chunk must be long enough for its language to be detected reliably.
                boundaries.append(
                    self._find_boundary(
                        boundaries[-1] + _MAX_CHUNK_S / 2, min(boundaries[-1] + _MAX_CHUNK_S, end - _MAX_CHUNK_S / 4)
                    )
                )
            chunks += pairwise([*boundaries, min(end + _CHUNK_MARGIN_S, len(self.level_db) * _TICK_S)])
        return np.array(chunks).reshape(-1, 2)

    def get_runs_between(self, start_s: float, end_s: float) -> np.ndarray:
        """Return the runs of speech that overlap a time span, clipped to it."""
        runs = self.runs.clip(start_s, end_s)
        return np.asarray(runs[runs[:, 1] > runs[:, 0]])

    def _find_boundary(self, earliest_s: float, latest_s: float) -> float:
        """Return the middle of the longest pause between two times, or of the quietest 80 ms if there is no pause."""
        pauses = np.stack([self.runs[:-1, 1], self.runs[1:, 0]], axis=1).clip(earliest_s, latest_s)
        if len(pauses) and np.diff(pauses).max() > 0:
            return float(pauses[np.diff(pauses).argmax()].mean())

        # Ten ticks are 80 ms, and the middle of the quietest ten lies five ticks after their start.
        first_tick = round(earliest_s / _TICK_S)
        summed_levels = np.convolve(self.level_db[first_tick : round(latest_s / _TICK_S)], np.ones(10), "valid")
        return float((first_tick + summed_levels.argmin() + 5) * _TICK_S)


def fit_words_to_speech(words: np.ndarray, runs: np.ndarray) -> np.ndarray:
    """Move each word into the run of speech that it overlaps most, while keeping the words in order.

    Whisper counts a pause as part of the word beside it. Afterwards, the words leave the pauses free, and are stretched
    over small gaps to fill their run.

    Args:
        words: The span of each word, ``[N, 2]``.
        runs: The spans of detected speech, ``[M, 2]``.

    Returns:
        The new spans, ``[N, 2]``, with NaN for a word that is far from all speech.
    """
    fitted_spans = np.full(words.shape, np.nan)
    if not len(runs) or not len(words):
        return fitted_spans

    # The overlap of each word with each run. A negative value is the distance between them.
    overlaps_s = np.minimum(words[:, 1:], runs[:, 1]) - np.maximum(words[:, :1], runs[:, 0])

    # The running maximum keeps a word from landing in an earlier run than the word before it.
    run_indices = np.maximum.accumulate(overlaps_s.argmax(axis=1))
    is_near_speech = overlaps_s.max(axis=1) > -_MAX_WORD_SHIFT_S
    for run_index in np.unique(run_indices[is_near_speech]):
        is_in_run = is_near_speech & (run_indices == run_index)
        (start, end) = runs[run_index]
        spans = words[is_in_run].clip(start, end)

        # Let close neighbours meet halfway, and then stretch the outer words to the ends of the run if those are near.
        for earlier, later in pairwise(spans):
            if later[0] - earlier[1] < _MAX_WORD_SHIFT_S:
                earlier[1] = later[0] = (earlier[1] + later[0]) / 2
        spans[0, 0] = start if spans[0, 0] - start < _MAX_WORD_SHIFT_S else spans[0, 0]
        spans[-1, 1] = end if end - spans[-1, 1] < _MAX_WORD_SHIFT_S else spans[-1, 1]
        fitted_spans[is_in_run] = spans
    return fitted_spans


def find_untranscribed_speech(runs: np.ndarray, words: np.ndarray) -> np.ndarray:
    """Return the parts of the speech spans ``runs`` that none of the word spans ``words`` covers."""
    # Pair each word's end with the next word's start, and then clip every run to every one of these gaps.
    gaps = np.concatenate([[-np.inf], words.ravel(), [np.inf]]).reshape(-1, 2)
    parts = runs[None].clip(gaps[:, :1, None], gaps[:, 1:, None]).reshape(-1, 2)
    return np.asarray(parts[parts[:, 1] > parts[:, 0]])


def _merge_close_spans(spans: np.ndarray, min_gap_s: float) -> np.ndarray:
    """Merge consecutive spans that are less than ``min_gap_s`` apart."""
    if not len(spans):
        return spans
    is_separate = spans[1:, 0] - spans[:-1, 1] >= min_gap_s
    return np.stack([spans[np.r_[True, is_separate], 0], spans[np.r_[is_separate, True], 1]], axis=1)
