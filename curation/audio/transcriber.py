"""Transcribe audio of any length with Whisper, lazily.

A speech detector first splits the audio into *chunks* of less than 30 s that contain its speech. Whisper runs on a
chunk when its words are first requested, and the result is cached.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass

import numpy as np

from faceloom.curation.audio.pauses import SpeechActivity, find_untranscribed_speech, fit_words_to_speech
from faceloom.curation.audio.speech import SOUND_RATE, SpeechFinder
from faceloom.curation.audio.transcript import MIN_MISSED_SPEECH_S, TimedWord, Transcript
from faceloom.curation.audio.whisper import WhisperResult

_RETRY_MARGIN_S = 0.1
"""How much audio is added on each side of missed speech when it is transcribed again."""
_MAX_RETRIES = 2
"""How many spans of missed speech are transcribed again in each chunk."""


@dataclass(frozen=True)
class TranscriptionTools:
    """The models that a worker keeps loaded for transcription.

    Attributes:
        finder: The speech detector.
        whisper: A function that transcribes audio, given a language or None.
        language: The spoken language, or None to detect it.
    """

    finder: SpeechFinder
    whisper: Callable[[np.ndarray, str | None], WhisperResult]
    language: str | None = None


@dataclass(frozen=True)
class _ChunkTranscript:
    """The transcript of one chunk."""

    language: str
    words: list[tuple[TimedWord, float]]
    """Each word with its probability."""
    missed: list[tuple[float, float]]
    """The start and end of each span of speech for which Whisper gave no words."""


class LazyTranscriber:
    """Transcribes parts of a recording on demand. The words at a given time do not depend on what was requested before.

    Args:
        read: ``read(start_s, duration_s)`` returns a part of the audio, in blocks of float32 ``[1, n]`` at 16 kHz.
        start_s: The time at which the recording begins. The times of ``read`` and of the public methods are on the same
            axis.
        end_s: The time at which the recording ends.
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

        # The times in ``_speech`` and ``_chunk_spans`` count from the beginning of the recording. ``_chunk_cache`` caches
        # the transcripts by the index of their chunk.
        self._speech = SpeechActivity.from_audio(read(start_s, end_s - start_s), tools.finder)
        self._chunk_spans = self._speech.split_into_chunks()
        self._chunk_cache: dict[int, _ChunkTranscript] = {}

    @classmethod
    def from_audio(cls, audio: np.ndarray, start_s: float, tools: TranscriptionTools) -> "LazyTranscriber":
        """Create a transcriber for ``audio``, float32 ``[N]`` at 16 kHz, whose first sample is at the time ``start_s``."""

        def read(read_start_s: float, duration_s: float) -> list[np.ndarray]:
            first_sample = round((read_start_s - start_s) * SOUND_RATE)
            return [audio[None, first_sample : first_sample + round(duration_s * SOUND_RATE)]]

        return cls(read, start_s, start_s + len(audio) / SOUND_RATE, tools)

    @property
    def speech_runs(self) -> np.ndarray:
        """The start and end of each run of speech between two pauses, ``[N, 2]``. This does not run Whisper."""
        return np.asarray(self._speech.runs + self.start_s)

    def transcribe(self, start_s: float, end_s: float) -> Transcript:
        """Return the transcript of the words that overlap a time span. Its language is the most common one among these
        words.
        """
        words = self._words(start_s, end_s)
        top_languages = Counter(language for _, _, language in words).most_common(1)
        missed = [
            (a, b)
            for chunk in self._get_overlapping_chunks(start_s, end_s)
            for a, b in chunk.missed
            if a < end_s and start_s < b
        ]
        return Transcript(
            top_languages[0][0] if top_languages else "",
            tuple(word for word, _, _ in words),
            (start_s, end_s),
            missed=tuple(missed),
            speech=tuple((a, b) for a, b in self.speech_runs.tolist() if a < end_s and start_s < b),
            probabilities=tuple(probability for _, probability, _ in words) or None,
        )

    def _words(self, start_s: float, end_s: float) -> list[tuple[TimedWord, float, str]]:
        """Return each word that overlaps a time span, with its probability and its language."""
        return [
            (word, probability, chunk.language)
            for chunk in self._get_overlapping_chunks(start_s, end_s)
            for word, probability in chunk.words
            if word.start_s < end_s and start_s <= word.end_s
        ]

    def _get_overlapping_chunks(self, start_s: float, end_s: float) -> list[_ChunkTranscript]:
        """Return the transcripts of the chunks that overlap a time span, and transcribe those that are not cached yet."""
        spans = self._chunk_spans + self.start_s
        indices = np.flatnonzero((spans[:, 0] < end_s) & (start_s < spans[:, 1])).tolist()
        for index in indices:
            if index not in self._chunk_cache:
                self._chunk_cache[index] = self._transcribe_chunk(*self._chunk_spans[index].tolist())
        return [self._chunk_cache[index] for index in indices]

    def _transcribe_chunk(self, start_s: float, end_s: float) -> _ChunkTranscript:
        """Transcribe one chunk, and retry up to :data:`_MAX_RETRIES` spans of speech that Whisper missed.

        Nothing is retried if Whisper gave no words at all. If it takes the chunk for non-speech, nothing counts as
        missed either.

        The arguments count from the beginning of the recording. The times in the result are absolute: they include
        ``self.start_s``.
        """
        result, words = self._run_whisper(start_s, end_s, self._tools.language)
        if result.no_speech:
            return _ChunkTranscript(result.language, [], [])

        # The setting wins, because it may also name a script, as ``zh-Hans`` does.
        language = self._tools.language or result.language

        # Whisper sometimes skips a sentence, stops early or falls into a loop. It rarely does so again when it gets
        # that part alone.
        for missed_start_s, missed_end_s in (
            self._find_missed_speech(start_s, end_s, words)[:_MAX_RETRIES] if words else ()
        ):
            retried_words = self._run_whisper(
                max(start_s, missed_start_s - _RETRY_MARGIN_S), min(end_s, missed_end_s + _RETRY_MARGIN_S), language
            )[1]

            # Clip the new words to the gap, and merge them with the others in the order of their middles.
            retried_words = [
                (TimedWord(word.text, *np.clip(word[1:], missed_start_s, missed_end_s).tolist()), probability)
                for word, probability in retried_words
            ]
            words = sorted([*words, *retried_words], key=lambda entry: entry[0].start_s + entry[0].end_s)
        offset_s = self.start_s
        return _ChunkTranscript(
            result.language,
            [
                (TimedWord(word.text, round(word.start_s + offset_s, 3), round(word.end_s + offset_s, 3)), probability)
                for word, probability in words
            ],
            [(a + offset_s, b + offset_s) for a, b in self._find_missed_speech(start_s, end_s, words)],
        )

    def _run_whisper(
        self, start_s: float, end_s: float, language: str | None
    ) -> tuple[WhisperResult, list[tuple[TimedWord, float]]]:
        """Run Whisper on a time span, and fit its words to the detected speech.

        The arguments and the times of the fitted words count from the beginning of the recording.

        Returns:
            Whisper's raw result, and the fitted words with their probabilities. Words that are far from any speech are
            dropped.
        """
        blocks = list(self._read(self.start_s + start_s, end_s - start_s))

        # If this span has no audio, the result's language is the code without its script, such as ``zh``.
        if not blocks:
            return WhisperResult((language or "").partition("-")[0]), []
        result = self._tools.whisper(np.concatenate(blocks, axis=1)[0], language)
        spans = fit_words_to_speech(
            _get_word_spans(result.words) + start_s, self._speech.get_runs_between(start_s, end_s)
        )
        fitted_words = zip(result.words, spans.tolist(), result.probabilities, strict=True)
        return result, [
            (TimedWord(word.text, *span), probability)
            for word, span, probability in fitted_words
            if not np.isnan(span[0])
        ]

    def _find_missed_speech(
        self, start_s: float, end_s: float, words: list[tuple[TimedWord, float]]
    ) -> list[tuple[float, float]]:
        """Return the spans of speech that ``words`` do not cover, with times from the beginning of the recording.

        All speech in one gap between words forms one span, which is returned if it has at least
        :data:`MIN_MISSED_SPEECH_S` of speech. If there are no words, any amount of speech is returned.
        """
        word_spans = _get_word_spans(word for word, _ in words)
        untranscribed = find_untranscribed_speech(self._speech.get_runs_between(start_s, end_s), word_spans)

        # Number each gap by the words that end before it.
        gap_indices = np.searchsorted(word_spans[:, 1], untranscribed[:, 0], side="right")
        groups = (untranscribed[gap_indices == gap_index] for gap_index in np.unique(gap_indices))
        return [
            (float(group[0, 0]), float(group[-1, 1]))
            for group in groups
            if not words or np.diff(group).sum() >= MIN_MISSED_SPEECH_S
        ]


def _get_word_spans(words: Iterable[TimedWord]) -> np.ndarray:
    """Return the start and end of each word, ``[N, 2]``."""
    return np.array([(word.start_s, word.end_s) for word in words], float).reshape(-1, 2)
