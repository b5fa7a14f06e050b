"""Spoken words with their times, and the form in which the ledger stores them."""

import json
import math
from collections.abc import Iterable
from dataclasses import dataclass, replace
from itertools import compress
from statistics import fmean
from typing import NamedTuple

TRANSCRIPT_MEASURE = "transcript"
"""The name of the measure that finds the words."""
LANGUAGE_COLUMN = "transcript_language"
WORDS_COLUMN = "transcript_words"
CONFIDENCE_COLUMN = "transcript_confidence"
LEAST_CONFIDENCE = 0.85
"""Words are quoted from this confidence on. ``bench.quotations`` measures how wrong they are below and above it."""
MIN_MISSED_SPEECH_S = 1.0
"""Of speech without a word; less may be a filler or a laugh, which Whisper leaves out."""
_LONGEST_WORD_S = 1.5
"""Where Whisper skips speech, it often stretches a word over it."""
_SLACK_S = 0.25
"""How far a span may reach beyond what was transcribed: less than most words last."""


class TimedWord(NamedTuple):
    """A word, on the clock of ``pts_s``. ``text`` has its punctuation, and begins with a space if one is written there."""

    text: str
    start_s: float
    end_s: float


@dataclass(frozen=True)
class Transcript:
    """What is said in the span ``span_s`` of a source's audio.

    ``language`` is Whisper's code, such as ``en``; empty if it is not known. ``complete`` is False if a part of the span
    was not transcribed, so that words may be missing. ``missed`` are spans with speech that Whisper could not make out.
    ``speech`` are the spans in which the speech detector hears some, and ``probabilities`` are those that Whisper gives the
    words. Released versions stored neither; they are None then.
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
        """Whether the words account for the speech that is heard."""
        spans = [word[1:] for word in self.words]
        heard_s = _lengths_s(spans if self.speech is None else self.speech, self.span_s)
        worded_s = (min(each, _LONGEST_WORD_S) for each in _lengths_s(spans, self.span_s))
        return self.complete and sum(heard_s) - sum(worded_s) < MIN_MISSED_SPEECH_S

    @property
    def reliable_text(self) -> str | None:
        """The words if they can be relied on, and empty if it is known that nobody speaks. Else None."""
        if not self.words:
            return "" if self.complete and self.speech == () else None
        sure = self.confidence is None or self.confidence >= LEAST_CONFIDENCE
        return self.text if sure and self.covers_all_speech else None

    def between(self, start_s: float, end_s: float) -> "Transcript":
        """The words of which at least half is heard from ``start_s`` to ``end_s``."""
        inside = [start_s <= (word.start_s + word.end_s) / 2 < end_s for word in self.words]
        covered = self.span_s[0] - _SLACK_S <= start_s and end_s <= self.span_s[1] + _SLACK_S
        covered &= all(min(b, end_s) - max(a, start_s) <= _SLACK_S for a, b in self.missed)
        if self.speech is None:  # then only a stretched word tells of skipped speech, and its middle may lie outside
            stretched = (
                word[1:] for word in self.words if word.end_s - word.start_s >= _LONGEST_WORD_S + MIN_MISSED_SPEECH_S
            )
            covered &= sum(_lengths_s(stretched, (start_s, end_s))) < MIN_MISSED_SPEECH_S
        return replace(
            self,
            words=tuple(compress(self.words, inside)),
            span_s=(start_s, end_s),
            complete=self.complete and covered,
            speech=self.speech and tuple((a, b) for a, b in self.speech if a < end_s and start_s < b),
            probabilities=self.probabilities and tuple(compress(self.probabilities, inside)),
        )

    def to_json(self) -> str:
        """The value of the column ``transcript_words``. Times are rounded to milliseconds."""
        words = [{"word": w.text, "start_s": round(w.start_s, 3), "end_s": round(w.end_s, 3)} for w in self.words]
        for word, probability in zip(words, self.probabilities or (), strict=False):
            word["probability"] = round(probability, 3)
        stored: dict[str, object] = {
            "start_s": round(self.span_s[0], 3),
            "end_s": round(self.span_s[1], 3),
            "words": words,
        }
        if self.missed:
            stored["missed"] = [[round(a, 3), round(b, 3)] for a, b in self.missed]
        if self.speech is not None:
            stored["speech"] = [[round(a, 3), round(b, 3)] for a, b in self.speech]
        return json.dumps(stored, ensure_ascii=False, separators=(",", ":"), allow_nan=False)

    @classmethod
    def from_json(cls, language: str, text: str, confidence: float | None = None) -> "Transcript":
        """The reverse of :meth:`to_json`. Raises ``ValueError`` if ``text`` has another form.

        Words that were stored without a probability get the ``confidence`` of their window.
        """
        try:
            stored = json.loads(text)
            words = tuple(TimedWord(str(w["word"]), float(w["start_s"]), float(w["end_s"])) for w in stored["words"])
            missed = tuple((float(a), float(b)) for a, b in stored.get("missed", ()))
            speech = tuple((float(a), float(b)) for a, b in stored["speech"]) if "speech" in stored else None
            given = [w.get("probability", confidence) for w in stored["words"]]
            probabilities = None if None in given else tuple(map(float, given))
            span_s = float(stored["start_s"]), float(stored["end_s"])
            return cls(language, words, span_s, missed=missed, speech=speech, probabilities=probabilities or None)
        except (KeyError, TypeError) as error:
            raise ValueError(f"{type(error).__name__}: {error}") from None


def _lengths_s(spans: Iterable[tuple[float, float]], within_s: tuple[float, float]) -> list[float]:
    return [max(0.0, min(end_s, within_s[1]) - max(start_s, within_s[0])) for start_s, end_s in spans]
