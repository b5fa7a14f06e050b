"""Spoken words with their times, and the form in which the ledger stores them."""

import json
import math
from dataclasses import dataclass, replace
from typing import NamedTuple

TRANSCRIPT = "transcript"
"""The name of the measure that finds the words."""
LANGUAGE_COLUMN, WORDS_COLUMN = "transcript_language", "transcript_words"
_SLACK_S = 0.25
"""How far a span may reach beyond what was transcribed: less than most words last."""


class Word(NamedTuple):
    """A word, on the clock of ``pts_s``. ``text`` has its punctuation, and begins with a space if one is written there."""

    text: str
    start_s: float
    end_s: float


@dataclass(frozen=True)
class Transcript:
    """What is said in the span ``span_s`` of a source's audio. Without words, nobody speaks.

    ``language`` is Whisper's code, such as ``en``; empty if it is not known. ``complete`` is False if a part of the span
    was not transcribed, so that words may be missing. ``missed`` are spans with speech that Whisper could not make out.
    """

    language: str = ""
    words: tuple[Word, ...] = ()
    span_s: tuple[float, float] = (-math.inf, math.inf)
    complete: bool = True
    missed: tuple[tuple[float, float], ...] = ()

    @property
    def text(self) -> str:
        """The words as one line."""
        return " ".join("".join(word.text for word in self.words).split())

    def between(self, start_s: float, end_s: float) -> "Transcript":
        """The words of which at least half is heard from ``start_s`` to ``end_s``."""
        words = tuple(word for word in self.words if start_s <= (word.start_s + word.end_s) / 2 < end_s)
        covered = self.span_s[0] - _SLACK_S <= start_s and end_s <= self.span_s[1] + _SLACK_S
        covered &= all(min(b, end_s) - max(a, start_s) <= _SLACK_S for a, b in self.missed)
        return replace(self, words=words, span_s=(start_s, end_s), complete=self.complete and covered)

    def to_json(self) -> str:
        """The value of the column ``transcript_words``. Times are rounded to milliseconds."""
        words = [{"word": w.text, "start_s": round(w.start_s, 3), "end_s": round(w.end_s, 3)} for w in self.words]
        stored: dict[str, object] = {
            "start_s": round(self.span_s[0], 3),
            "end_s": round(self.span_s[1], 3),
            "words": words,
        }
        if self.missed:
            stored["missed"] = [[round(a, 3), round(b, 3)] for a, b in self.missed]
        return json.dumps(stored, ensure_ascii=False, separators=(",", ":"), allow_nan=False)

    @classmethod
    def from_json(cls, language: str, text: str) -> "Transcript":
        """The reverse of :meth:`to_json`. Raises ``ValueError`` if ``text`` has another form."""
        try:
            stored = json.loads(text)
            words = tuple(Word(str(w["word"]), float(w["start_s"]), float(w["end_s"])) for w in stored["words"])
            missed = tuple((float(a), float(b)) for a, b in stored.get("missed", ()))
            return cls(language, words, (float(stored["start_s"]), float(stored["end_s"])), missed=missed)
        except (KeyError, TypeError) as error:
            raise ValueError(f"{type(error).__name__}: {error}") from None
