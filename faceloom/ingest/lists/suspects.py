"""Detect the columns of a video list that look like times, but were not recognised as such.

Unrecognised columns become labels, which are only passed on as metadata. If that happened to a start or an end, whole
videos would silently be used instead of the intended spans. Strong signs therefore cause an error, and weaker ones a
warning.

The layout's ``times`` maps each part of a span to its recognised column. The preview's ``has_times`` says only that
most of a column's values parse as times, as plain numbers do too.
"""

import re
from collections.abc import Iterator, Mapping
from itertools import pairwise, permutations

from faceloom.errors import UserError
from faceloom.ingest.lists import headings
from faceloom.ingest.lists.columns import ColumnLayout
from faceloom.ingest.lists.headings import format_column_option
from faceloom.ingest.lists.notation import (
    BARE_NUMBER_PATTERN,
    SLICE_PATTERN,
    TIMECODE_PATTERN,
    parse_rough_time,
    parse_time_ranges,
)
from faceloom.ingest.lists.sample import ColumnPreview, get_cell_text, is_mostly_true
from faceloom.storage.storage_errors import scrubbed
from faceloom.text.cells import plain

_NOT_TIME_PATTERN = re.compile(
    r"\d+:\d|9:16|16:10|[\d.]+M|(19|20)\d\d[-/.]\d\d.*|\d\d?[-/.]\d\d?[-/.](19|20)\d\d.*|\d{8,}(\.\d+)?"
)
"""Matches values that resemble times but are aspect ratios, sizes or dates."""
_NUMERIC_DATE_PATTERN = re.compile(r"(19|20)\d\d(0[1-9]|1[0-2])[0-3]\d|1\d{9}(\d{3})?(\.\d+)?")
"""Matches a date that is a plain number: ``20240131``, or seconds or milliseconds since 1970."""
_TIMED_TEXT_PATTERN = re.compile(
    r"\d(:\d\d|s\b)\D{1,8}[\d.]+(:\d\d|s\b)|\d:\d\d[.,]\d+\D{1,8}\d+:\d\d|['\"](start|begin)\w*['\"]: ?['\"]?\d"
)
"""Finds a time range, or a key such as ``"start": 5``, inside a longer text."""
_UNSUPPORTED_TIME_PATTERN = re.compile(r"0\d[.-][0-5]\d[.-][0-5]\d([.,-]\d+)?|[\d.,]+ ?(se[ckg]\w*|frames?|сек|초)\.?")
"""Matches notations for times that are not parsed, such as ``00.01.30`` or ``4 sek``."""
_TIMED_LINK_PATTERN = re.compile(r"youtu\.?be\S+[?&#](t|start)=0*[1-9]")
"""Finds a YouTube link with a start time other than zero."""


def check_unused_time_columns(layout: ColumnLayout, preview: ColumnPreview) -> str | None:
    """Check whether columns that would become labels look like times. Return a warning for weak signs, or else None.

    Raises:
        UserError: If such a column looks like a missing part of the span, or like a further span.
    """
    if layout.has_complete_span:
        if further_headings := _find_further_span_columns(layout, preview):
            raise UserError(
                f"{layout.path}: {' and '.join(map(repr, further_headings))} may contain additional spans; put each "
                "span in its own row, or add "
                f"{' '.join(format_column_option(heading, 'label') for heading in further_headings)}"
            )
        return None

    detector = _TimeColumnDetector(layout, preview)
    if suspect_parts := {
        heading: part for heading in layout.unassigned_headings if (part := detector.guess_span_part(heading))
    } | dict(detector.iter_suspect_pairs()):
        raise UserError(f"{layout.path}: {_format_advice(suspect_parts, preview)}")
    suspect_parts = detector.find_possible_pair()
    return (
        f"{layout.path.name}: the labels {_format_advice(suspect_parts, preview)}"
        if suspect_parts
        else _describe_timed_link(layout, preview)
    )


def _describe_timed_link(layout: ColumnLayout, preview: ColumnPreview) -> str | None:
    """Return a warning if a link has a start time, such as ``?t=90``, and the list has no start column. Else return None.

    That time is not used as the start, because browsers add it without being asked.
    """
    path_heading = layout.named["path"]
    timed_row = next(
        (
            row
            for row in preview.get_filled_rows(path_heading)
            if _TIMED_LINK_PATTERN.search(get_cell_text(row, path_heading))
        ),
        None,
    )
    if timed_row is None or "start" in layout.times:
        return None
    return (
        f"{layout.path.name}:{timed_row.line}: the time in the link is ignored; if the segment starts there, add a "
        "column start"
    )


