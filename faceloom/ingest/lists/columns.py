"""Decide what each column of a video list means.

A column gets its meaning from ``--column HEADING=MEANING``, else from a known name, and else is *inferred* from the
words of its heading and its values together. The remaining columns become labels.

A time column is *vague* (``is_ambiguous``) if its heading, such as ``in``, may also mean something else. :func:`plain`
normalises a heading, so that case and punctuation are ignored.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import product
from pathlib import Path

from faceloom.errors import UserError
from faceloom.ingest.lists.boxes import BOX_MEANINGS, BoxColumnFinder
from faceloom.ingest.lists.frame_numbers import has_only_whole_numbers, is_vox_metadata
from faceloom.ingest.lists.headings import (
    TimeColumn,
    format_column_option,
    has_only_time_words,
    parse_span_part,
    parse_time_heading,
    parse_time_unit,
    split_heading_words,
)
from faceloom.ingest.lists.multi_clip_rows import VideoListSplitter
from faceloom.ingest.lists.notation import parse_rough_time, parse_time_ranges
from faceloom.ingest.lists.sample import ColumnPreview, get_cell_text, is_mostly_true
from faceloom.ingest.lists.videos import RowVideoFinder
from faceloom.tables.json_rows import VIDEO_LIST_HEADINGS
from faceloom.tables.parallel_columns import list_videos
from faceloom.tables.tables import Columns, looks_like
from faceloom.text.cells import plain

_COLUMN_ALIASES: Columns = {
    "path": ("file", "file_name", "file_path", "video", "video_name", "video_path", "video_file"),
    "person": ("person_id", "speaker", "speaker_id", "identity", "actor", "actor_id", "subject", "subject_id"),
    "licence": ("license",),
    "fps": ("frame_rate",),
}
"""Maps the standard name of each column that is not a time to its other known names."""
_MANIFEST_COLUMNS = ("source_key", "single_shot", "labels", "may_show", "prefer_audio_file")
"""Further columns that a manifest has if it was saved as CSV, apart from ``dataset``."""
_PATH_FALLBACKS = (
    *("youtube_id", "ytb_id", "yt_id", "youtube", "youtube_url", "youtube_link"),
    *("video_link", "video_url", "url", "link", "video_id"),
    *("video_file_name", "target_video", "media_path", "clip_path", "vid"),
    *VIDEO_LIST_HEADINGS,
)
"""The columns that name the video if there is no path column, in order of preference."""
_TIME_ALIASES: Columns = {
    "start": ("start_s", "start_sec", "start_seconds", "start_time", "start_time_s", "begin", "from", "t0", "t0_s"),
    "end": ("end_s", "end_sec", "end_seconds", "end_time", "end_time_s", "stop", "to", "t1", "t1_s"),
    "duration": ("duration_s", "duration_sec", "duration_seconds"),
    "start_ms": ("start_time_ms",),
    "end_ms": ("end_time_ms",),
    "start_frame": ("first_frame", "frame_start"),
    "end_frame": ("frame_end",),
}
"""Maps time meanings, such as ``start_ms``, to their other known names.

