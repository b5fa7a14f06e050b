"""Interpret the headings in a video list by their words, some of them in several languages.

This module looks only at headings, not at values.
"""

import re
import shlex
import unicodedata
from dataclasses import dataclass
from functools import lru_cache

from faceloom.text.cells import plain


@dataclass(frozen=True)
class TimeColumn:
    """A column that holds one part of a segment's time span.

    Attributes:
        bound: "start", "end", "duration" or "span".
        unit: "s", "ms", "us", "ns", "min" or "frame", or "" if none is stated.
    """

    heading: str
    bound: str
    unit: str = ""
    is_ambiguous: bool = False
    """Whether the heading, such as ``in``, means a time only when a counterpart, such as ``out``, is present too."""
    inclusive: bool = False
    """Whether the column holds the segment's last frame, and not the frame after it."""

    @property
    def is_frame_position(self) -> bool:
        """Whether the column says at which frame a segment starts or ends."""
        return self.unit == "frame" and self.bound != "duration"


def _fold_case_and_accents(text: str) -> str:
    """Return a text case-folded and without accents."""
    return "".join(char for char in unicodedata.normalize("NFKD", text.casefold()) if not unicodedata.combining(char))


def _make_word_set(text: str) -> frozenset[str]:
    """Return the whitespace-separated words of a text, case-folded and without accents."""
    return frozenset(_fold_case_and_accents(text).split())


UNITS_PER_SECOND = {"": 1.0, "s": 1.0, "ms": 1e3, "us": 1e6, "ns": 1e9, "min": 1 / 60}
"""How many of each unit make one second. Frames are absent, because they depend on the frame rate."""

_PART_WORDS = {
    "start": _make_word_set(
        "start starting begin beginning beg onset inpoint anfang beginn début inicio comienzo inizio początek başlangıç "
        "начало 开始 起始 開始 시작"
    ),
    "end": _make_word_set(
        "end ending stop finish until outpoint ende einde eind koniec bitiş конец 结束 結束 終了 종료"
    ),
    "duration": _make_word_set(
        "duration durations dur length len runtime dauer länge durée duración duração durata duur длительность 时长 長さ 길이"
    ),
    "span": _make_word_set("span spans range ranges interval intervals segments startend fromto inout zeitraum"),
}
"""The words that clearly name each part of a span."""
_VAGUE_PART_WORDS = {
    "start": _make_word_set("in from first offset seek ss von desde sourcein srcin"),
    "end": _make_word_set("out to till last bis hasta fin fim fine sourceout srcout"),
}
"""The words that may name a start or an end, but may also mean something else."""
_UNIT_WORDS = {
    "s": _make_word_set("s sec secs second seconds sek sekunden secondes segundos secondi сек 秒 초"),
    "ms": _make_word_set("ms msec msecs millis millisecond milliseconds millisekunden мс 毫秒"),
    "us": _make_word_set("us µs usec microseconds"),
    "ns": _make_word_set("ns nsec nanoseconds"),
    "min": _make_word_set("min mins minute minutes minuten"),
    "frame": _make_word_set("frame frames кадр 帧 フレーム"),
}
_TIME_WORDS = _make_word_set(
    "t ts tc time times timestamp timestamps timecode zeit temps tiempo tempo tijd время 时间 時間 시간"
)
_FILLER_WORDS = _TIME_WORDS | _make_word_set(
    "clip segment seg scene shot cut trim mark point pos position at de hhmmss mmss"
)
"""The words that may occur in a time column's heading without changing its meaning."""
_LINKING_WORDS = _make_word_set("in offset")
"""Further words that may accompany a part, as in ``start_in_ms`` or ``start_offset``."""
_WHOLE_FILE_WORDS = _make_word_set("video file total full media source original audio")
"""The words that indicate a property of the whole file, and not of the segment."""
_NEVER_TIME_WORDS = _make_word_set(
    "score x y box bbox aspect ratio yaw pitch roll angle deg lat lon latitude longitude age year month day date created "
    "modified updated upload uploaded recorded published utc processing exposure alter jahr datum"
)
"""The words that rule out a time within a video, whatever else the heading says."""
_OTHER_QUANTITY_WORDS = _NEVER_TIME_WORDS | _make_word_set(
    "count level rank rating grade star quality confidence conf prob probability similarity sim weight mos snr psnr "
    "ssim dover niqe iqa aesthetic aes flow blur sharpness brightness contrast lse loudness db valence arousal "
    "intensity mean avg std vote like ymin ymax width height left top right bottom size area resolution res "
    "px scale zoom byte kb mb gb filesize bitrate kbps rate fps hz focal price breite höhe id idx index no nr number "
    "num n take camera cam version fold split class category label group session trial episode season channel motion "
    "sync av max view face people speaker word text caption w h crop shape gender sex emotion neutral happy sad angry "
    "fear disgust surprise"
)
"""The words that suggest a quantity other than a time within a video."""
_PART_BY_WORD = {
    word: part for table in (_PART_WORDS, _VAGUE_PART_WORDS) for part, words in table.items() for word in words
}
_UNIT_BY_WORD = {word: unit for unit, words in _UNIT_WORDS.items() for word in words}


def _join_alternatives(words: set[str]) -> str:
    """Return a regular expression that matches any of the words, trying the longest first."""
    return "|".join(sorted(words, key=lambda word: (-len(word), word)))


_MODIFIER_REGEX = _join_alternatives({*_FILLER_WORDS, *_UNIT_BY_WORD, *_LINKING_WORDS})
"""A regular expression for one word that may stand before or after the part in a time column's heading."""
_TIME_HEADING_PATTERN = re.compile(
    f"((?:{_MODIFIER_REGEX}){{0,3}}?)({_join_alternatives({*_PART_BY_WORD})})((?:{_MODIFIER_REGEX}){{0,4}})"
)
"""Matches a normalised time heading. Its groups are the words before the part, the part's word, and the words after it."""