def _find_further_span_columns(layout: ColumnLayout, preview: ColumnPreview) -> list[str]:
    """Return the headings of unused time columns that are numbered variants of used ones, like ``start2``."""
    used_word_sets = [headings.split_heading_words(column.heading) for column in layout.times.values()]
    return [
        heading
        for heading in layout.unassigned_headings
        if heading[-1:].isdigit()
        and headings.split_heading_words(heading) in used_word_sets
        and preview.has_times(heading)
    ]


def _format_advice(suspect_parts: Mapping[str, str], preview: ColumnPreview) -> str:
    """Return a message that shows the suspect columns, and the options that declare them as times or as labels.

    Args:
        suspect_parts: Maps each suspect heading to the part of a span that it may hold.
        preview: Provides an example value for each column.
    """
    examples = " and ".join(f"{heading!r} ({scrubbed(preview.texts(heading)[0])[:40]!r})" for heading in suspect_parts)
    first_heading_by_part = {part: heading for heading, part in reversed(list(suspect_parts.items()))}
    options = " ".join(
        format_column_option(heading, part)
        for heading, part in suspect_parts.items()
        if first_heading_by_part[part] == heading
    )
    return (
        f"{examples} may be the start or end times of segments. If so, add for example {options} (also: duration, "
        "span, start_ms, end_frame, …). If not, add "
        f"{' '.join(format_column_option(heading, 'label') for heading in suspect_parts)}"
    )


