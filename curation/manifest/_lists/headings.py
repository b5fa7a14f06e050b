"""What the words of a heading say about a column."""

import re
import shlex
import unicodedata
from dataclasses import dataclass
from functools import lru_cache

from faceloom.inputs.tables import plain


@dataclass(frozen=True)
class TimeColumn:
    """A column with the ``start``, ``end``, ``duration`` or whole ``span`` of a clip. ``unit`` is "" if none is stated."""

    heading: str
    part: str
    unit: str = ""
    vague: bool = False
    """Whether the heading, such as ``in``, means a time only beside its counterpart."""
    inclusive: bool = False
    """Whether it holds the last frame, not the one after it."""


def _fold(text: str) -> str:
    return "".join(c for c in unicodedata.normalize("NFKD", text.casefold()) if not unicodedata.combining(c))


def _set(text: str) -> frozenset[str]:
    return frozenset(_fold(text).split())


UNITS_PER_SECOND = {"": 1.0, "s": 1.0, "ms": 1e3, "us": 1e6, "ns": 1e9, "min": 1 / 60}

_PARTS = {
    "start": _set(
        "start starting begin beginning beg onset inpoint anfang beginn début inicio comienzo inizio początek başlangıç "
        "начало 开始 起始 開始 시작"
    ),
    "end": _set("end ending stop finish until outpoint ende einde eind koniec bitiş конец 结束 結束 終了 종료"),
    "duration": _set(
        "duration durations dur length len runtime dauer länge durée duración duração durata duur длительность 时长 長さ 길이"
    ),
    "span": _set("span spans range ranges interval intervals segments startend fromto inout zeitraum"),
}
_VAGUE = {
    "start": _set("in from first offset seek ss von desde sourcein srcin"),
    "end": _set("out to till last bis hasta fin fim fine sourceout srcout"),
}
_UNITS = {
    "s": _set("s sec secs second seconds sek sekunden secondes segundos secondi сек 秒 초"),
    "ms": _set("ms msec msecs millis millisecond milliseconds millisekunden мс 毫秒"),
    "us": _set("us µs usec microseconds"),
    "ns": _set("ns nsec nanoseconds"),
    "min": _set("min mins minute minutes minuten"),
    "frame": _set("frame frames кадр 帧 フレーム"),
}
_TIME = _set("t ts tc time times timestamp timestamps timecode zeit temps tiempo tempo tijd время 时间 時間 시간")
_FILLERS = _TIME | _set("clip segment seg scene shot cut trim mark point pos position at de hhmmss mmss")
_AFTER = _set("in offset")
_WHOLE_FILE = _set("video file total full media source original audio")
_NEVER = _set(
    "score x y box bbox aspect ratio yaw pitch roll angle deg lat lon latitude longitude age year month day date created "
    "modified updated upload uploaded recorded published utc processing exposure alter jahr datum"
)
_OTHER_THINGS = _NEVER | _set(
    "count level rank rating grade star quality confidence conf prob probability similarity sim weight mos snr psnr "
    "ssim dover niqe iqa aesthetic aes flow blur sharpness brightness contrast lse loudness db valence arousal "
    "intensity mean avg std vote like ymin ymax width height left top right bottom size area resolution res "
    "px scale zoom byte kb mb gb filesize bitrate kbps rate fps hz focal price breite höhe id idx index no nr number "
    "num n take camera cam version fold split class category label group session trial episode season channel motion "
    "sync av max view face people speaker word text caption w h crop shape gender sex emotion neutral happy sad angry "
    "fear disgust surprise"
)
_PART_OF = {word: part for table in (_PARTS, _VAGUE) for part, all_ in table.items() for word in all_}
_UNIT_OF = {word: unit for unit, all_ in _UNITS.items() for word in all_}


def _either(all_: set[str]) -> str:
    return "|".join(sorted(all_, key=lambda word: (-len(word), word)))


_BESIDE = _either({*_FILLERS, *_UNIT_OF, *_AFTER})
_HEADING = re.compile(f"((?:{_BESIDE}){{0,3}}?)({_either({*_PART_OF})})((?:{_BESIDE}){{0,4}})")


def format_column_option(heading: str, meaning: str) -> str:
    """The option that gives a column this meaning, as it is typed into a shell."""
    return "--column " + shlex.quote(f"{heading if heading.isprintable() else plain(heading)}={meaning}")


