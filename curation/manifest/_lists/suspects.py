"""Finds columns that look like times but are not understood. As labels, they would turn spans into whole videos."""

import re
from collections.abc import Iterator, Mapping
from itertools import pairwise, permutations

from faceloom.curation.manifest._lists import headings
from faceloom.curation.manifest._lists.columns import ColumnLayout
from faceloom.curation.manifest._lists.headings import format_column_option
from faceloom.curation.manifest._lists.notation import (
    BARE_NUMBER_PATTERN,
    SLICE_PATTERN,
    TIMECODE_PATTERN,
    parse_rough_time,
    parse_time_ranges,
)
from faceloom.curation.manifest._lists.sample import ColumnPreview, get_cell_text, is_mostly_true
from faceloom.errors import UserError
from faceloom.inputs.tables import plain
from faceloom.storage.storage_errors import scrubbed

_NO_TIME = re.compile(
    r"\d+:\d|9:16|16:10|[\d.]+M|(19|20)\d\d[-/.]\d\d.*|\d\d?[-/.]\d\d?[-/.](19|20)\d\d.*|\d{8,}(\.\d+)?"
)
"""Aspect ratios, sizes and dates."""
_DATE = re.compile(r"(19|20)\d\d(0[1-9]|1[0-2])[0-3]\d|1\d{9}(\d{3})?(\.\d+)?")
_TIMED_TEXT = re.compile(
    r"\d(:\d\d|s\b)\D{1,8}[\d.]+(:\d\d|s\b)|\d:\d\d[.,]\d+\D{1,8}\d+:\d\d|['\"](start|begin)\w*['\"]: ?['\"]?\d"
)
_ODD_TIME = re.compile(r"0\d[.-][0-5]\d[.-][0-5]\d([.,-]\d+)?|[\d.,]+ ?(se[ckg]\w*|frames?|сек|초)\.?")
"""Times that are not read, such as 00.01.30 or 4 Sek."""
_TIMED_LINK = re.compile(r"youtu\.?be\S+[?&#](t|start)=0*[1-9]")


def check_unused_time_columns(layout: ColumnLayout, sample: ColumnPreview) -> str | None:
    """Raise :class:`UserError` if an unused column looks like part of a span. Returns a warning for weaker signs."""
    if layout.has_complete_span:
        if further := _further_spans(layout, sample):
            raise UserError(
                f"{layout.path}: {' and '.join(map(repr, further))} may hold further spans; give each span its own row, or "
                f"add {' '.join(format_column_option(heading, 'label') for heading in further)}"
            )
        return None
    judge = _Judge(layout, sample)
    if found := {
        heading: part for heading in layout.unassigned_headings if (part := judge.guess_span_part(heading))
    } | dict(judge.in_pairs()):
        raise UserError(f"{layout.path}: {_advice(found, sample)}")
    found = judge.possible_pair()
    return f"{layout.path.name}: the labels {_advice(found, sample)}" if found else _timed_link(layout, sample)


def _timed_link(layout: ColumnLayout, sample: ColumnPreview) -> str | None:
    """A warning for a link with ``?t=90``. It is not taken for the start, because browsers add it unasked."""
    path = layout.named["path"]
    timed = next((row for row in sample.get_filled_rows(path) if _TIMED_LINK.search(get_cell_text(row, path))), None)
    if timed is None or "start" in layout.times:
        return None
    return f"{layout.path.name}:{timed.line}: the time in the link is not read; if the clip starts there, add a column start"


def _further_spans(layout: ColumnLayout, sample: ColumnPreview) -> list[str]:
    """Columns such as ``start2`` beside ``start``."""
    used = [headings.split_heading_words(column.heading) for column in layout.times.values()]
    return [
        h
        for h in layout.unassigned_headings
        if h[-1:].isdigit() and headings.split_heading_words(h) in used and sample.has_times(h)
    ]