def format_column_option(heading: str, meaning: str) -> str:
    """Return the ``--column`` option that gives a heading this meaning, quoted for a shell."""
    return "--column " + shlex.quote(f"{heading if heading.isprintable() else plain(heading)}={meaning}")


@lru_cache(4096)
def split_heading_words(heading: str) -> frozenset[str]:
    """Return a heading's words, case-folded and without accents. It is split at digits, punctuation and camel case."""
    return frozenset(re.findall(r"[^\W\d_]+", _fold_case_and_accents(re.sub(r"(?<=[a-z])(?=[A-Z])", " ", heading))))


def parse_time_heading(heading: str) -> TimeColumn | None:
    """Return the time column that a heading describes, or None unless it names a part and has only words about time.

    The words may be in any order and may be run together, as in ``starttimems``.
    """
    heading_match = _TIME_HEADING_PATTERN.fullmatch(_fold_case_and_accents(plain(heading)))
    if not heading_match:
        return None
    units = {
        _UNIT_BY_WORD[word]
        for word in re.findall(_MODIFIER_REGEX, f"{heading_match[1]} {heading_match[3]}")
        if word in _UNIT_BY_WORD
    }
    if len(units) > 1 or heading_match[1] == "min":  # In min_duration, "min" means minimum.
        return None
    part = _PART_BY_WORD[heading_match[2]]
    unit = "".join(units)

    # The column is vague unless its word is in `_PART_WORDS`, and only `last_frame` and its variants are inclusive.
    return TimeColumn(
        heading, part, unit, heading_match[2] not in _PART_WORDS[part], (heading_match[2], unit) == ("last", "frame")
    )


def parse_time_unit(heading: str) -> str:
    """Return the unit of time that a heading states, or "" if it states none or several."""
    units = {_UNIT_BY_WORD[word] for word in split_heading_words(heading) if word in _UNIT_BY_WORD}
    if not re.search(r"minute|[(\[]mins?[)\]]", heading.lower()):  # In t_min, "min" means minimum.
        units.discard("min")
    return units.pop() if len(units) == 1 else ""


def parse_span_part(heading: str) -> str:
    """Return the part of a span that a heading names, even among other words as in ``speech_start``, or "" for none.

    A count of frames or seconds, such as ``num_frames``, is a duration.
    """
    heading_words = split_heading_words(heading)
    if heading_words == {"last", "frame"}:
        return "end"
    if heading_words - _make_word_set("n nb num number of count") - _WHOLE_FILE_WORDS in (
        {"frames"},
        {"nframes"},
        {"seconds"},
    ):
        return "duration"
    return (
        "duration"
        if heading_words == {"frame", "count"}
        else next((part for part, words in _PART_WORDS.items() if heading_words & words), "")
    )


def has_only_time_words(heading: str) -> bool:
    """Return whether a heading has only units and general words for a time or a clip, like ``segment`` or ``clip (ms)``."""
    return bool(heading_words := split_heading_words(heading)) and heading_words <= {*_FILLER_WORDS, *_UNIT_BY_WORD}


def is_frame_index_heading(heading: str) -> bool:
    """Return whether a heading names a frame index, like ``frame_idx`` or ``frame_no_2``."""
    heading_words = split_heading_words(heading)
    return (
        len(heading_words) == 2
        and parse_time_unit(heading) == "frame"
        and bool(heading_words & _make_word_set("idx index indices no nr number id"))
    )


def have_same_time_unit(first: str, second: str) -> bool:
    """Return whether two headings state the same unit of time, as ``left_sec`` and ``right_sec`` do.

    Frames do not count. Neither do rates, such as ``words_per_sec``, or headings that rule out a time.
    """
    may_be_times = not any(
        rules_out_time(heading) or "per" in split_heading_words(heading) or "/" in heading
        for heading in (first, second)
    )
    return may_be_times and parse_time_unit(first) == parse_time_unit(second) not in ("", "frame")


def has_time_word(heading: str) -> bool:
    """Return whether a heading contains a word for time, or states a unit of time."""
    return bool(split_heading_words(heading) & _TIME_WORDS) or bool(parse_time_unit(heading))


def has_whole_file_word(heading: str) -> bool:
    """Return whether a heading refers to the whole file, as ``video_duration`` does."""
    return bool(split_heading_words(heading) & _WHOLE_FILE_WORDS)


def rules_out_time(heading: str) -> bool:
    """Return whether a heading has a word, such as ``date`` or ``ratio``, that rules out a time within a video.

    Such a word outweighs a word like ``start``, and values like 0:05.
    """
    return bool(split_heading_words(heading) & _NEVER_TIME_WORDS)


def names_other_quantity(heading: str) -> bool:
    """Return whether a heading names a score, a size, a date or something else that is not a time within a video."""
    # On its own, such a word stands for the number of the scene, shot, clip or segment.
    if split_heading_words(heading) in ({"scene"}, {"shot"}, {"clip"}, {"segment"}):
        return True
    return any({word, word.removesuffix("s")} & _OTHER_QUANTITY_WORDS for word in split_heading_words(heading))


def are_counterparts(first: str, second: str) -> bool:
    """Return whether two headings differ only as a start and an end do, in that order, like ``take_in`` and ``take_out``."""
    first_only_words = split_heading_words(first) - split_heading_words(second)
    second_only_words = split_heading_words(second) - split_heading_words(first)
    if first_only_words == {"min"} and second_only_words == {"max"}:
        return has_time_word(second)
    return [_PART_BY_WORD.get(word) for word in (*first_only_words, *second_only_words)] == [
        "start",
        "end",
    ] and not rules_out_time(first)
