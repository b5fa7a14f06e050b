"""Transcripts with word times, and their JSON form in the ledger.

The words come from Whisper. A separate speech detector says where there is speech, which reveals what Whisper has
skipped. One transcript is stored per window.
"""

import json
import math
from collections.abc import Iterable
from dataclasses import dataclass, replace
from itertools import compress
from statistics import fmean
from typing import NamedTuple

TRANSCRIPT_MEASURE = "transcript"
"""The name of the measure that transcribes speech."""
LANGUAGE_COLUMN = "transcript_language"
WORDS_COLUMN = "transcript_words"
CONFIDENCE_COLUMN = "transcript_confidence"
MIN_CONFIDENCE = 0.85
"""The confidence from which a transcript is reliable enough to be quoted. ``bench.quotations`` measures the errors
below and above it.
"""
MIN_MISSED_SPEECH_S = 1.0
"""How much speech without words makes a transcript incomplete. Less may be a filler or a laugh, which Whisper leaves out.
"""
_MAX_WORD_S = 1.5
"""The most speech that one word can account for. Where Whisper skips speech, it often stretches a word over it."""
_SLACK_S = 0.25
"""How far a span may reach beyond the transcribed audio and still count as complete. Most words last longer than this."""


class TimedWord(NamedTuple):
    """A word with its start and end. In a :class:`Transcript`, these are on the time axis of the source's frame
    timestamps.

    Attributes:
        text: The word with its punctuation. It begins with a space if one is written before it.
    """

    text: str
    start_s: float
    end_s: float


@dataclass(frozen=True)
class Transcript:
    """The words that are spoken in a time span of a source's audio.

    Attributes:
        language: Whisper's language code, such as ``en``; empty if it is not known.
        span_s: The start and end of the span.
        complete: False if a part of the span was not transcribed, so that words may be missing.
        missed: The spans with speech that Whisper could not make out.
        speech: The spans in which the speech detector found speech, or None if they are not stored.
        probabilities: Whisper's probability of each word, or None if they are unknown.
    """

    language: str = ""
    words: tuple[TimedWord, ...] = ()
    span_s: tuple[float, float] = (-math.inf, math.inf)
    complete: bool = True
    missed: tuple[tuple[float, float], ...] = ()
    speech: tuple[tuple[float, float], ...] | None = ()
    probabilities: tuple[float, ...] | None = None

    @property
    def text(self) -> str:
        """The words as one line."""
        return " ".join("".join(word.text for word in self.words).split())

    @property
    def confidence(self) -> float | None:
        """The mean probability of the words; None if there are none, or if it is not known."""
        return fmean(self.probabilities) if self.probabilities else None

    @property
    def covers_all_speech(self) -> bool:
        """Whether the transcript is complete, and its words account for all but less than a second of the detected
        speech.
        """
        # ``word[1:]`` is a word's start and end. Without the detector's spans, the words stand in for the speech, so
        # only the time beyond :data:`_MAX_WORD_S` in a stretched word counts as missed.
        word_spans = [word[1:] for word in self.words]
        speech_durations_s = _measure_overlaps_s(word_spans if self.speech is None else self.speech, self.span_s)
        word_durations_s = (min(duration_s, _MAX_WORD_S) for duration_s in _measure_overlaps_s(word_spans, self.span_s))
        return self.complete and sum(speech_durations_s) - sum(word_durations_s) < MIN_MISSED_SPEECH_S

    @property
    def reliable_text(self) -> str | None:
        """The text if it can be relied on, an empty string if it is known that nobody speaks, and None otherwise."""
        if not self.words:
            return "" if self.complete and self.speech == () else None
        is_confident = self.confidence is None or self.confidence >= MIN_CONFIDENCE
        return self.text if is_confident and self.covers_all_speech else None

    def between(self, start_s: float, end_s: float) -> "Transcript":
        """Return the transcript of a time span, with the words whose middle lies in it.

        The result is marked as incomplete if the span reaches too far into audio that was not transcribed, or into
        missed speech.
        """
        is_inside = [start_s <= (word.start_s + word.end_s) / 2 < end_s for word in self.words]
        is_covered = self.span_s[0] - _SLACK_S <= start_s and end_s <= self.span_s[1] + _SLACK_S
        is_covered &= all(min(b, end_s) - max(a, start_s) <= _SLACK_S for a, b in self.missed)
        if self.speech is None:
            # Without the detector's spans, the only sign of skipped speech is a stretched word. Its middle may lie
            # outside the span, so it must be checked before such words are dropped.
            stretched_spans = (
                word[1:] for word in self.words if word.end_s - word.start_s >= _MAX_WORD_S + MIN_MISSED_SPEECH_S
            )
            is_covered &= sum(_measure_overlaps_s(stretched_spans, (start_s, end_s))) < MIN_MISSED_SPEECH_S
        return replace(
            self,
            words=tuple(compress(self.words, is_inside)),
            span_s=(start_s, end_s),
            complete=self.complete and is_covered,
            speech=self.speech and tuple((a, b) for a, b in self.speech if a < end_s and start_s < b),
            probabilities=self.probabilities and tuple(compress(self.probabilities, is_inside)),
        )

    def to_json(self) -> str:
        """Return the JSON for the ledger column ``transcript_words``. Times are rounded to milliseconds."""
        words = [
            {"word": word.text, "start_s": round(word.start_s, 3), "end_s": round(word.end_s, 3)} for word in self.words
        ]
        for word, probability in zip(words, self.probabilities or (), strict=False):
            word["probability"] = round(probability, 3)
        fields: dict[str, object] = {
            "start_s": round(self.span_s[0], 3),
            "end_s": round(self.span_s[1], 3),
            "words": words,
        }
        if self.missed:
            fields["missed"] = [[round(a, 3), round(b, 3)] for a, b in self.missed]
        if self.speech is not None:
            fields["speech"] = [[round(a, 3), round(b, 3)] for a, b in self.speech]
        return json.dumps(fields, ensure_ascii=False, separators=(",", ":"), allow_nan=False)

    @classmethod
    def from_json(cls, language: str, text: str, confidence: float | None = None) -> "Transcript":
        """Parse the JSON that :meth:`to_json` returns.

        Args:
            text: The JSON.
            confidence: The confidence of the whole window, which is used for words that were stored without a
                probability.

        Raises:
            ValueError: If the JSON does not have that form.
        """
        try:
            fields = json.loads(text)
            words = tuple(
                TimedWord(str(word["word"]), float(word["start_s"]), float(word["end_s"])) for word in fields["words"]
            )
            missed = tuple((float(a), float(b)) for a, b in fields.get("missed", ()))
            speech = tuple((float(a), float(b)) for a, b in fields["speech"]) if "speech" in fields else None
            stored_probabilities = [word.get("probability", confidence) for word in fields["words"]]
            probabilities = None if None in stored_probabilities else tuple(map(float, stored_probabilities))
            span_s = float(fields["start_s"]), float(fields["end_s"])
            return cls(language, words, span_s, missed=missed, speech=speech, probabilities=probabilities or None)
        except (KeyError, TypeError) as error:
            raise ValueError(f"{type(error).__name__}: {error}") from None


def _measure_overlaps_s(spans: Iterable[tuple[float, float]], within_s: tuple[float, float]) -> list[float]:
    """Return for how many seconds each of ``spans`` overlaps the span ``within_s``."""
    return [max(0.0, min(end_s, within_s[1]) - max(start_s, within_s[0])) for start_s, end_s in spans]
