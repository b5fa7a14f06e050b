"""Tells a caption from a transcript, and from the description of a video that is much longer than its samples."""

import re
from collections import Counter

from faceloom._text.cells import to_single_line

LONG_VIDEO_S = 60
"""From this length on, a video has a dozen samples, and no detailed text is true of each."""
_MOST_WORDS, _MOST_WORDS_IF_LONG = 600, 60
"""Text encoders of video models read about 512 tokens. People say 120 words a minute, or more."""
_FIX = "write in it what is seen"
_CUE = re.compile(r"\d\s*-->\s*\d|\AWEBVTT")
_TIMED_LINE = re.compile(r"^\W{0,3}\d{1,2}:\d\d(?!\d)", re.MULTILINE)
_SPEAKER = re.compile(r"^\[?(\w[\w .]{0,24})\]?[:\uff1a]", re.MULTILINE)
_LINK = re.compile(r"https?://\S|\bwww\.\w", re.IGNORECASE)
_QUOTED = re.compile(
    r'"[^"]*"|“[^”]*”|„[^“”]*[“”]|«[^»]*»|「[^」]*」|<d>.*?</d>|<S>.*?<E>'
    r"|(?<!\w)['\u2018].*?['\u2019](?!\w)|(?:\bsays|\bsaying|说|說)[:,\uff1a\uff0c].*"
)
_SPEECH_FIELD = re.compile(r"\b(?:speech|dialog(?:ue)?)(?:\]:?|:)(.*?)(?=\[\w+\]|\b\w+: |$)", re.IGNORECASE)
_SPOKEN = re.compile(
    r"\bI\b|(?i:\b(?:me|my|our|your|ich|wir|je|nous|vous|я|мы|вы)\b|\b(?:we|you)\b(?! (?:can |also )*see))|[我你私僕]"
)
_ADDRESSING = re.compile(
    r"(?<=[a-z,] )I [a-z]|\bI['\u2019]|[你僕]|我(?![们們])|私は|(?i:\b(?:your|you(?! (?:can |also )*see)|я"
    r"|ich (?:bin|habe|denke|glaube|möchte|will|kann)|je (?:suis|pense|crois|vais|veux))\b)"
)
"""Unlike "je", "me" or "wir", these are neither words of other languages, nor usual in descriptions."""
_FIELD = re.compile(r"visual|speech|dialog(?:ue)?|sounds?|audio|text|scene|shot|camera|action", re.IGNORECASE)
_OF_LRS = re.compile(r"\A\s*Text:.*\n\s*Conf:")
_NUMBER = re.compile(r"(?<![^\s,;|\[(])-?\d+(?:\.\d+)?(?:e[-+]?\d+)?(?![^\s,;|\])])")
_MEASURED_LINE = re.compile(r"^[^:=\n]{1,30}[:=][ \t]*-?\d[\d.]*(?: \w+)?[ \t]*$", re.MULTILINE)
MAYBE_TRANSCRIPT_NOTE = f"it is used, but may be a transcript; if so, {_FIX}, and put spoken words in quotes"
_UNSPACED = re.compile("[\u0e00-\u0e7f\u3040-\u30ff\u3400-\u9fff]")


def find_caption_problem(text: str, video_s: float, *, by_form: bool = True) -> str | None:
    """Why ``text`` is not the caption of a video of ``video_s`` seconds, and the fix; None if it is.

    ``by_form`` is the setting ``beside.by_form``.
    """
    line = to_single_line(text)
    text = "\n".join(text.splitlines())
    words = count_words(line)
    if not line:
        return f"it is empty; {_FIX}"
    if line.startswith("{\\rtf"):
        return "it is formatted text (RTF); save it as plain text"
    if _CUE.search(line) or len(_TIMED_LINE.findall(text)) > 1:
        return f"it has times, like a transcript or a list of chapters; {_FIX}"
    if by_form and _is_annotation(text):
        return f"it has a dataset's annotations, such as numbers or spoken words; {_FIX}"
    speakers = Counter(name for name in _SPEAKER.findall(text) if not (by_form and _FIELD.fullmatch(name)))
    unquoted = _unquote(line) if by_form else _QUOTED.sub(" ", line)
    takes_turns = speakers.total() > 2 and len(speakers) < speakers.total()
    if takes_turns or (not by_form and _has_pronouns(unquoted)):
        return f"it reads like a transcript; {_FIX}, and put spoken words in quotes"
    if _LINK.search(unquoted):
        return f"it has a link, like the description of an upload; {_FIX}"
    if video_s >= LONG_VIDEO_S and words > _MOST_WORDS_IF_LONG:
        return (
            f"it has over {_MOST_WORDS_IF_LONG} words about a video of {LONG_VIDEO_S} s or more, and a sample shows a few "
            "seconds; keep only what is true of each"
        )
    return f"it has over {_MOST_WORDS} words, too many for a caption; shorten it" if words > _MOST_WORDS else None


def is_likely_transcript(line: str, *, plainly: bool = False) -> bool:
    """Guess from pronouns whether it is a transcript. Unless it must be one ``plainly``, other languages mislead this."""
    unquoted = _unquote(line)
    return _has_pronouns(unquoted) and (not plainly or _ADDRESSING.search(unquoted) is not None)


def _has_pronouns(line: str) -> bool:
    return len(_SPOKEN.findall(line)) >= max(3, count_words(line) / 25)


def _unquote(line: str) -> str:
    return _SPEECH_FIELD.sub(" ", _QUOTED.sub(" ", line))


def _is_annotation(text: str) -> bool:
    """Whether it is laid out like LRS2, or most of its words or lines are numbers."""
    rest, numbers = _NUMBER.subn(" ", text)
    is_measured = len(_MEASURED_LINE.findall(text)) > max(2, len(text.strip().splitlines()) / 2)
    return is_measured or numbers > max(3, count_words(rest.replace(",", " "))) or _OF_LRS.match(text) is not None


def find_quotations(line: str) -> list[str]:
    """The spoken words in a caption: in quotes, after "says:", or in a field such as ``[SPEECH]:``."""
    marked = _QUOTED.findall(re.sub(r"(?:says|saying|说|說)\W ?(?=[\"'“„«「<\u2018])", " ", line))
    return marked + _SPEECH_FIELD.findall(line)


def count_words(line: str) -> float:
    """Where words have no spaces, two characters count as one."""
    spaced, characters = _UNSPACED.subn(" ", line)
    return sum(any(map(str.isalnum, word)) for word in spaced.split()) + characters / 2