@lru_cache(4096)
def split_heading_words(heading: str) -> frozenset[str]:
    """The words of a heading, in lower case and without accents."""
    return frozenset(re.findall(r"[^\W\d_]+", _fold(re.sub(r"(?<=[a-z])(?=[A-Z])", " ", heading))))


def parse_time_heading(heading: str) -> TimeColumn | None:
    """What the heading means if all its words are about a time, in any order and also run together."""
    found = _HEADING.fullmatch(_fold(plain(heading)))
    if not found:
        return None
    units = {_UNIT_OF[word] for word in re.findall(_BESIDE, f"{found[1]} {found[3]}") if word in _UNIT_OF}
    if len(units) > 1 or found[1] == "min":  # min_duration
        return None
    part = _PART_OF[found[2]]
    unit = "".join(units)
    return TimeColumn(heading, part, unit, found[2] not in _PARTS[part], (found[2], unit) == ("last", "frame"))


def parse_time_unit(heading: str) -> str:
    """The unit that a heading states; "" for none."""
    units = {_UNIT_OF[word] for word in split_heading_words(heading) if word in _UNIT_OF}
    if not re.search(r"minute|[(\[]mins?[)\]]", heading.lower()):  # t_min is a minimum
        units.discard("min")
    return units.pop() if len(units) == 1 else ""


def parse_span_part(heading: str) -> str:
    """The part of a span that one of the words names, as in ``speech_start``; "" for none."""
    said = split_heading_words(heading)
    if said == {"last", "frame"}:
        return "end"
    if said - _set("n nb num number of count") - _WHOLE_FILE in ({"frames"}, {"nframes"}, {"seconds"}):
        return "duration"
    return "duration" if said == {"frame", "count"} else next((p for p, all_ in _PARTS.items() if said & all_), "")


def has_only_time_words(heading: str) -> bool:
    """Whether the heading is like ``time``, ``segment`` or ``clip (ms)``."""
    return bool(said := split_heading_words(heading)) and said <= {*_FILLERS, *_UNIT_OF}


def is_frame_index_heading(heading: str) -> bool:
    """Whether the heading is like ``frame_idx`` or ``frame_no_2``."""
    said = split_heading_words(heading)
    return (
        len(said) == 2
        and parse_time_unit(heading) == "frame"
        and bool(said & _set("idx index indices no nr number id"))
    )


def have_same_time_unit(first: str, second: str) -> bool:
    """Whether both headings state the same unit of time, as ``left_sec`` and ``right_sec`` do."""
    plain_time = not any(
        rules_out_time(each) or "per" in split_heading_words(each) or "/" in each for each in (first, second)
    )
    return plain_time and parse_time_unit(first) == parse_time_unit(second) not in ("", "frame")


def has_time_word(heading: str) -> bool:
    """Whether one of the words means time, or is a unit of it."""
    return bool(split_heading_words(heading) & _TIME) or bool(parse_time_unit(heading))


def has_whole_file_word(heading: str) -> bool:
    """Whether the heading is like ``video_duration``."""
    return bool(split_heading_words(heading) & _WHOLE_FILE)


def rules_out_time(heading: str) -> bool:
    """Whether the heading rules out a time in a video, even beside a word such as ``start`` or above values such as 0:05."""
    return bool(split_heading_words(heading) & _NEVER)


def names_other_quantity(heading: str) -> bool:
    """Whether the heading names a score, a size, a date or something else that is not a time in a video."""
    if split_heading_words(heading) in ({"scene"}, {"shot"}, {"clip"}, {"segment"}):  # their numbers
        return True
    return any({word, word.removesuffix("s")} & _OTHER_THINGS for word in split_heading_words(heading))


def are_counterparts(first: str, second: str) -> bool:
    """Whether the headings differ only as a start and an end do: ``take_in`` and ``take_out``."""
    starts = split_heading_words(first) - split_heading_words(second)
    ends = split_heading_words(second) - split_heading_words(first)
    if starts == {"min"} and ends == {"max"}:
        return has_time_word(second)
    return [_PART_OF.get(word) for word in (*starts, *ends)] == ["start", "end"] and not rules_out_time(first)
