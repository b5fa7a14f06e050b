"""The adapter for a user's own list of videos: a table with a video in each row, and optionally a time span and a person.

Other columns become labels. The adapter yields the manifest entries, the rows that are left out, and notices that tell
the user how the table was understood. An entry's *box* is a rectangle in the frame that selects the person.

The *layout*, a :class:`ColumnLayout`, has worked out what each column means from a *preview* of some rows:

- ``named`` maps standard names, such as ``path``, ``person`` and ``fps``, to the table's headings.
- ``times`` maps ``start``, ``end``, ``duration`` and ``span`` (whole ranges in one cell) to their columns.
- ``boxes.columns`` holds the columns of the box, if there are any.
- ``videos`` finds a row's file. Its ``misplaced_finder`` searches for files that are not where the table says.
- ``lists`` splits a row that names several videos. Its ``parallel`` columns hold one item for each video.
- ``sample`` is the preview after this split.

A row may also have several time spans, each of which becomes an entry. The listing cache supplies the options for
captions, and collects what a build must know about unusable rows.
"""

import json
import re
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from faceloom.curation.manifest.clips import Clip, label_text, record_batches
from faceloom.curation.manifest.entries import Entry, LeftOut, Notice
from faceloom.curation.manifest.survey import get_listing_cache
from faceloom.errors import UserError
from faceloom.ingest.lists.audio import find_audio_column, read_audio_path
from faceloom.ingest.lists.captions import CaptionColumns
from faceloom.ingest.lists.columns import ColumnLayout, header_names, parse_column_options
from faceloom.ingest.lists.migrations import has_named_datasets
from faceloom.ingest.lists.multi_clip_rows import find_span_lists
from faceloom.ingest.lists.sample import ColumnPreview, flatten_row
from faceloom.ingest.lists.spans import RowSpanReader
from faceloom.ingest.lists.suspects import check_unused_time_columns
from faceloom.storage.location import AnyPath, location
from faceloom.tables.cell_values import is_missing, truth
from faceloom.tables.delimited import is_text
from faceloom.tables.parallel_columns import split_row
from faceloom.tables.tables import BadCell, NoHeader, Row, Table, download_if_remote
from faceloom.text.cells import plain

_UNIT_NAMES = {"ms": "milliseconds", "us": "microseconds", "ns": "nanoseconds", "min": "minutes", "frame": "frames"}
"""How the notice about the columns spells out each unit of time other than seconds."""
_ABSENT_CLIPS_PER_BATCH = 4096
"""How many entries with missing files are collected before they are converted to an Arrow batch."""
_REPEATED_REASON = "a row with the same file and time span as an earlier one"


def entries(path: AnyPath, columns: Sequence[str] = ()) -> Iterator[Entry]:
    """Yield a manifest entry for each time span in a table, the rows that are left out, and notices for the user.

    Columns that are not fields of an entry become labels. Unless the table is a saved manifest, the dataset is named
    after the table's stem, and a source key is the file's path relative to the table's folder, or its whole path if it
    lies elsewhere. A row is left out if its video is missing or a cell cannot be read, and an entry if it repeats an
    earlier one.

    Args:
        path: The table.
        columns: The values of ``--column``, each as ``HEADING=MEANING``.

    Raises:
        UserError: If the table cannot be read, or if a column's meaning is unclear, such as one that looks like a time.
    """
    path = location(path)
    explicit_meanings = parse_column_options(columns)

    # Work out what the columns mean. Stop at a heading that seems misspelt, or at an unused column that clearly holds
    # times.
    headings, raw_preview, read_rows = _open_table(path, explicit_meanings)
    if "dataset" not in (*explicit_meanings.values(), *map(plain, explicit_meanings)):
        stored_datasets = get_listing_cache().stored_datasets
        for heading in headings:
            if plain(heading) == "dataset" and has_named_datasets(heading, read_rows, path.stem, stored_datasets):
                explicit_meanings[heading] = "dataset"
    layout = ColumnLayout(path, headings, raw_preview, explicit_meanings)
    layout.refuse_misspelt()
    preview = layout.sample
    folder = path.absolute().parent
    time_warning = check_unused_time_columns(layout, preview)
    used_columns = _describe_used_columns(layout)
    label_headings = _list_label_headings(layout, headings, used_columns)
    box_columns = layout.boxes.columns
    column_descriptions = [*used_columns.values(), *([f"box from {box_columns}"] if box_columns else [])]
    audio_heading = find_audio_column(layout, preview)
    if audio_heading is not None:
        column_descriptions.append(f"audio from {audio_heading!r}")

    # Tell the user how the columns were understood.
    yield Notice(f"{path.name}: {', '.join(column_descriptions)}; labels: {', '.join(label_headings) or 'none'}")
    if layout.boxes.note:
        yield Notice(f"{path.name}: {layout.boxes.note}")

    # If one cell lists several spans, other columns may list one item for each of them, such as a caption.
    span_reader = RowSpanReader(layout)
    per_span_headings = list[str]()
    if span := layout.times.get("span"):
        per_span_headings = find_span_lists(preview, span.heading, [layout.named["path"]])
    for part, parallel_headings in (("video", layout.lists.parallel), ("span", per_span_headings)):
        if parallel_headings:
            yield Notice(
                f"{path.name}: each {part} of a row has its own item of {', '.join(map(repr, parallel_headings))}"
            )
    yield from (Notice(warning) for warning in (time_warning, span_reader.check_against_videos(preview)) if warning)

    # Convert the rows. Only afterwards is it known how their files were found or missed.
    converter = _ClipRowConverter(layout, folder, span_reader, label_headings, per_span_headings, audio_heading)
    yield from converter.convert_rows(read_rows(), path.name)
    yield from layout.videos.misplaced_finder.report()