def _advice(found: Mapping[str, str], sample: ColumnPreview) -> str:
    shown = " and ".join(f"{heading!r} ({scrubbed(sample.texts(heading)[0])[:40]!r})" for heading in found)
    first_of = {part: heading for heading, part in reversed(list(found.items()))}
    mapped = " ".join(
        format_column_option(heading, part) for heading, part in found.items() if first_of[part] == heading
    )
    return (
        f"{shown} may say where clips start or end. If so, add for example {mapped} (also: duration, span, "
        f"start_ms, end_frame, …). If not, add {' '.join(format_column_option(heading, 'label') for heading in found)}"
    )


class _Judge:
    def __init__(self, layout: ColumnLayout, sample: ColumnPreview) -> None:
        self._layout = layout
        self._sample = sample
        self._missing = "end" if "start" in layout.times else "start"

    def guess_span_part(self, heading: str) -> str:
        """The part of a span that the column may be, whatever stands beside it; "" for none."""
        sample = self._sample
        part = headings.parse_span_part(heading)
        texts = sample.texts(heading)
        other = headings.names_other_quantity(heading)
        if headings.is_frame_index_heading(heading) and is_mostly_true(map(SLICE_PATTERN.fullmatch, texts)):
            return "span"
        if is_mostly_true(map(_NO_TIME.fullmatch, texts)) and (
            other or not sample.has_bare_numbers(heading) or is_mostly_true(map(_DATE.fullmatch, texts))
        ):
            return ""
        if headings.rules_out_time(heading):
            return ""
        if sample.has_ranges(heading):
            ends = [end for row in sample.get_filled_rows(heading) for _, end in parse_time_ranges(row.cells[heading])]
            if not is_mostly_true(map(BARE_NUMBER_PATTERN.fullmatch, ends)) or headings.has_time_word(heading):
                return "span"
            long = any((parse_rough_time(end) or 0) > 1 for end in ends)
            return "span" if not other and (part or (long and self._plausible(heading))) else ""
        marks = not other or headings.split_heading_words(heading) & {
            "label",
            "labels",
        }  # as annotation tools call them
        if marks and not sample.has_times(heading) and is_mostly_true(map(_TIMED_TEXT.search, texts)):
            return "span"
        if part in ("start", "end"):
            return part if any(re.match(r"\W?\w?\d", text) for text in texts) else ""
        if not other and not part and not sample.has_times(heading):
            return self._missing if is_mostly_true(_ODD_TIME.fullmatch(text.lower()) for text in texts) else ""
        if not sample.has_times(heading) or self._is_file_length(heading) or self._is_first_timecode(heading):
            return ""
        if part == "duration":
            of_clip = not headings.has_whole_file_word(heading) and (not other or headings.parse_time_unit(heading))
            return part if self._layout.times and of_clip else ""
        if sample.has_bare_numbers(heading):
            named = headings.has_time_word(heading) and (
                headings.has_only_time_words(heading) or headings.parse_time_heading(heading)
            )
            in_seconds = headings.parse_time_unit(heading) in ("", "s")
            return self._missing if named and not other and (not in_seconds or self._plausible(heading)) else ""
        return (
            self._missing if is_mostly_true(map(TIMECODE_PATTERN.fullmatch, texts)) or self._plausible(heading) else ""
        )

    def in_pairs(self) -> Iterator[tuple[str, str]]:
        """Neighbours whose values behave like a start and an end or a duration, in whatever language, with their parts."""
        sample = self._sample
        undecided = self._layout.unassigned_headings
        used = {column.heading: part for part, column in self._layout.times.items() if part != "duration"}
        numeric = [h for h in (*sample.top, *sample.nested) if (h in undecided or h in used) and sample.has_times(h)]
        for first, second in permutations((heading for heading in numeric if heading not in used), 2):
            if headings.are_counterparts(first, second) and is_mostly_true(
                a < b for a, b in sample.get_joint_values(first, second)
            ):
                yield from ((first, "start"), (second, "end"))
        for pair in pairwise(numeric):
            timed = headings.have_same_time_unit(*pair) or all(map(headings.is_frame_index_heading, pair))
            if (not timed and any(map(self._is_other_thing, pair))) or used.get(pair[1]) == "start":
                continue
            if used.get(pair[0]) == "end":
                if tuple(map(plain, pair)) == ("t1", "t2"):  # here t1 is not the end
                    yield from zip(pair, ("start", "end"), strict=True)
            elif part := self._second_part(*pair):
                yield from (each for each in zip(pair, ("start", part), strict=True) if each[0] not in used)

    def possible_pair(self) -> dict[str, str]:
        """Two labels, anywhere in the row, whose values lie within their videos, as those of two scores might."""
        unknown = [
            h
            for h in self._layout.unassigned_headings
            if not headings.parse_span_part(h) and not self._is_other_thing(h)
        ]
        inside = [h for h in unknown if self._sample.has_times(h) and self._fits(h) and not self._is_file_length(h)]
        for first, second in pairwise(inside):
            rows = self._sample.get_joint_values(first, second)
            if any(max(row) > 1 for row in rows):
                return {first: "start", second: "end" if all(a < b for a, b in rows) else "duration"}
        return {}

    def _is_other_thing(self, heading: str) -> bool:
        twin = heading.translate(str.maketrans("xX", "yY"))
        if twin != heading and self._sample.get_filled_rows(twin):  # a box; without ymin, xmin is a time, as in Praat
            return True
        says = headings.names_other_quantity if self._sample.has_bare_numbers(heading) else headings.rules_out_time
        return says(heading) or is_mostly_true(map(_NO_TIME.fullmatch, self._sample.texts(heading)))

    def _second_part(self, first: str, second: str) -> str:
        rows = self._sample.get_joint_values(first, second)
        if (
            not any(b > 1 for _, b in rows)
            or headings.parse_span_part(first) == "duration"
            or self._is_file_length(first)
        ):
            return ""
        if headings.parse_span_part(second) == "duration":
            shorter = is_mostly_true(value < length - 0.5 for value, length in self._with_lengths(second))
            return "duration" if (shorter and self._plausible(first)) or self._tells_rows_apart(first) else ""
        rising = sum(a < b for a, b in rows) >= 0.9 * len(rows) and is_mostly_true(b - a >= 1 for a, b in rows)
        if not rising:
            # Only videos that were seen count here: many pairs of scores would pass for an offset and a length.
            seen = list(zip(self._with_lengths(first), self._with_lengths(second), strict=False))
            inside = bool(seen) and all(b >= 1 and a + b <= length + 0.5 for (a, length), (b, _) in seen)
            return "duration" if inside or (self._tells_rows_apart(first) and self._fits(second)) else ""
        marked = all(headings.has_time_word(h) or not self._sample.has_bare_numbers(h) for h in (first, second))
        # Whole numbers may be frames or milliseconds, if that makes spans of a second or more.
        whole = all(a.is_integer() and b.is_integer() for a, b in rows)
        counted = whole and any(
            is_mostly_true(b - a >= rate for a, b in rows) and self._fits(second, rate) for rate in (25, 60, 1000)
        )
        return "end" if marked or counted or self._plausible(second) else ""

    def _is_first_timecode(self, heading: str) -> bool:
        return all(
            get_cell_text(row, heading) == self._layout.videos.header(row).timecode
            for row in self._sample.get_filled_rows(heading)
        )

    def _plausible(self, heading: str) -> bool:
        return self._tells_rows_apart(heading) or self._fits(heading)

    def _tells_rows_apart(self, heading: str) -> bool:
        """Whether the column differs between rows that would otherwise be the same clip."""
        clip = [self._layout.named["path"], *(column.heading for column in self._layout.times.values())]
        rows = {
            tuple(get_cell_text(row, each) for each in (heading, *clip))
            for row in self._sample.get_filled_rows(heading)
        }
        return len(rows) > len({row[1:] for row in rows})

    def _fits(self, heading: str, per_second: float = 1) -> bool:
        """Whether the values lie within their videos, as far as that is known."""
        known = self._with_lengths(heading)
        return not known or is_mostly_true(value / per_second <= length + 1 for value, length in known)

    def _is_file_length(self, heading: str) -> bool:
        return self._sample.is_file_length(heading, self._layout.videos, 0.6)  # it may be rounded to seconds

    def _with_lengths(self, heading: str) -> list[tuple[float, float]]:
        return self._sample.pair_with_durations(heading, self._layout.videos)
