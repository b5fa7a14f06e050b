"""Heuristics that decide whether a text is usable as a caption.

They reject transcripts, dataset annotations, upload descriptions, and detailed descriptions of a video that is much
longer than the training samples that are extracted from it.
"""

import re
from collections import Counter

from faceloom.text.cells import to_single_line

LONG_VIDEO_S = 60
"""The duration from which a video yields a dozen samples, so that no detailed caption is true of all of them."""
_MAX_WORDS = 600
"""The longest accepted caption. The text encoders of video models read only about 512 tokens."""
_MAX_WORDS_FOR_LONG_VIDEO = 60
"""The longest accepted caption of a long video. A transcript exceeds it, because people say 120 words a minute or more."""
_REMEDY = "write a description of what the video shows"
_SUBTITLE_CUE = re.compile(r"\d\s*-->\s*\d|\AWEBVTT")
_TIMED_LINE = re.compile(r"^\W{0,3}\d{1,2}:\d\d(?!\d)", re.MULTILINE)
_SPEAKER_LABEL = re.compile(r"^\[?(\w[\w .]{0,24})\]?[:\uff1a]", re.MULTILINE)
_LINK = re.compile(r"https?://\S|\bwww\.\w", re.IGNORECASE)
_QUOTED_SPEECH = re.compile(
    r'"[^"]*"|“[^”]*”|„[^“”]*[“”]|«[^»]*»|「[^」]*」|<d>.*?</d>|<S>.*?<E>'
    r"|(?<!\w)['\u2018].*?['\u2019](?!\w)|(?:\bsays|\bsaying|说|說)[:,\uff1a\uff0c].*"
)
"""Matches spoken words in quotation marks or speech tags, or after "says:"."""
_SPEECH_FIELD = re.compile(r"\b(?:speech|dialog(?:ue)?)(?:\]:?|:)(.*?)(?=\[\w+\]|\b\w+: |$)", re.IGNORECASE)
"""Matches a field of a structured caption that holds spoken words, such as ``[SPEECH]: ...``."""
_PERSONAL_PRONOUN = re.compile(
    r"\bI\b|(?i:\b(?:me|my|our|your|ich|wir|je|nous|vous|я|мы|вы)\b|\b(?:we|you)\b(?! (?:can |also )*see))|[我你私僕]"
)
"""Matches first- and second-person pronouns in several languages, except in phrases such as "we see"."""
_CLEAR_SPEECH_MARKER = re.compile(
    r"(?<=[a-z,] )I [a-z]|\bI['\u2019]|[你僕]|我(?![们們])|私は|(?i:\b(?:your|you(?! (?:can |also )*see)|я"
    r"|ich (?:bin|habe|denke|glaube|möchte|will|kann)|je (?:suis|pense|crois|vais|veux))\b)"
)
"""Matches clear signs of speech. Unlike "je", "me" or "wir", they are neither words of other languages nor usual in
descriptions.
"""
_CAPTION_FIELD_NAME = re.compile(
    r"visual|speech|dialog(?:ue)?|sounds?|audio|text|scene|shot|camera|action", re.IGNORECASE
)
"""Matches the labels of a structured caption, which must not be mistaken for the names of speakers."""
_LRS_HEADER = re.compile(r"\A\s*Text:.*\n\s*Conf:")
"""Matches the start of an annotation file of the lip-reading dataset LRS2."""
_NUMBER = re.compile(r"(?<![^\s,;|\[(])-?\d+(?:\.\d+)?(?:e[-+]?\d+)?(?![^\s,;|\])])")
_MEASUREMENT_LINE = re.compile(r"^[^:=\n]{1,30}[:=][ \t]*-?\d[\d.]*(?: \w+)?[ \t]*$", re.MULTILINE)
"""Matches a line that assigns a number to a name, such as ``fps: 25``."""
_UNSPACED_CHARACTER = re.compile("[\u0e00-\u0e7f\u3040-\u30ff\u3400-\u9fff]")
"""Matches a character of a script that has no spaces between words: Thai, Japanese or Chinese."""