class _ClipRowConverter:
    """Converts the rows of one table to manifest entries, once the meanings of its columns are known.

    Args:
        folder: The table's folder, to which source keys and audio paths are relative.
        label_headings: The columns that become labels.
        per_span_headings: The columns whose cells hold one item for each time span of their row.
        audio_heading: The column that names separate audio files, if there is one.
    """

    def __init__(
        self,
        layout: ColumnLayout,
        folder: Path,
        span_reader: RowSpanReader,
        label_headings: list[str],
        per_span_headings: list[str],
        audio_heading: str | None,
    ) -> None:
        self._layout = layout
        self._folder = folder
        self._span_reader = span_reader
        self._label_headings = label_headings
        self._per_span_headings = per_span_headings
        self._audio_heading = audio_heading
        self._person_spellings: dict[str, str] = {}
        self._listing_cache = get_listing_cache()
        self._absent_clips = list[Clip]()
        """The entries with missing files that are not in the listing cache yet."""
        self._captions = CaptionColumns(layout, layout.sample, wanted=self._listing_cache.captions)

    def convert_rows(self, rows: Iterable[Row], table_name: str) -> Iterator[Entry]:
        """Yield the entries of each row, and finally the notices about captions.

        A row that cannot be read is yielded as :class:`LeftOut`, and so is an entry with the id of an earlier one.
        """
        seen_ids: set[int] = set()
        for row in _split_rows_by_video(rows, self._layout):
            if isinstance(row, BadCell):
                self._listing_cache.has_unread_rows = True
                yield LeftOut(row.where, row.reason)
                continue
            try:
                clips = self._read_clips(row)
            except BadCell as error:
                yield LeftOut(error.where, error.reason)
                self._record_failed_row(row)
                continue
            for clip in clips:
                clip_id = int(clip.clip_id, 16)
                if clip_id in seen_ids:
                    yield LeftOut(f"{table_name}:{row.line} {clip.source_key}", _REPEATED_REASON)
                else:
                    yield clip
                seen_ids.add(clip_id)
        self._listing_cache.absent += record_batches(self._absent_clips)
        yield from (Notice(f"{table_name}: {note}") for note in self._captions.report())

    def _read_clips(self, row: Row) -> list[Clip]:
        """Find a row's video, and return an entry for each of its time spans, with the audio file if the row names one.

        Raises:
            BadCell: If the video is missing, or a cell cannot be read.
        """
        videos = self._layout.videos
        footage = [videos.resolve_clip(row, *span) for span in self._span_reader.read_spans(row)]

        # A file that CelebV-HQ's download script has made is already cropped to the row's box, so the box no longer
        # applies to it.
        is_cropped = bool(self._layout.boxes.columns) and videos.is_cropped(row, Path(videos.locate(footage[0][0])))
        clips = self._make_clips(row, footage, is_cropped=is_cropped)
        if self._audio_heading is None:
            return clips
        audio_path = read_audio_path(row, self._audio_heading, self._folder, videos.misplaced_finder)

        # A saved manifest also names the files that were only found beside their videos, and says which these are.
        heading = self._layout.named.get("prefer_audio_file")
        is_preferred = row.read(heading, truth) if heading else bool(audio_path) or None
        return [replace(clip, audio_path=audio_path, prefer_audio_file=is_preferred) for clip in clips]

    def _make_clips(self, row: Row, footage: list[tuple[Path, float, float | None]], *, is_cropped: bool) -> list[Clip]:
        """Create the entries of one row, given a ``(path, start, end)`` for each. An already cropped video gets no box."""
        layout = self._layout
        box_columns = layout.boxes.columns
        clips = []

        # A manifest that was saved as CSV has its labels as JSON in one column. The row's other label columns override
        # them.
        stored_labels = _parse_stored_labels(row.cells.get(layout.named["labels"])) if "labels" in layout.named else {}
        for span_index, span_row in enumerate(split_row(row, len(footage), self._per_span_headings)):
            cells = stored_labels | {heading: _read_label(span_row, heading) for heading in self._label_headings}

            # ``relabel`` puts the span's caption, from whichever column holds it, under the label ``caption``.
            clip = _make_clip(
                span_row,
                footage[span_index],
                layout,
                self._captions.relabel(cells, span_row, row, span_index, len(footage)),
                self._folder,
                self._person_spellings,
            )
            clips.append(replace(clip, box=box_columns.read_box(span_row)) if box_columns and not is_cropped else clip)
        return clips

    def _record_failed_row(self, row: Row) -> None:
        """Record the entries of a failed row if its file is merely missing, and otherwise flag that a row was not read.

        Users delete footage to free space. Its rows still apply to the samples that were made from it. If the listing
        cache does not want such entries, every failed row sets the flag.

        A build removes the entries that their table no longer lists. With the flag, it spares those whose files are
        missing, because an unread row may have named them.
        """
        listing_cache = self._listing_cache
        with suppress(BadCell):
            if listing_cache.wants_absent and (file := self._layout.videos.get_missing_path(row)):
                footage = [(file, *span) for span in self._span_reader.read_spans(row)]
                self._absent_clips.extend(self._make_clips(row, footage, is_cropped=False))
                if len(self._absent_clips) >= _ABSENT_CLIPS_PER_BATCH:
                    listing_cache.absent += record_batches(self._absent_clips)
                    self._absent_clips.clear()
                return
        listing_cache.has_unread_rows = True