class _TimeColumnDetector:
    """Heuristics that look for times among the unassigned columns of a list whose span is incomplete."""

    def __init__(self, layout: ColumnLayout, preview: ColumnPreview) -> None:
        self._layout = layout
        self._sample = preview
        """The previewed rows of the list."""
        self._missing_part = "end" if "start" in layout.times else "start"
        """The part that is guessed for a time column whose heading names none."""

    def guess_span_part(self, heading: str) -> str:
        """Return the part of a span that a column may hold, judging the column on its own, or "" if it holds none."""
        preview = self._sample
        part = headings.parse_span_part(heading)
        texts = preview.texts(heading)
        is_other_quantity = headings.names_other_quantity(heading)
        if headings.is_frame_index_heading(heading) and is_mostly_true(map(SLICE_PATTERN.fullmatch, texts)):
            return "span"

        # Rule out dates, aspect ratios and the like.
        if is_mostly_true(map(_NOT_TIME_PATTERN.fullmatch, texts)) and (
            is_other_quantity
            or not preview.has_bare_numbers(heading)
            or is_mostly_true(map(_NUMERIC_DATE_PATTERN.fullmatch, texts))
        ):
            return ""
        if headings.rules_out_time(heading):
            return ""

        # Ranges of plain numbers need more evidence than those of clock times, because they may also be pairs of
        # scores.
        if preview.has_ranges(heading):
            ends = [end for row in preview.get_filled_rows(heading) for _, end in parse_time_ranges(row.cells[heading])]
            if not is_mostly_true(map(BARE_NUMBER_PATTERN.fullmatch, ends)) or headings.has_time_word(heading):
                return "span"
            exceeds_one = any((parse_rough_time(end) or 0) > 1 for end in ends)
            return (
                "span" if not is_other_quantity and (part or (exceeds_one and self._is_plausible_time(heading))) else ""
            )

        # Look for times inside longer texts. Annotation tools put those into a column "label" or "labels".
        may_hold_annotations = not is_other_quantity or headings.split_heading_words(heading) & {"label", "labels"}
        if (
            may_hold_annotations
            and not preview.has_times(heading)
            and is_mostly_true(map(_TIMED_TEXT_PATTERN.search, texts))
        ):
            return "span"

        # The remaining checks are for cells with a single value.
        if part in ("start", "end"):
            return part if any(re.match(r"\W?\w?\d", text) for text in texts) else ""
        if not is_other_quantity and not part and not preview.has_times(heading):
            return (
                self._missing_part
                if is_mostly_true(_UNSUPPORTED_TIME_PATTERN.fullmatch(text.lower()) for text in texts)
                else ""
            )

        # A video's length or its first timecode describes the file, and not a segment.
        if not preview.has_times(heading) or self._is_file_length(heading) or self._is_first_timecode(heading):
            return ""

        # A duration is suspect only beside a recognised time column.
        if part == "duration":
            is_segment_duration = not headings.has_whole_file_word(heading) and (
                not is_other_quantity or headings.parse_time_unit(heading)
            )
            return part if self._layout.times and is_segment_duration else ""

        # Plain numbers need a heading that speaks of time. Clock times and timecodes are judged by their values alone.
        if preview.has_bare_numbers(heading):
            is_named_as_time = headings.has_time_word(heading) and (
                headings.has_only_time_words(heading) or headings.parse_time_heading(heading)
            )
            is_in_seconds = headings.parse_time_unit(heading) in ("", "s")
            return (
                self._missing_part
                if is_named_as_time
                and not is_other_quantity
                and (not is_in_seconds or self._is_plausible_time(heading))
                else ""
            )
        return (
            self._missing_part
            if is_mostly_true(map(TIMECODE_PATTERN.fullmatch, texts)) or self._is_plausible_time(heading)
            else ""
        )

    def iter_suspect_pairs(self) -> Iterator[tuple[str, str]]:
        """Yield ``(heading, part)`` for the pairs of columns that behave like a start with an end or a duration.

        Columns with matching headings, like ``take_in`` and ``take_out``, may be anywhere. Neighbouring numeric columns
        are judged mainly by their values, so that headings in any language are caught.
        """
        preview = self._sample
        unassigned_headings = self._layout.unassigned_headings
        used_parts = {column.heading: part for part, column in self._layout.times.items() if part != "duration"}
        numeric_headings = [
            heading
            for heading in (*preview.top, *preview.nested)
            if (heading in unassigned_headings or heading in used_parts) and preview.has_times(heading)
        ]

        for first, second in permutations((heading for heading in numeric_headings if heading not in used_parts), 2):
            if headings.are_counterparts(first, second) and is_mostly_true(
                a < b for a, b in preview.get_joint_values(first, second)
            ):
                yield from ((first, "start"), (second, "end"))

        # Try each column as a start, with its right neighbour as the end or the duration. One of them may be a
        # recognised column, in which case only the other is reported.
        for pair in pairwise(numeric_headings):
            are_named_as_times = headings.have_same_time_unit(*pair) or all(map(headings.is_frame_index_heading, pair))
            if (not are_named_as_times and any(map(self._is_other_quantity, pair))) or used_parts.get(
                pair[1]
            ) == "start":
                continue
            if used_parts.get(pair[0]) == "end":
                if tuple(map(plain, pair)) == ("t1", "t2"):  # Beside t2, t1 is the start and not the end.
                    yield from zip(pair, ("start", "end"), strict=True)
            elif part := self._guess_second_part(*pair):
                yield from (
                    heading_and_part
                    for heading_and_part in zip(pair, ("start", part), strict=True)
                    if heading_and_part[0] not in used_parts
                )

    def find_possible_pair(self) -> dict[str, str]:
        """Find two unexplained columns, anywhere in the row, whose values mostly lie within any known video durations.

        This is only a weak sign, because two scores may do that too.

        Returns:
            A mapping from the two headings to their possible parts, or {} if there is no such pair.
        """
        unexplained_headings = [
            heading
            for heading in self._layout.unassigned_headings
            if not headings.parse_span_part(heading) and not self._is_other_quantity(heading)
        ]
        fitting_headings = [
            heading
            for heading in unexplained_headings
            if self._sample.has_times(heading) and self._fits_in_videos(heading) and not self._is_file_length(heading)
        ]
        for first, second in pairwise(fitting_headings):
            rows = self._sample.get_joint_values(first, second)
            if any(max(row) > 1 for row in rows):
                return {first: "start", second: "end" if all(a < b for a, b in rows) else "duration"}
        return {}

    def _is_other_quantity(self, heading: str) -> bool:
        """Return whether a column's heading or values indicate something other than a time."""
        y_heading = heading.translate(str.maketrans("xX", "yY"))
        # An x with a matching y is a coordinate. Without ymin, xmin may be a time, as it is in Praat.
        if y_heading != heading and self._sample.get_filled_rows(y_heading):
            return True
        check_heading = (
            headings.names_other_quantity if self._sample.has_bare_numbers(heading) else headings.rules_out_time
        )
        return check_heading(heading) or is_mostly_true(map(_NOT_TIME_PATTERN.fullmatch, self._sample.texts(heading)))

    def _guess_second_part(self, first: str, second: str) -> str:
        """Return "end" or "duration" if column ``second`` behaves like that with column ``first`` as the start, or ""."""
        # Each row is (a, b), the values of the two columns. A second column that never exceeds 1 is not taken for a
        # time.
        rows = self._sample.get_joint_values(first, second)
        if (
            not any(b > 1 for _, b in rows)
            or headings.parse_span_part(first) == "duration"
            or self._is_file_length(first)
        ):
            return ""
        if headings.parse_span_part(second) == "duration":
            is_shorter_than_video = is_mostly_true(
                value < duration_s - 0.5 for value, duration_s in self._pair_with_durations(second)
            )
            return (
                "duration"
                if (is_shorter_than_video and self._is_plausible_time(first)) or self._distinguishes_rows(first)
                else ""
            )

        # An end lies after its start in nearly all rows, and mostly by a second or more.
        is_rising = sum(a < b for a, b in rows) >= 0.9 * len(rows) and is_mostly_true(b - a >= 1 for a, b in rows)
        if not is_rising:
            # Many pairs of scores would pass for an offset and a duration. So unless the first column tells otherwise
            # identical segments apart, only videos with a known duration count as evidence.
            values_with_durations = list(
                zip(self._pair_with_durations(first), self._pair_with_durations(second), strict=False)
            )
            fits_in_video = bool(values_with_durations) and all(
                b >= 1 and a + b <= duration_s + 0.5 for (a, duration_s), (b, _) in values_with_durations
            )
            return (
                "duration"
                if fits_in_video or (self._distinguishes_rows(first) and self._fits_in_videos(second))
                else ""
            )

        look_like_times = all(
            headings.has_time_word(heading) or not self._sample.has_bare_numbers(heading) for heading in (first, second)
        )
        # Whole numbers may be frames (at 25 or 60 fps) or milliseconds, if that makes spans of a second or more.
        are_whole_numbers = all(a.is_integer() and b.is_integer() for a, b in rows)
        may_be_frames_or_ms = are_whole_numbers and any(
            is_mostly_true(b - a >= rate for a, b in rows) and self._fits_in_videos(second, rate)
            for rate in (25, 60, 1000)
        )
        return "end" if look_like_times or may_be_frames_or_ms or self._is_plausible_time(second) else ""

    def _is_first_timecode(self, heading: str) -> bool:
        """Return whether each previewed value is the timecode of its video's first frame."""
        return all(
            get_cell_text(row, heading) == self._layout.videos.header(row).timecode
            for row in self._sample.get_filled_rows(heading)
        )

    def _is_plausible_time(self, heading: str) -> bool:
        """Return whether a column distinguishes otherwise identical segments, or has values that fit within their videos."""
        return self._distinguishes_rows(heading) or self._fits_in_videos(heading)

    def _distinguishes_rows(self, heading: str) -> bool:
        """Return whether a column differs between rows that would otherwise be the same segment."""
        segment_headings = [self._layout.named["path"], *(column.heading for column in self._layout.times.values())]
        distinct_rows = {
            tuple(get_cell_text(row, key_heading) for key_heading in (heading, *segment_headings))
            for row in self._sample.get_filled_rows(heading)
        }
        return len(distinct_rows) > len({row[1:] for row in distinct_rows})

    def _fits_in_videos(self, heading: str, units_per_second: float = 1) -> bool:
        """Return whether most values lie within their videos' durations, give or take a second, or none is known."""
        pairs = self._pair_with_durations(heading)
        return not pairs or is_mostly_true(value / units_per_second <= duration_s + 1 for value, duration_s in pairs)

    def _is_file_length(self, heading: str) -> bool:
        """Return whether a column holds the durations of the whole videos, possibly rounded to seconds."""
        return self._sample.is_file_length(heading, self._layout.videos, 0.6)

    def _pair_with_durations(self, heading: str) -> list[tuple[float, float]]:
        """Return ``(value, video duration in seconds)`` for those of the column's first rows in which both are known."""
        return self._sample.pair_with_durations(heading, self._layout.videos)
