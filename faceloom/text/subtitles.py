"""Check whether a text repeats a subtitle file. Transcription tools write both, under the same name."""

import json
import re
from contextlib import suppress

from faceloom.text.caption_checks import remove_quoted_speech, split_words

_MARKUP = re.compile(r"\AWEBVTT.*(?:\n.+)*|^.*-->.*$|<[^<>\n]*>|\{\\[^{}\n]*\}|\\[Nnh]|&#?\w+;", re.MULTILINE)
"""Matches WebVTT's header, lines of timestamps, tags, style codes and escapes."""
_PHRASE_WORDS = 3
_MIN_REPEATED_FRACTION = 0.8
_MIN_DISTINCTIVE_WORDS = 8
"""A shorter text, such as "a young man", may be spoken by chance. It counts only if the subtitles say little else."""


def repeats_subtitles(text: str, subtitles: str) -> bool:
    """Return whether nearly all words of a text are in phrases that the subtitles have too.

    Case, punctuation and digits are ignored. So are quotations, since a caption may quote what a person says.

    Args:
        subtitles: The content of a subtitle file, in any common format.
    """
    words = split_words(remove_quoted_speech(text)) or split_words(text)
    spoken_words = split_words(_remove_markup(subtitles))
    if not words or (len(words) < _MIN_DISTINCTIVE_WORDS and len(set(spoken_words)) > 2 * len(words)):
        return False

    length = min(_PHRASE_WORDS, len(words))
    spoken_phrases = {tuple(spoken_words[start : start + length]) for start in range(len(spoken_words))}
    repeated_positions = {
        position
        for start in range(len(words) - length + 1)
        if tuple(words[start : start + length]) in spoken_phrases
        for position in range(start, start + length)
    }
    return len(repeated_positions) >= _MIN_REPEATED_FRACTION * len(words)


def _remove_markup(subtitles: str) -> str:
    """Return the spoken text of a subtitle file."""
    with suppress(ValueError, LookupError, TypeError, AttributeError, RecursionError):  # YouTube's json3
        return " ".join(part["utf8"] for event in json.loads(subtitles)["events"] for part in event.get("segs", ()))
    return _MARKUP.sub(" ", "\n".join(subtitles.splitlines()))
