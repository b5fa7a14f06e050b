"""Transcribes audio of any length: only where there is speech, and only the pieces that are asked for, each once."""

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass

import numpy as np

from faceloom.curation._audio.pauses import SpeechActivity, find_untranscribed_speech, fit_words_to_speech
from faceloom.curation._audio.said import MIN_MISSED_SPEECH_S, TimedWord, Transcript
from faceloom.curation._audio.speech import SOUND_RATE, SpeechFinder
from faceloom.curation._audio.whisper import WhisperResult

_MARGIN_S = 0.1
_MOST_RETRIES = 2  # per piece


@dataclass(frozen=True)
class TranscriptionTools:
    """What a worker keeps loaded. ``language`` is None if it is to be detected."""

    finder: SpeechFinder
    whisper: Callable[[np.ndarray, str | None], WhisperResult]
    language: str | None = None


@dataclass(frozen=True)
class _Piece:
    language: str
    words: list[tuple[TimedWord, float]]
    """With their probabilities."""
    missed: list[tuple[float, float]]


class LazyTranscriber:
    """The audio from ``start_s`` to ``end_s``. All times are on that clock.

    ``read(start_s, duration_s)`` gives a part of it in blocks float32 ``[1, n]`` at 16 kHz. What is said at a time does not
    depend on what was asked before.
    """

    def __init__(
        self,
        read: Callable[[float, float], Iterable[np.ndarray]],
        start_s: float,
        end_s: float,
        tools: TranscriptionTools,
    ) -> None:
        self._read = read
        self._tools = tools
        self.start_s = start_s
        self.end_s = end_s
        self._speech = SpeechActivity.from_audio(read(start_s, end_s - start_s), tools.finder)
        self._spans = self._speech.split_into_chunks()
        self._pieces: dict[int, _Piece] = {}

    @classmethod
    def from_audio(cls, audio: np.ndarray, start_s: float, tools: TranscriptionTools) -> "LazyTranscriber":
        """Of ``audio``, float32 ``[N]`` at 16 kHz, which begins at ``start_s``."""

        def read(at_s: float, duration_s: float) -> list[np.ndarray]:
            first = round((at_s - start_s) * SOUND_RATE)
            return [audio[None, first : first + round(duration_s * SOUND_RATE)]]

        return cls(read, start_s, start_s + len(audio) / SOUND_RATE, tools)

    @property
    def speech_runs(self) -> np.ndarray:
        """Start and end of each run of speech between two pauses, ``[N, 2]``. This needs no Whisper."""
        return self._speech.runs + self.start_s

    def transcribe(self, start_s: float, end_s: float) -> Transcript:
        """The words that reach into this span, and the language of most of them."""
        found = self._words(start_s, end_s)
        spoken = Counter(language for _, _, language in found).most_common(1)
        missed = [(a, b) for piece in self._among(start_s, end_s) for a, b in piece.missed if a < end_s and start_s < b]
        return Transcript(
            spoken[0][0] if spoken else "",
            tuple(word for word, _, _ in found),
            (start_s, end_s),
            missed=tuple(missed),
            speech=tuple((a, b) for a, b in self.speech_runs.tolist() if a < end_s and start_s < b),
            probabilities=tuple(probability for _, probability, _ in found) or None,
        )

    def _words(self, start_s: float, end_s: float) -> list[tuple[TimedWord, float, str]]:
        return [
            (word, probability, piece.language)
            for piece in self._among(start_s, end_s)
            for word, probability in piece.words
            if word.start_s < end_s and start_s <= word.end_s
        ]

    def _among(self, start_s: float, end_s: float) -> list[_Piece]:
        spans = self._spans + self.start_s
        numbers = np.flatnonzero((spans[:, 0] < end_s) & (start_s < spans[:, 1])).tolist()
        for number in numbers:
            if number not in self._pieces:
                self._pieces[number] = self._transcribe(*self._spans[number].tolist())
        return [self._pieces[number] for number in numbers]

    def _transcribe(self, start_s: float, end_s: float) -> _Piece:
        """Times are from the beginning of the recording here, and on its clock in the result."""
        heard, words = self._run_whisper(start_s, end_s, self._tools.language)
        if heard.no_speech:
            return _Piece(heard.language, [], [])
        # Whisper sometimes skips a sentence, stops early or falls into a loop. It rarely does so again on that part alone.
        language = self._tools.language or heard.language  # the setting may also name a script
        for first_s, last_s in self._find_missed_speech(start_s, end_s, words)[:_MOST_RETRIES] if words else ():
            more = self._run_whisper(max(start_s, first_s - _MARGIN_S), min(end_s, last_s + _MARGIN_S), language)[1]
            more = [(TimedWord(w.text, *np.clip(w[1:], first_s, last_s).tolist()), sure) for w, sure in more]
            words = sorted([*words, *more], key=lambda each: each[0].start_s + each[0].end_s)
        zero = self.start_s
        return _Piece(
            heard.language,
            [(TimedWord(w.text, round(w.start_s + zero, 3), round(w.end_s + zero, 3)), sure) for w, sure in words],
            [(a + zero, b + zero) for a, b in self._find_missed_speech(start_s, end_s, words)],
        )

    def _run_whisper(
        self, start_s: float, end_s: float, language: str | None
    ) -> tuple[WhisperResult, list[tuple[TimedWord, float]]]:
        blocks = list(self._read(self.start_s + start_s, end_s - start_s))
        if not blocks:
            return WhisperResult((language or "").partition("-")[0]), []
        heard = self._tools.whisper(np.concatenate(blocks, axis=1)[0], language)
        spans = fit_words_to_speech(_spans(heard.words) + start_s, self._speech.get_runs_between(start_s, end_s))
        found = zip(heard.words, spans.tolist(), heard.probabilities, strict=True)
        return heard, [(TimedWord(word.text, *span), sure) for word, span, sure in found if not np.isnan(span[0])]

    def _find_missed_speech(
        self, start_s: float, end_s: float, words: list[tuple[TimedWord, float]]
    ) -> list[tuple[float, float]]:
        """The speech between two words, wherever there is much of it; all speech, if there is no word."""
        spans = _spans(word for word, _ in words)
        parts = find_untranscribed_speech(self._speech.get_runs_between(start_s, end_s), spans)
        after = np.searchsorted(spans[:, 1], parts[:, 0], side="right")
        groups = (parts[after == word] for word in np.unique(after))
        return [
            (float(g[0, 0]), float(g[-1, 1])) for g in groups if not words or np.diff(g).sum() >= MIN_MISSED_SPEECH_S
        ]


def _spans(words: Iterable[TimedWord]) -> np.ndarray:
    return np.array([(word.start_s, word.end_s) for word in words], float).reshape(-1, 2)
