"""Decides what each column of a list is: by ``--column``, else by a known name, else by its words and values together."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import product
from pathlib import Path

from faceloom.curation.manifest._lists.boxes import BOX_MEANINGS, BoxColumnFinder
from faceloom.curation.manifest._lists.headings import (
    TimeColumn,
    format_column_option,
    has_only_time_words,
    parse_span_part,
    parse_time_heading,
    parse_time_unit,
    split_heading_words,
)
from faceloom.curation.manifest._lists.notation import parse_rough_time, parse_time_ranges
from faceloom.curation.manifest._lists.parts import VideoListSplitter
from faceloom.curation.manifest._lists.sample import ColumnPreview, get_cell_text, is_mostly_true
from faceloom.curation.manifest._lists.videos import RowVideoFinder
from faceloom.errors import UserError
from faceloom.inputs._json_rows import VIDEO_LIST_HEADINGS
from faceloom.inputs._row_parts import list_videos
from faceloom.inputs.tables import Columns, looks_like, plain

_NAMES: Columns = {
    "path": ("file", "file_name", "file_path", "video", "video_name", "video_path", "video_file"),
    "person": ("person_id", "speaker", "speaker_id", "identity", "actor", "actor_id", "subject", "subject_id"),
    "licence": ("license",),
    "fps": ("frame_rate",),
}
_OF_MANIFEST = ("dataset", "source_key", "single_shot", "labels", "may_show")
"""These are in a manifest that was saved as CSV."""
_INSTEAD_OF_PATH = (
    *("youtube_id", "ytb_id", "yt_id", "youtube", "youtube_url", "youtube_link"),
    *("video_link", "video_url", "url", "link", "video_id"),
    *("video_file_name", "target_video", "media_path", "clip_path", "vid"),
    *VIDEO_LIST_HEADINGS,
)
_TIMES: Columns = {
    "start": ("start_s", "start_sec", "start_seconds", "start_time", "start_time_s", "begin", "from", "t0", "t0_s"),
    "end": ("end_s", "end_sec", "end_seconds", "end_time", "end_time_s", "stop", "to", "t1", "t1_s"),
    "duration": ("duration_s", "duration_sec", "duration_seconds"),
    "start_ms": ("start_time_ms",),
    "end_ms": ("end_time_ms",),
    "start_frame": ("first_frame", "frame_start"),
    "end_frame": ("frame_end",),
}
"""Names that are times whatever their values are. Of several for the same part, the first is used."""
_PARTS = ("start", "end", "duration", "span")
_UNITS = ("s", "", "ms", "us", "ns", "min", "frame")
"""In the order in which they are preferred."""
_TIME_MEANINGS = {f"{part}_{unit}".rstrip("_"): (part, unit) for part in _PARTS for unit in _UNITS}


def parse_column_options(options: Sequence[str]) -> dict[str, str]:
    """Heading → meaning, from the values of ``--column``. Raises :class:`UserError`."""
    given: dict[str, str] = {}
    for text in options:
        heading, _, meaning = map(str.strip, text.rpartition("="))
        if not heading or meaning not in (*_NAMES, *_TIME_MEANINGS, *BOX_MEANINGS, "audio", "caption", "label"):
            raise UserError(
                f"--column {text!r}: write HEADING=MEANING, where the meaning is label, audio, caption, "
                f"{', '.join((*_NAMES, *_PARTS))}; "
                "a time may end in _s, _ms, _us, _ns, _min or _frame; a box is box_xyxy or box_xywh, or box_left, "
                "box_top, box_right, box_bottom, box_width or box_height"
            )
        if given.setdefault(heading, meaning) != meaning:
            raise UserError(f"--column gives {heading!r} two meanings; keep one")
    return given


def header_names(given: Mapping[str, str]) -> Columns:
    """The names by which the header is found."""
    paths = [name for heading in given if given[heading] == "path" for name in (heading, _last(heading))]
    names = {"path": (), "start": (), "end": (), **_NAMES, **_TIMES, **dict.fromkeys(_OF_MANIFEST, ())}
    return names | {"path": (*_NAMES["path"], *_INSTEAD_OF_PATH, *filter(None, paths))}


class ColumnLayout:
    """The meaning of the columns of the list ``path``. Raises :class:`UserError` where it is not clear."""

    def __init__(self, path: Path, headings: Sequence[str], sample: ColumnPreview, given: Mapping[str, str]) -> None:
        self.path = path
        self.sample = sample
        """With a row for each video."""
        self.given = {self._find(heading, [*headings, *sample.nested]): meaning for heading, meaning in given.items()}
        parents = tuple(f"{heading}." for heading in self.given)
        self._top = [heading for heading in sample.top if heading not in self.given]
        self._nested = [h for h in sample.nested if h not in self.given and not h.startswith(parents)]
        self.named: dict[str, str] = {}
        """Name → heading, for all but times."""
        self.times: dict[str, TimeColumn] = {}
        """Part of the span → the column that is used for it."""
        self.spare: list[TimeColumn] = []
        """Further columns for a start or an end."""
        self.inferred: set[str] = set()
        """The headings of times that have no known name."""
        self._choose_named(headings)
        self.videos = RowVideoFinder(path.absolute().parent, self.named["path"])
        self._prefer_files()
        self.lists = VideoListSplitter(self.named["path"], sample, self.given)
        if self.lists.are_used:
            self.sample = sample = ColumnPreview(headings, self.lists.split_readable(sample.rows))
        of_manifest = self.named.keys() >= {"dataset", "source_key"}
        self.boxes = BoxColumnFinder(
            self.given, [*self._top, *self._nested], sample, self.videos, of_manifest=of_manifest
        )
        of_box = self.boxes.columns.headings if self.boxes.columns else ()
        self._top, self._nested = ([h for h in each if h not in of_box] for each in (self._top, self._nested))
        self._origins: set[str] = set()
        self._choose_times()

    @property
    def unassigned_headings(self) -> list[str]:
        """The headings that become labels unless they look like times."""
        used = {*self._origins, *self.named.values(), *(column.heading for column in self.times.values())}
        return [heading for heading in (*self._top, *self._nested) if heading not in used]

    @property
    def has_complete_span(self) -> bool:
        """Whether both ends of the span have a column with values."""
        filled = [part for part, column in self.times.items() if self.sample.get_filled_rows(column.heading)]
        if "duration" in filled and (heading := self.times["duration"].heading) not in self.given:
            late = "start" in filled and any(t0 for (t0,) in self.sample.get_joint_values(self.times["start"].heading))
            if late and self.sample.is_file_length(heading, self.videos, 0.1):  # it does not say where the clip ends
                return False
        return "span" in filled or len(filled) == 2

    def refuse_misspelt(self) -> None:
        """Refuse a heading that is nearly the name of a column that is missing."""
        for heading in (each for each in self.unassigned_headings if each in self._top):
            absent = {name: also for name, also in _NAMES.items() if name not in self.named}
            if not self.has_complete_span and self.sample.has_times(heading) and not parse_time_heading(heading):
                absent |= {name: also for name, also in _TIMES.items() if name.partition("_")[0] not in self.times}
            if name := looks_like(heading, absent):
                raise UserError(
                    f"{self.path}: the column {heading!r} is not known, but looks like {name!r}; say what it is with "
                    f"{format_column_option(heading, name)} or {format_column_option(heading, 'label')}"
                )

    def _find(self, heading: str, headings: Sequence[str]) -> str:
        found = [heading] if heading in headings else [each for each in headings if plain(each) == plain(heading)]
        if len(found) != 1:
            raise UserError(f"--column: {self.path} has no column {heading!r}; it has {_quoted(headings)}")
        return found[0]

    def _require_unique(self, name: str, found: Sequence[str]) -> str | None:
        if len(found) > 1:
            raise UserError(
                f"{self.path}: the columns {' and '.join(map(repr, found))} could both be {name}; choose one, as in "
                f"{format_column_option(found[0], name)}"
            )
        return found[0] if found else None

    def _find_by_name(self, name: str, also: Sequence[str], headings: Sequence[str]) -> str | None:
        for names in ({plain(name)}, set(map(plain, also))):
            found = [h for h in headings if plain(h) in names or (h in self._nested and plain(_last(h)) in names)]
            if found:
                return self._require_unique(name, found)
        return None

    def _choose_named(self, headings: Sequence[str]) -> None:
        for name, also in _NAMES.items():
            given = self._require_unique(name, [heading for heading, meaning in self.given.items() if meaning == name])
            if found := given or self._find_by_name(name, also, self._top):
                self.named[name] = found
        for name in _OF_MANIFEST:
            if found := self._find_by_name(name, (), [heading for heading in headings if heading not in self.given]):
                self.named[name] = found
        if "path" in self.named:
            return
        # Only a list that nests its videos, or names them by id, is searched for nested persons. Elsewhere they are labels.
        for name, also in _NAMES.items():
            if name not in self.named and (found := self._find_by_name(name, also, self._nested)):
                self.named[name] = found
        for name in _INSTEAD_OF_PATH:
            if "path" not in self.named and (found := self._find_by_name(name, (), [*self._top, *self._nested])):
                self.named["path"] = found
        if "path" not in self.named:
            raise UserError(
                f"{self.path} has no column path (it has {_quoted([*self._top, *self._nested])}); name the column of the "
                "videos with --column HEADING=path"
            )

    def _prefer_files(self) -> None:
        """Take ``videos`` in place of a column of ids that find no file. Ids that do are the keys of begun builds."""
        heading = self.named["path"]
        if heading in self.given or plain(_last(heading)) not in map(plain, _INSTEAD_OF_PATH):
            return
        plural = (each for each in self._top if each != heading and plain(each) in map(plain, VIDEO_LIST_HEADINGS))
        files = next(
            (each for each in plural if any(list_videos(row, each) for row in self.sample.get_filled_rows(each))), None
        )
        if files and not any(map(self.videos.is_found, self.sample.get_filled_rows(heading))):
            self.named["path"], self.videos = files, RowVideoFinder(self.path.absolute().parent, files)

    def _choose_times(self) -> None:
        given = [_meant(heading, meaning) for heading, meaning in self.given.items() if meaning in _TIME_MEANINGS]
        known = [
            _meant(heading, name)
            for name, also in _TIMES.items()
            if all(column.part != _TIME_MEANINGS[name][0] for column in given)
            and (heading := self._find_by_name(name, also, self._top))
            and not self.sample.has_ranges(heading)
        ]
        if not given and all(column.part == "duration" for column in known):
            self._origins = self._find_origins()
        inferred = self._infer([*given, *known])
        self.inferred = {column.heading for column in inferred}

        def rank(column: TimeColumn) -> tuple[bool, bool, bool, bool, int]:
            no_rate = column.unit == "frame" and "fps" not in self.named
            order = 0 if column in given else known.index(column) if column in known else _UNITS.index(column.unit)
            return column not in given, no_rate, column in inferred, column.vague, order

        ranked = sorted([*given, *known, *inferred], key=rank)
        best = {column.part: column for column in reversed(ranked)}
        self.times = {part: best[part] for part in self._parts(best)}
        for part, chosen in self.times.items():
            self._require_unique(part, [c.heading for c in ranked if c.part == part and rank(c) == rank(chosen)])
        self.spare = [column for column in ranked if column not in self.times.values()]
        for column in given:
            if column in self.spare:
                raise UserError(
                    f"{format_column_option(column.heading, self.given[column.heading])} is one too many; give a span, or a start with "
                    "an end or a duration"
                )
        self._refuse_unclear_units()
        self._refuse_split_times()

    def _find_origins(self) -> set[str]:
        """The columns that say where videos were cut from: their spans are as long as the files, and lie beyond them."""
        found: set[str] = set()
        for pair in product(
            *([h for h in self.unassigned_headings if parse_span_part(h) == part] for part in ("start", "end"))
        ):
            starts, ends = (self.sample.pair_with_durations(heading, self.videos) for heading in pair)
            rows = [(t0, t1, length) for (t0, length), (t1, _) in zip(starts, ends, strict=False)]
            if all(abs(t1 - t0 - length) < 0.25 for t0, t1, length in rows) and any(
                t0 > length for t0, _, length in rows
            ):
                found.update(pair)
        return found

    def _infer(self, decided: Sequence[TimeColumn]) -> list[TimeColumn]:
        """The further columns whose words and values both say that they are times."""
        found = []
        for heading in self.unassigned_headings:
            if any(column.heading == heading for column in decided):
                continue
            above = heading.rpartition(".")[0]
            # duration.start_sec is the start of the clip, but blink.start_sec need not be.
            inside = (
                has_only_time_words(above) or parse_time_heading(above) or plain(above) in ("info", "meta", "metadata")
            )
            column = parse_time_heading(heading) or (parse_time_heading(_last(heading)) if inside else None)
            if (column or has_only_time_words(heading)) and self.sample.has_ranges(heading):
                if "{" not in self.sample.texts(heading)[0]:  # objects may be the lines of a transcript
                    found.append(
                        TimeColumn(heading, "span", "frame" if self._cuts_frames(heading) else parse_time_unit(heading))
                    )
            elif column and column.part != "span" and self.sample.has_times(heading):
                found.append(replace(column, heading=heading, unit=column.unit or parse_time_unit(above)))
        if any("onset" in split_heading_words(column.heading) for column in found):
            found = [
                replace(c, part="end") if c.vague and "offset" in split_heading_words(c.heading) else c for c in found
            ]
        return [c for c in found if not c.vague or any(self._are_pair(c, other) for other in (*decided, *found))]

    def _cuts_frames(self, heading: str) -> bool:
        """Whether it is Open-Sora-Plan's ``cut``: as seconds, its spans would be far longer than ``num_frames``."""
        if heading != "cut" or "fps" not in self.named:
            return False
        rows = (
            [
                parse_rough_time(text) or 0
                for text in (*span, get_cell_text(row, self.named["fps"]), get_cell_text(row, "num_frames"))
            ]
            for row in self.sample.get_filled_rows(heading)
            for span in parse_time_ranges(row.cells[heading])
        )
        return is_mostly_true(end % 1 == 0 and (end - start) * fps > 2 * frames > 0 for start, end, fps, frames in rows)

    def _are_pair(self, one: TimeColumn, other: TimeColumn) -> bool:
        start, end = (one, other) if one.part == "start" else (other, one)
        if (start.part, end.part) == ("start", "end"):
            return is_mostly_true(t0 < t1 for t0, t1 in self.sample.get_joint_values(start.heading, end.heading))
        if (start.part, end.part) != ("start", "duration"):
            return False
        # An offset may be that of the sound. Then it can be negative, and the duration is that of the file.
        negative = any(text.startswith("-") for text in self.sample.texts(start.heading))
        return not negative and not self.sample.is_file_length(end.heading, self.videos, 0.1)

    def _parts(self, best: Mapping[str, TimeColumn]) -> list[str]:
        """The parts that make the span. A duration is that of the clip only beside a start."""
        given = {part for part, column in best.items() if column.heading in self.given}
        if "span" in given or ("span" in best and not given and not best.keys() & {"start", "end"}):
            return ["span"]
        last = "end"
        if "duration" in given:
            last = "duration"
        elif best.keys() >= {"start", "duration"}:
            if "end" not in best:
                heading = best["duration"].heading
                of_file = heading in self.inferred and self.sample.is_file_length(heading, self.videos, 0.1)
                last = "end" if of_file else "duration"
            elif best["end"].heading in self.inferred and best["duration"].heading not in self.inferred:
                # Where both agree, the known name wins: the id of a clip depends on the last digit of its end.
                rows = self.sample.get_joint_values(*(best[part].heading for part in ("start", "duration", "end")))
                last = "duration" if all(abs(t0 + length - t1) < 0.05 for t0, length, t1 in rows) else "end"
        return [part for part in ("start", last) if part in best]

    def _refuse_split_times(self) -> None:
        for spare in self.spare:
            if spare.unit == "min" and (used := self.times.get(spare.part)):
                rows = self.sample.get_joint_values(spare.heading, used.heading)
                if all(seconds < 60 for _, seconds in rows) and any(minutes >= 1 for minutes, _ in rows):
                    raise UserError(
                        f"{self.path}: {spare.heading!r} and {used.heading!r} seem to be parts of one time; join them as "
                        f"mm:ss, or add {format_column_option(spare.heading, 'label')}"
                    )

    def _refuse_unclear_units(self) -> None:
        stated = {column.unit for column in self.times.values()} - {"", "s"}
        for part, column in self.times.items():
            heading = column.heading
            if column.unit == "frame" and "fps" not in self.named and heading not in self.given:
                frames = " ".join(
                    format_column_option(c.heading, f"{c.part}_frame") for c in self.times.values() if c.unit == "frame"
                )
                raise UserError(
                    f"{self.path}: the column {heading!r} counts frames; add a column fps with their rate, use the rate of "
                    f"each video with {frames}, or keep it as a label with {format_column_option(heading, 'label')}"
                )
            if (
                "mmss" in plain(heading)
                and heading not in self.given
                and self.sample.has_bare_numbers(heading)
                and any(value for (value,) in self.sample.get_joint_values(heading))
            ):
                raise UserError(
                    f"{self.path}: the column {heading!r} says minutes and seconds, but holds plain numbers; write mm:ss, "
                    f"or add {format_column_option(heading, f'{part}_s')} if they are seconds"
                )
            if stated and not column.unit and heading in self.inferred and self.sample.has_bare_numbers(heading):
                raise UserError(
                    f"{self.path}: the column {heading!r} has no unit; give one with "
                    f"{format_column_option(heading, f'{part}_{min(stated)}')} or {format_column_option(heading, f'{part}_s')}"
                )


def _meant(heading: str, meaning: str) -> TimeColumn:
    part, unit = _TIME_MEANINGS[meaning]
    said = parse_time_heading(heading) or TimeColumn(heading, part, parse_time_unit(heading))
    return TimeColumn(heading, part, unit or said.unit, inclusive=said.inclusive and part == "end")


def _last(heading: str) -> str:
    return heading.rpartition(".")[2]


def _quoted(headings: Sequence[str]) -> str:
    return ", ".join(map(repr, headings[:40]))