def find_caption_problem(text: str, video_s: float, *, is_declared: bool = False) -> str | None:
    """Return why a text is unusable as a caption and how to fix it, or None if it is usable.

    Args:
        video_s: The duration of the video in seconds.
        is_declared: The user has said that the text is a caption, so do not judge by its wording whether it is one.
    """
    line = to_single_line(text)
    num_words = count_words(line)

    if not line:
        return f"it is empty; {_REMEDY}"
    if line.startswith("{\\rtf"):
        return "it is formatted text (RTF); save it as plain text"
    if _SUBTITLE_CUE.search(line):
        return f"it contains timestamps, like subtitles; {_REMEDY}"
    if not is_declared and (reason := _recognise_other_text("\n".join(text.splitlines()), line)):
        return f"{reason}; {_REMEDY}"

    if video_s >= LONG_VIDEO_S and num_words > _MAX_WORDS_FOR_LONG_VIDEO:
        return (
            f"it has over {_MAX_WORDS_FOR_LONG_VIDEO} words about a video of {LONG_VIDEO_S} s or more, but each "
            "sample shows only a few seconds; keep only what is true of every part of the video"
        )
    return f"it has over {_MAX_WORDS} words, too many for a caption; shorten it" if num_words > _MAX_WORDS else None


def _recognise_other_text(text: str, line: str) -> str | None:
    """Return why a text seems to be a transcript, an annotation or an upload's description, or None if it does not.

    ``text`` has its line breaks, and ``line`` is the same text as a single line.
    """
    if len(_TIMED_LINE.findall(text)) > 1:
        return "it contains timestamps, like a transcript or a list of chapters"
    if _is_annotation(text):
        return "it contains a dataset's annotations, such as numbers or spoken words"

    # A dialogue has at least three speaker labels, of which one repeats.
    speaker_counts = Counter(name for name in _SPEAKER_LABEL.findall(text) if not _CAPTION_FIELD_NAME.fullmatch(name))
    if speaker_counts.total() > 2 and len(speaker_counts) < speaker_counts.total():
        return "it reads like the transcript of a dialogue"
    return "it contains a link, like the description of an upload" if _LINK.search(remove_quoted_speech(line)) else None


def is_speech(line: str) -> bool:
    """Return whether a text is clearly speech, judging by the pronouns outside its quotations.

    A clear sign is required besides many pronouns, because words of other languages can be mistaken for those.
    """
    unquoted = remove_quoted_speech(line)
    return _has_many_pronouns(unquoted) and _CLEAR_SPEECH_MARKER.search(unquoted) is not None


def _has_many_pronouns(line: str) -> bool:
    """Return whether a text has at least three first- or second-person pronouns, and at least one per 25 words."""
    return len(_PERSONAL_PRONOUN.findall(line)) >= max(3, count_words(line) / 25)


def remove_quoted_speech(line: str) -> str:
    """Replace quotations and speech fields with spaces."""
    return _SPEECH_FIELD.sub(" ", _QUOTED_SPEECH.sub(" ", line))


def _is_annotation(text: str) -> bool:
    """Return whether a text is a dataset's annotation: it is laid out as in LRS2, most of its words are numbers, or
    most of its lines assign a number to a name.
    """
    remaining_text, num_numbers = _NUMBER.subn(" ", text)
    is_mostly_measurements = len(_MEASUREMENT_LINE.findall(text)) > max(2, len(text.strip().splitlines()) / 2)
    return (
        is_mostly_measurements
        or num_numbers > max(3, count_words(remaining_text.replace(",", " ")))
        or _LRS_HEADER.match(text) is not None
    )


def find_quotations(line: str) -> list[str]:
    """Return the spoken words in a caption, which stand in quotes, after "says:", or in a field such as ``[SPEECH]:``."""
    # Remove "says:" where a quotation follows it. The pattern would otherwise take the whole rest of the line as
    # speech.
    quotations = _QUOTED_SPEECH.findall(re.sub(r"(?:says|saying|说|說)\W ?(?=[\"'“„«「<\u2018])", " ", line))
    return quotations + _SPEECH_FIELD.findall(line)


def split_words(text: str) -> list[str]:
    """Return the case-folded words of a text, without digits. In scripts without spaces, each character is a word."""
    return re.findall(r"[^\W\d_]+", _UNSPACED_CHARACTER.sub(r" \g<0> ", text.casefold()))


def count_words(line: str) -> float:
    """Count the words in a text. In scripts without spaces, two characters count as one word."""
    spaced_text, num_unspaced_characters = _UNSPACED_CHARACTER.subn(" ", line)
    return sum(any(map(str.isalnum, word)) for word in spaced_text.split()) + num_unspaced_characters / 2