def _split_rows_by_video(rows: Iterable[Row], layout: ColumnLayout) -> Iterator[Row | BadCell]:
    """Yield one row per video, or the error for a row that cannot be split."""
    for row in map(flatten_row, rows) if layout.sample.nested else rows:
        try:
            yield from layout.lists.split(row)
        except BadCell as error:
            yield error


def _list_label_headings(layout: ColumnLayout, headings: Sequence[str], used_columns: Mapping[str, str]) -> list[str]:
    """Return the headings that become labels, which are those that are not in ``used_columns``.

    The columns of a box also remain labels, because queries may ask for them. But a table with a column of stored
    labels is a saved manifest. Its ``audio_path`` is left out, and so is ``box`` if boxes are read.
    """
    excluded_headings = set(used_columns)
    if "labels" in layout.named:
        excluded_headings.add("audio_path")
        if layout.boxes.columns:
            excluded_headings.add("box")
    return [heading for heading in headings if heading not in excluded_headings]


def _open_table(
    path: Path, explicit_meanings: Mapping[str, str]
) -> tuple[Sequence[str], ColumnPreview, Callable[[], Iterable[Row]]]:
    """Open a local or remote table, and return its headings, a preview of its columns, and a function that reads its rows.

    Raises:
        UserError: If the table is missing or unreadable, has no header, or repeats a heading.
    """
    if not path.exists():
        raise UserError(f"{path} does not exist; pass a video list to --table")
    local_path = download_if_remote(path)

    # The known names only serve to find the header row of a text table, which must have the column ``path``. With
    # ``by_heading``, the cells keep their headings, and ``table.other_headings`` lists all of them except those of columns of
    # row numbers.
    try:
        table = Table(local_path, header_names(explicit_meanings), ["path"], "--table", by_heading=True)
    except NoHeader as error:
        message = str(error).replace(str(local_path), str(path))
        raise UserError(
            f"{message}; or specify the column that contains the videos with --column HEADING=path"
        ) from None
    if len(set(table.other_headings)) < len(table.other_headings):
        raise UserError(f"{path}: several columns have the same heading; make the headings unique")
    if not local_path.is_file():  # A pipe cannot be read twice.
        rows = list(table)
        return table.other_headings, ColumnPreview(table.other_headings, rows), lambda: rows

    def read_rows() -> Table:
        table.rewind()
        return table

    return table.other_headings, ColumnPreview(table.other_headings, table), read_rows