A top-level column with such a name is a time column whatever its values are, unless its cells hold whole ranges. If a
list has columns for several meanings of one part, such as ``start`` and ``start_ms``, the earlier item wins.
"""
_SPAN_PARTS = ("start", "end", "duration", "span")
_TIME_UNITS = ("s", "", "ms", "us", "ns", "min", "frame")
"""The units of time columns, in order of preference. "" means that none is stated."""
_TIME_MEANINGS = {f"{part}_{unit}".rstrip("_"): (part, unit) for part in _SPAN_PARTS for unit in _TIME_UNITS}
"""Maps each time meaning of ``--column``, such as ``start_ms``, to its ``(part, unit)``."""


def parse_column_options(options: Sequence[str]) -> dict[str, str]:
    """Parse the ``HEADING=MEANING`` values of ``--column`` into a mapping from heading to meaning.

    Raises:
        UserError: If a value is malformed, a meaning is unknown, or a heading gets two meanings.
    """
    meanings: dict[str, str] = {}
    for text in options:
        heading, _, meaning = map(str.strip, text.rpartition("="))
        if not heading or meaning not in (
            *_COLUMN_ALIASES,
            *_TIME_MEANINGS,
            *BOX_MEANINGS,
            "audio",
            "caption",
            "dataset",
            "label",
        ):
            raise UserError(
                f"--column {text!r}: write HEADING=MEANING, where the meaning is label, audio, caption, dataset, "
                f"{', '.join((*_COLUMN_ALIASES, *_SPAN_PARTS))}; "
                "a time may end in _s, _ms, _us, _ns, _min or _frame; a box is box_xyxy or box_xywh, or box_left, "
                "box_top, box_right, box_bottom, box_width or box_height; the centre of a face is box_cx and box_cy"
            )
        if meanings.setdefault(heading, meaning) != meaning:
            raise UserError(f"--column assigns two meanings to {heading!r}; keep one")
    return meanings


def header_names(explicit_meanings: Mapping[str, str]) -> Columns:
    """Return the known column names and their aliases, by which a table's header row is recognised.

    They include any heading that ``--column`` declares to be the path.
    """
    path_headings = [
        name
        for heading in explicit_meanings
        if explicit_meanings[heading] == "path"
        for name in (heading, _get_last_key(heading))
    ]
    names = {
        "path": (),
        "start": (),
        "end": (),
        **_COLUMN_ALIASES,
        **_TIME_ALIASES,
        **dict.fromkeys(("dataset", *_MANIFEST_COLUMNS), ()),
    }
    return names | {"path": (*_COLUMN_ALIASES["path"], *_PATH_FALLBACKS, *filter(None, path_headings))}


class ColumnLayout:
    """The meanings of the columns of one video list.

    Args:
        path: The list's file.
        headings: Its top-level headings.
        preview: Some of its rows.
        explicit_meanings: Maps headings, as the user typed them, to their meanings from ``--column``.

    Attributes:
        given: The meanings from ``--column``, by the headings as the list spells them.
        videos: Finds the video of a row.
        lists: Splits a row that names several videos.
        boxes: Holds the columns of the person's bounding box, if there are any.

    Raises:
        UserError: If there is no column of videos, or if a column's meaning is unclear.
    """

    def __init__(
        self, path: Path, headings: Sequence[str], preview: ColumnPreview, explicit_meanings: Mapping[str, str]
    ) -> None:
        self.path = path
        self.sample = preview
        """The previewed rows, split so that each names one video."""
        self.given = {
            self._resolve_heading(heading, [*headings, *preview.nested]): meaning
            for heading, meaning in explicit_meanings.items()
        }
        explicit_prefixes = tuple(f"{heading}." for heading in self.given)
        self._top_headings = [heading for heading in preview.top if heading not in self.given]
        """The top-level headings that neither ``--column`` nor the box has claimed."""
        self._nested_headings = [
            heading
            for heading in preview.nested
            if heading not in self.given and not heading.startswith(explicit_prefixes)
        ]
        """The nested headings that neither ``--column`` nor the box has claimed."""
        self.named: dict[str, str] = {}
        """Maps standard names, such as ``path``, ``person`` and ``fps``, to the list's headings. Times are not included."""
        self.times: dict[str, TimeColumn] = {}
        """Maps each part of the time span to the column that is used for it."""
        self.unused_time_columns: list[TimeColumn] = []
        """The other time columns, which were recognised but are not used."""
        self.inferred: set[str] = set()
        """The headings of the time columns that were inferred from their words and values, and not from a known name."""
        self._choose_named_columns(headings)
        self.videos = RowVideoFinder(path.absolute().parent, self.named["path"])
        self._prefer_files()
        self.lists = VideoListSplitter(self.named["path"], preview, self.given)
        if self.lists.are_used:
            self.sample = preview = ColumnPreview(headings, self.lists.split_readable(preview.rows))

        # Find the box before the times, so that its columns are not mistaken for them.
        is_manifest = self.named.keys() >= {"dataset", "source_key"}
        free_headings = [*self._top_headings, *self._nested_headings]
        self.boxes = BoxColumnFinder(path, self.given, free_headings, preview, self.videos, of_manifest=is_manifest)
        box_headings = self.boxes.columns.headings if self.boxes.columns else ()
        self._top_headings, self._nested_headings = (
            [heading for heading in group if heading not in box_headings]
            for group in (self._top_headings, self._nested_headings)
        )
        self._origin_headings: set[str] = set()
        """The columns that say where in a longer video each file was extracted from. They are not times within the file."""
        self._choose_times()

    @property
    def unassigned_headings(self) -> list[str]:
        """The headings without a meaning so far. They become labels unless they look like times."""
        used_headings = {
            *self._origin_headings,
            *self.named.values(),
            *(column.heading for column in self.times.values()),
        }
        return [heading for heading in (*self._top_headings, *self._nested_headings) if heading not in used_headings]

    @property
    def has_complete_span(self) -> bool:
        """Whether the columns with values determine both the start and the end of a segment."""
        filled_parts = [part for part, column in self.times.items() if self.sample.get_filled_rows(column.heading)]
        if "duration" in filled_parts and (heading := self.times["duration"].heading) not in self.given:
            has_late_start = "start" in filled_parts and any(
                t0 for (t0,) in self.sample.get_joint_values(self.times["start"].heading)
            )
            # The duration of the whole file (to within 0.1 s) does not say where a segment ends that starts later.
            if has_late_start and self.sample.is_file_length(heading, self.videos, 0.1):
                return False
        return "span" in filled_parts or len(filled_parts) == 2

    def refuse_misspelt(self) -> None:
        """Raise :class:`UserError` if an unassigned top-level heading looks like a misspelt column that the list lacks."""
        for heading in (candidate for candidate in self.unassigned_headings if candidate in self._top_headings):
            missing_columns = {name: aliases for name, aliases in _COLUMN_ALIASES.items() if name not in self.named}
            if not self.has_complete_span and self.sample.has_times(heading) and not parse_time_heading(heading):
                missing_columns |= {
                    name: aliases for name, aliases in _TIME_ALIASES.items() if name.partition("_")[0] not in self.times
                }
            if name := looks_like(heading, missing_columns):
                raise UserError(
                    f"{self.path}: the column {heading!r} is not recognised, but looks like {name!r}; specify its "
                    f"meaning with {format_column_option(heading, name)} or {format_column_option(heading, 'label')}"
                )

    def _resolve_heading(self, heading: str, headings: Sequence[str]) -> str:
        """Return the list's spelling of a heading from ``--column``, ignoring case and punctuation if necessary.

        Raises:
            UserError: If there is not exactly one such heading.
        """
        matches = (
            [heading]
            if heading in headings
            else [candidate for candidate in headings if plain(candidate) == plain(heading)]
        )
        if len(matches) != 1:
            raise UserError(f"--column: {self.path} has no column {heading!r}; it has {_quote_headings(headings)}")
        return matches[0]

    def require_unique(self, name: str, candidates: Sequence[str]) -> str | None:
        """Return the only candidate heading for the meaning ``name``, or None. Several raise :class:`UserError`."""
        if len(candidates) > 1:
            raise UserError(
                f"{self.path}: the columns {' and '.join(map(repr, candidates))} could both be {name}; choose one, as in "
                f"{format_column_option(candidates[0], name)}"
            )
        return candidates[0] if candidates else None

    def _find_by_name(self, name: str, aliases: Sequence[str], headings: Sequence[str]) -> str | None:
        """Return the heading that matches ``name`` or else an alias, ignoring case and punctuation, or None.

        A nested heading also matches by its last key. Several equally good matches raise :class:`UserError`.
        """
        for names in ({plain(name)}, set(map(plain, aliases))):
            matches = [
                heading
                for heading in headings
                if plain(heading) in names
                or (heading in self._nested_headings and plain(_get_last_key(heading)) in names)
            ]
            if matches:
                return self.require_unique(name, matches)
        return None

    def _choose_named_columns(self, headings: Sequence[str]) -> None:
        """Fill :attr:`named`. Raise :class:`UserError` if a name is ambiguous, or if no column names the videos."""
        for name, aliases in _COLUMN_ALIASES.items():
            explicit_heading = self.require_unique(
                name, [heading for heading, meaning in self.given.items() if meaning == name]
            )
            if chosen_heading := explicit_heading or self._find_by_name(name, aliases, self._top_headings):
                self.named[name] = chosen_heading
        free_headings = [heading for heading in headings if heading not in self.given]
        for name in _MANIFEST_COLUMNS:
            if chosen_heading := self._find_by_name(name, (), free_headings):
                self.named[name] = chosen_heading

        # Outside a manifest, a column `dataset` often holds splits. As a dataset's name, it would give one person an id
        # in each split, and one id to strangers in different lists.
        dataset_heading = self.require_unique(
            "dataset", [heading for heading, meaning in self.given.items() if meaning == "dataset"]
        )
        if "source_key" in self.named:
            dataset_heading = dataset_heading or self._find_by_name("dataset", (), free_headings)
        if dataset_heading:
            self.named["dataset"] = dataset_heading
        if "path" in self.named:
            return
        # Nested columns, such as a person, are searched only in a list that nests its videos or names them by id. In
        # other lists they are labels.
        for name, aliases in _COLUMN_ALIASES.items():
            if name not in self.named and (chosen_heading := self._find_by_name(name, aliases, self._nested_headings)):
                self.named[name] = chosen_heading
        for name in _PATH_FALLBACKS:
            if "path" not in self.named and (
                chosen_heading := self._find_by_name(name, (), [*self._top_headings, *self._nested_headings])
            ):
                self.named["path"] = chosen_heading
        if "path" not in self.named:
            raise UserError(
                f"{self.path} has no column path (it has "
                f"{_quote_headings([*self._top_headings, *self._nested_headings])}); specify the column that contains "
                "the videos with --column HEADING=path"
            )

    def _prefer_files(self) -> None:
        """Switch from a column of ids to a column of file lists, such as ``videos``, if the previewed ids match no file.

        Ids that do match files stay in use, because builds that have already begun derive their source keys from them.
        """
        heading = self.named["path"]
        if heading in self.given or plain(_get_last_key(heading)) not in map(plain, _PATH_FALLBACKS):
            return
        list_headings = (
            candidate
            for candidate in self._top_headings
            if candidate != heading and plain(candidate) in map(plain, VIDEO_LIST_HEADINGS)
        )
        files_heading = next(
            (
                candidate
                for candidate in list_headings
                if any(list_videos(row, candidate) for row in self.sample.get_filled_rows(candidate))
            ),
            None,
        )
        if files_heading and not any(map(self.videos.is_found, self.sample.get_filled_rows(heading))):
            self.named["path"] = files_heading
            self.videos = RowVideoFinder(self.path.absolute().parent, files_heading)

    def _choose_times(self) -> None:
        """Fill :attr:`times`, :attr:`unused_time_columns` and :attr:`inferred`. Ambiguous times raise :class:`UserError`."""
        explicit_columns = [
            _make_time_column(heading, meaning) for heading, meaning in self.given.items() if meaning in _TIME_MEANINGS
        ]
        known_columns = [
            _make_time_column(heading, name)
            for name, aliases in _TIME_ALIASES.items()
            if all(column.bound != _TIME_MEANINGS[name][0] for column in explicit_columns)
            and (heading := self._find_by_name(name, aliases, self._top_headings))
            and not self.sample.has_ranges(heading)
        ]

        # Without a declared or known start or end, the files may be trimmed already. Set aside the columns that only
        # say where they were extracted from, so that they are not inferred as times.
        if not explicit_columns and all(column.bound == "duration" for column in known_columns):
            self._origin_headings = self._find_origins()
        inferred_columns = self._infer_time_columns([*explicit_columns, *known_columns])
        self.inferred = {column.heading for column in inferred_columns}

        def rank(column: TimeColumn) -> tuple[bool, bool, bool, bool, int]:
            """Return a sort key that puts the preferred column for a part first."""
            lacks_frame_rate = column.unit == "frame" and "fps" not in self.named
            order = (
                0
                if column in explicit_columns
                else known_columns.index(column)
                if column in known_columns
                else _TIME_UNITS.index(column.unit)
            )
            return (
                column not in explicit_columns,
                lacks_frame_rate,
                column in inferred_columns,
                column.is_ambiguous,
                order,
            )

        # Prefer a column from --column, then one that needs no missing frame rate, then a known name, then a clear
        # heading. Reversing lets the best column of each part overwrite the others. A tie for a chosen part is an
        # error.
        ranked_columns = sorted([*explicit_columns, *known_columns, *inferred_columns], key=rank)
        best_by_part = {column.bound: column for column in reversed(ranked_columns)}
        self.times = {part: best_by_part[part] for part in self._parts(best_by_part)}
        for part, chosen_column in self.times.items():
            self.require_unique(
                part,
                [
                    column.heading
                    for column in ranked_columns
                    if column.bound == part and rank(column) == rank(chosen_column)
                ],
            )

        self.unused_time_columns = [column for column in ranked_columns if column not in self.times.values()]
        for column in explicit_columns:
            if column in self.unused_time_columns:
                raise UserError(
                    f"{format_column_option(column.heading, self.given[column.heading])} is one time column too many; "
                    "use a span, or a start with an end or a duration"
                )
        # The times in VoxCeleb's ``vox-metadata.csv`` count frames, although its headings do not say so.
        if is_vox_metadata(self.sample.top) and has_only_whole_numbers(self.sample, self.times.values()):
            self.times = {part: replace(column, unit=column.unit or "frame") for part, column in self.times.items()}
        self._refuse_unclear_units()
        self._refuse_split_times()

    def _find_origins(self) -> set[str]:
        """Return the start and end columns that say where already trimmed files were extracted from.

        Their spans are as long as the files, and at least one starts beyond the end of its file.
        """
        origin_headings: set[str] = set()
        for pair in product(
            *(
                [heading for heading in self.unassigned_headings if parse_span_part(heading) == part]
                for part in ("start", "end")
            )
        ):
            starts, ends = (self.sample.pair_with_durations(heading, self.videos) for heading in pair)
            rows = [(t0, t1, duration_s) for (t0, duration_s), (t1, _) in zip(starts, ends, strict=False)]
            if all(abs(t1 - t0 - duration_s) < 0.25 for t0, t1, duration_s in rows) and any(
                t0 > duration_s for t0, _, duration_s in rows
            ):
                origin_headings.update(pair)
        return origin_headings

    def _infer_time_columns(self, recognised_columns: Sequence[TimeColumn]) -> list[TimeColumn]:
        """Return the further columns whose headings and values both indicate times, apart from those already recognised.

        A column with a vague heading, such as ``in``, counts only if it forms a pair with another time column.
        """
        time_columns = []
        for heading in self.unassigned_headings:
            if any(column.heading == heading for column in recognised_columns):
                continue
            parent_heading = heading.rpartition(".")[0]
            # duration.start_sec is the start of the segment, but blink.start_sec need not be.
            is_in_segment_object = (
                has_only_time_words(parent_heading)
                or parse_time_heading(parent_heading)
                or plain(parent_heading) in ("info", "meta", "metadata")
            )
            column = parse_time_heading(heading) or (
                parse_time_heading(_get_last_key(heading)) if is_in_segment_object else None
            )
            if (column or has_only_time_words(heading)) and self.sample.has_ranges(heading):
                if "{" not in self.sample.texts(heading)[0]:  # objects may be the lines of a transcript
                    time_columns.append(
                        TimeColumn(
                            heading,
                            "span",
                            "frame" if self._is_open_sora_frame_range(heading) else parse_time_unit(heading),
                        )
                    )
            elif column and column.bound != "span" and self.sample.has_times(heading):
                time_columns.append(
                    replace(column, heading=heading, unit=column.unit or parse_time_unit(parent_heading))
                )

        # Beside an onset, "offset" means the end and not the start.
        if any("onset" in split_heading_words(column.heading) for column in time_columns):
            time_columns = [
                replace(candidate, bound="end")
                if candidate.is_ambiguous and "offset" in split_heading_words(candidate.heading)
                else candidate
                for candidate in time_columns
            ]
        return [
            candidate
            for candidate in time_columns
            if not candidate.is_ambiguous
            or any(self._are_pair(candidate, partner) for partner in (*recognised_columns, *time_columns))
        ]

    def _is_open_sora_frame_range(self, heading: str) -> bool:
        """Return whether this is Open-Sora-Plan's column ``cut``, whose ranges count frames.

        The sign is that its spans, read as seconds, would be more than twice as long as the column ``num_frames`` allows.
        """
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
        return is_mostly_true(
            end % 1 == 0 and (end - start) * fps > 2 * num_frames > 0 for start, end, fps, num_frames in rows
        )

    def _are_pair(self, first: TimeColumn, second: TimeColumn) -> bool:
        """Return whether two columns, in either order, behave like a segment's start and its end or its duration."""
        start, end = (first, second) if first.bound == "start" else (second, first)
        if (start.bound, end.bound) == ("start", "end"):
            return is_mostly_true(t0 < t1 for t0, t1 in self.sample.get_joint_values(start.heading, end.heading))
        if (start.bound, end.bound) != ("start", "duration"):
            return False
        # An offset may be that of the audio. It can then be negative, and the duration is that of the whole file.
        has_negative_start = any(text.startswith("-") for text in self.sample.texts(start.heading))
        return not has_negative_start and not self.sample.is_file_length(end.heading, self.videos, 0.1)

    def _parts(self, best_by_part: Mapping[str, TimeColumn]) -> list[str]:
        """Return the parts that define a segment: ``span`` alone, or those available of a start and an end or a duration.

        Unless ``--column`` names it, a duration counts as the segment's only if there is also a start.
        """
        explicit_parts = {part for part, column in best_by_part.items() if column.heading in self.given}
        if "span" in explicit_parts or (
            "span" in best_by_part and not explicit_parts and not best_by_part.keys() & {"start", "end"}
        ):
            return ["span"]
        # A duration from --column wins. Otherwise a duration closes the span if there is no end, unless it was inferred
        # and equals the length of the whole file to within 0.1 s. A chosen part without a column is not returned.
        closing_part = "end"
        if "duration" in explicit_parts:
            closing_part = "duration"
        elif best_by_part.keys() >= {"start", "duration"}:
            if "end" not in best_by_part:
                heading = best_by_part["duration"].heading
                is_file_duration = heading in self.inferred and self.sample.is_file_length(heading, self.videos, 0.1)
                closing_part = "end" if is_file_duration else "duration"
            elif best_by_part["end"].heading in self.inferred and best_by_part["duration"].heading not in self.inferred:
                # Where the end and the duration agree, prefer the column with a known name. The choice matters, because
                # a segment's id depends on the last digit of its end.
                rows = self.sample.get_joint_values(
                    *(best_by_part[part].heading for part in ("start", "duration", "end"))
                )
                closing_part = "duration" if all(abs(t0 + duration - t1) < 0.05 for t0, duration, t1 in rows) else "end"
        return [part for part in ("start", closing_part) if part in best_by_part]

    def _refuse_split_times(self) -> None:
        """Raise :class:`UserError` if a time seems to be split into one column of minutes and one of seconds."""
        for spare_column in self.unused_time_columns:
            if spare_column.unit == "min" and (used_column := self.times.get(spare_column.bound)):
                rows = self.sample.get_joint_values(spare_column.heading, used_column.heading)
                if all(seconds < 60 for _, seconds in rows) and any(minutes >= 1 for minutes, _ in rows):
                    raise UserError(
                        f"{self.path}: {spare_column.heading!r} and {used_column.heading!r} seem to be parts of one time; "
                        f"join them as mm:ss, or add {format_column_option(spare_column.heading, 'label')}"
                    )

    def _refuse_unclear_units(self) -> None:
        """Raise :class:`UserError` if the unit of a chosen time column is in doubt, unless ``--column`` names it.

        That is so for frames without a column of frame rates, for plain numbers under a heading that says ``mm:ss``,
        and for inferred plain numbers beside a column in a unit other than seconds.
        """
        stated_units = {column.unit for column in self.times.values()} - {"", "s"}
        for part, column in self.times.items():
            heading = column.heading
            if column.unit == "frame" and "fps" not in self.named and heading not in self.given:
                frame_options = " ".join(
                    format_column_option(time_column.heading, f"{time_column.bound}_frame")
                    for time_column in self.times.values()
                    if time_column.unit == "frame"
                )
                raise UserError(
                    f"{self.path}: the column {heading!r} contains frame numbers; add a column fps with their frame "
                    f"rate, use each video's own frame rate with {frame_options}, or keep it as a label with "
                    f"{format_column_option(heading, 'label')}"
                )
            if (
                "mmss" in plain(heading)
                and heading not in self.given
                and self.sample.has_bare_numbers(heading)
                and any(value for (value,) in self.sample.get_joint_values(heading))
            ):
                raise UserError(
                    f"{self.path}: the heading {heading!r} suggests minutes and seconds, but the column contains "
                    f"plain numbers; write mm:ss, or add {format_column_option(heading, f'{part}_s')} if they are "
                    "seconds"
                )
            if stated_units and not column.unit and heading in self.inferred and self.sample.has_bare_numbers(heading):
                raise UserError(
                    f"{self.path}: the column {heading!r} has no unit; specify one with "
                    f"{format_column_option(heading, f'{part}_{min(stated_units)}')} or "
                    f"{format_column_option(heading, f'{part}_s')}"
                )


def _make_time_column(heading: str, meaning: str) -> TimeColumn:
    """Create the time column for a meaning such as ``start_ms``. If that has no unit, the heading's own unit is used."""
    part, unit = _TIME_MEANINGS[meaning]
    parsed_column = parse_time_heading(heading) or TimeColumn(heading, part, parse_time_unit(heading))
    return TimeColumn(heading, part, unit or parsed_column.unit, inclusive=parsed_column.inclusive and part == "end")


def _get_last_key(heading: str) -> str:
    """Return the last key of a nested heading, such as ``start_sec`` for ``duration.start_sec``."""
    return heading.rpartition(".")[2]


def _quote_headings(headings: Sequence[str]) -> str:
    """Format the first 40 headings for a message."""
    return ", ".join(map(repr, headings[:40]))