def _describe_used_columns(layout: ColumnLayout) -> dict[str, str]:
    """Map the headings that do not become labels to a phrase that says what each is used for.

    The path comes first. The frame rate is included only if a time column counts frames.
    """
    time_descriptions = {
        column.heading: f"{part} from {column.heading!r} ({_UNIT_NAMES.get(column.unit, 'seconds or hh:mm:ss')})"
        for part, column in layout.times.items()
    }
    counts_frames = any(column.unit == "frame" for column in layout.times.values())
    named_descriptions = {
        heading: f"{name} from {heading!r}" for name, heading in layout.named.items() if name != "fps" or counts_frames
    }

    # The empty text only reserves the first position. ``named_descriptions`` overwrites it.
    return {layout.named["path"]: "", **time_descriptions, **named_descriptions}


def _make_clip(
    row: Row,
    footage: tuple[Path, float, float | None],
    layout: ColumnLayout,
    labels: Mapping[str, object],
    folder: Path,
    person_spellings: dict[str, str],
) -> Clip:
    """Create the entry for one span of a row, without its box and its audio file.

    Args:
        row: The row, reduced to this span's items.
        footage: The file, and the start and end within it in seconds.
        layout: The meanings of the columns.
        labels: The entry's labels.
        folder: The table's folder, to which source keys are relative.
        person_spellings: The first spelling of each person's name so far. It is updated.
    """
    heading_by_name = layout.named

    def get_text(name: str) -> str:
        return row.text(heading_by_name[name]) if name in heading_by_name else ""

    path, t0_s, t1_s = footage
    key = str(path).removeprefix(f"{str(folder).rstrip('/')}/")
    return Clip(
        get_text("dataset") or row.table.path.stem,
        get_text("source_key") or unicodedata.normalize("NFC", key),
        layout.videos.locate(path),
        t0_s,
        t1_s,
        person_id=_normalise_person(get_text("person"), person_spellings) or None,
        may_show=_normalise_person(get_text("may_show"), person_spellings) or None,
        licence=get_text("licence") or "unknown",
        single_shot=row.read(heading_by_name["single_shot"], truth) if "single_shot" in heading_by_name else None,
        labels=label_text(**labels),
    )


def _normalise_person(name: str, person_spellings: dict[str, str]) -> str:
    """Return one spelling for all names that look the same, so that they count as one person.

    Names may differ in Unicode form, invisible characters and spacing. ``person_spellings`` records the first one seen.
    A whole number loses a trailing ``.0``.
    """
    # pandas turns an integer column with missing values into floats.
    if re.fullmatch(r"\d+\.0", name):
        return name.removesuffix(".0")
    visible_name = "".join(char for char in unicodedata.normalize("NFC", name) if unicodedata.category(char) != "Cf")
    return person_spellings.setdefault(" ".join(visible_name.split()), re.sub("[\u00a0\u2007\u202f]", " ", name))


def _parse_stored_labels(cell: object) -> dict[str, Any]:
    """Parse the ``labels`` cell of a manifest that was saved as CSV. Anything but a JSON object becomes one label."""
    try:
        value = json.loads(cell) if isinstance(cell, str) and cell else cell
    except ValueError:
        value = cell
    return value if isinstance(value, dict) else {"labels": value or None}


def _read_label(row: Row, column: str) -> object:
    """Return a cell as a JSON-compatible value, or None if it has no value.

    Raises:
        BadCell: If the cell cannot be written as JSON, such as an infinite number or an unpaired surrogate.
    """
    cell = row.cells.get(column)
    if isinstance(cell, str):
        cell = cell.strip()
    if is_missing(cell) or cell in ("", "nan", "NaN", "<NA>", "NaT", "#N/A"):
        return None
    try:
        text = json.dumps(cell, ensure_ascii=False, allow_nan=False, default=str)
    except ValueError, TypeError:
        raise row.bad(column, "contains a number that JSON cannot represent; remove it") from None
    if not is_text(text):
        raise row.bad(column, "contains an invalid Unicode character; remove it")
    return json.loads(text)
