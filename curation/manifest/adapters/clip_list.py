"""One's own list of clips: a table with a file in each row and, if it has them, a time span, a person and anything else."""

import json
import re
import unicodedata
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from faceloom.curation.manifest._lists.audio import find_audio_column, read_audio_path
from faceloom.curation.manifest._lists.captions import CaptionColumns
from faceloom.curation.manifest._lists.columns import ColumnLayout, header_names, parse_column_options
from faceloom.curation.manifest._lists.parts import find_span_lists
from faceloom.curation.manifest._lists.sample import ColumnPreview, flatten_row
from faceloom.curation.manifest._lists.spans import RowSpanReader
from faceloom.curation.manifest._lists.suspects import check_unused_time_columns
from faceloom.curation.manifest._survey import get_listing_cache
from faceloom.curation.manifest.adapters.entries import Entry, LeftOut, Notice
from faceloom.curation.manifest.clips import Clip, label_text, record_batches
from faceloom.errors import UserError
from faceloom.inputs._row_parts import split_row
from faceloom.inputs.cell_values import is_missing, truth
from faceloom.inputs.delimited import is_text
from faceloom.inputs.tables import BadCell, NoHeader, Row, Table, _download_if_remote
from faceloom.storage.location import AnyPath, location

_TOLD = {"ms": "milliseconds", "us": "microseconds", "ns": "nanoseconds", "min": "minutes", "frame": "frames"}
_ABSENT_ROWS = 4096
_REPEATED = "a row with the same file and time span as an earlier one"


def entries(path: AnyPath, columns: Sequence[str] = ()) -> Iterator[Entry]:
    """One clip for each span in the table ``path``. What is no column of a clip becomes a label.

    ``columns`` are the values of ``--column``: ``HEADING=MEANING``. The dataset has the name of the table, without suffix. A
    key is the file's path relative to the table's folder or, if the file is elsewhere, its whole path. Raises
    :class:`UserError` if the table cannot be read, or if a column looks like a time and is not understood.
    """
    path = location(path)
    given = parse_column_options(columns)
    headings, sample, rows = _open(path, given)
    layout = ColumnLayout(path, headings, sample, given)
    layout.refuse_misspelt()
    sample = layout.sample
    folder = path.absolute().parent
    unread = check_unused_time_columns(layout, sample)
    used = _used(layout)
    # The columns of a box are labels, too, as in released versions: queries may ask for them.
    labels = [heading for heading in headings if heading not in used]
    boxes = layout.boxes.columns
    told = [*used.values(), *([f"box from {boxes}"] if boxes else [])]
    audio = find_audio_column(layout, sample)
    if audio is not None:
        told.append(f"audio from {audio!r}")
    if "labels" in layout.named:
        labels = [heading for heading in labels if heading != "audio_path"]
    if boxes and "labels" in layout.named:
        labels = [heading for heading in labels if heading != "box"]
    yield Notice(f"{path.name}: {', '.join(told)}; labels: {', '.join(labels) or 'none'}")
    if layout.boxes.note:
        yield Notice(f"{path.name}: {layout.boxes.note}")
    spans = RowSpanReader(layout)
    of_spans = list[str]()
    if span := layout.times.get("span"):
        of_spans = find_span_lists(sample, span.heading, [layout.named["path"]])
    for part, parallel in (("video", layout.lists.parallel), ("span", of_spans)):
        if parallel:
            yield Notice(f"{path.name}: each {part} of a row has its own item of {', '.join(map(repr, parallel))}")
    yield from (Notice(warning) for warning in (unread, spans.check_against_videos(sample)) if warning)
    seen: set[int] = set()
    people: dict[str, str] = {}
    survey = get_listing_cache()
    absent = list[Clip]()
    captions = CaptionColumns(layout, sample, wanted=survey.captions, by_form=survey.by_form)

    def make_clips(row: Row, footage: list[tuple[Path, float, float | None]], *, is_cropped: bool) -> list[Clip]:
        clips = []
        stored = _stored_labels(row.cells.get(layout.named["labels"])) if "labels" in layout.named else {}
        for at, own in enumerate(split_row(row, len(footage), of_spans)):
            cells = stored | {heading: _label(own, heading) for heading in labels}
            clip = _clip(own, footage[at], layout, captions.relabel(cells, own, row, at, len(footage)), folder, people)
            clips.append(replace(clip, box=boxes.read_box(own)) if boxes and not is_cropped else clip)
        return clips

    def note_absent(row: Row) -> None:
        """Users delete footage to make room. Its rows still count for the samples that were made of it."""
        with suppress(BadCell):
            if survey.wants_absent and (file := layout.videos.get_missing_path(row)):
                absent.extend(make_clips(row, [(file, *span) for span in spans.read_spans(row)], is_cropped=False))
                if len(absent) >= _ABSENT_ROWS:
                    survey.absent += record_batches(absent)
                    absent.clear()
                return
        survey.has_unread_rows = True

    def split_rows() -> Iterator[Row | BadCell]:
        for row in map(flatten_row, rows) if sample.nested else rows:
            try:
                yield from layout.lists.split(row)
            except BadCell as error:
                yield error

    for row in split_rows():
        if isinstance(row, BadCell):
            survey.has_unread_rows = True
            yield LeftOut(row.where, row.reason)
            continue
        try:
            footage = [layout.videos.resolve_clip(row, *span) for span in spans.read_spans(row)]
            is_cropped = bool(boxes) and layout.videos.is_cropped(row, Path(layout.videos.locate(footage[0][0])))
            clips = make_clips(row, footage, is_cropped=is_cropped)
            if audio is not None:
                clips = [
                    replace(clip, audio_path=read_audio_path(row, audio, folder, layout.videos.elsewhere))
                    for clip in clips
                ]
        except BadCell as error:
            yield LeftOut(error.where, error.reason)
            note_absent(row)
            continue
        for clip in clips:
            identity = int(clip.clip_id, 16)
            yield LeftOut(f"{path.name}:{row.line} {clip.source_key}", _REPEATED) if identity in seen else clip
            seen.add(identity)
    survey.absent += record_batches(absent)
    yield from (Notice(f"{path.name}: {note}") for note in captions.report())
    yield from layout.videos.elsewhere.report()


def _open(path: Path, given: Mapping[str, str]) -> tuple[Sequence[str], ColumnPreview, Iterable[Row]]:
    """The headings, some rows, and all rows."""
    if not path.exists():
        raise UserError(f"{path} does not exist; give --table a list of clips")
    local = _download_if_remote(path)
    try:
        table = Table(local, header_names(given), ["path"], "--table", by_heading=True)
    except NoHeader as error:
        told = str(error).replace(str(local), str(path))
        raise UserError(f"{told}; or name the column of the videos with --column HEADING=path") from None
    if len(set(table.others)) < len(table.others):
        raise UserError(f"{path}: several columns have the same heading; give each its own")
    if not local.is_file():  # a pipe cannot be read twice
        rows = list(table)
        return table.others, ColumnPreview(table.others, rows), rows
    sample = ColumnPreview(table.others, table)
    table.rewind()
    return table.others, sample, table


def _used(layout: ColumnLayout) -> dict[str, str]:
    """The headings that are not labels, each with what it was taken for."""
    times = {
        column.heading: f"{part} from {column.heading!r} ({_TOLD.get(column.unit, 'seconds or hh:mm:ss')})"
        for part, column in layout.times.items()
    }
    in_frames = any(column.unit == "frame" for column in layout.times.values())
    named = {
        heading: f"{name} from {heading!r}" for name, heading in layout.named.items() if name != "fps" or in_frames
    }
    return {layout.named["path"]: "", **times, **named}


def _clip(
    row: Row,
    footage: tuple[Path, float, float | None],
    layout: ColumnLayout,
    labels: Mapping[str, object],
    folder: Path,
    people: dict[str, str],
) -> Clip:
    named = layout.named

    def text(name: str) -> str:
        return row.text(named[name]) if name in named else ""

    path, t0_s, t1_s = footage
    key = str(path).removeprefix(f"{str(folder).rstrip('/')}/")
    return Clip(
        text("dataset") or row.table.path.stem,
        text("source_key") or unicodedata.normalize("NFC", key),
        layout.videos.locate(path),
        t0_s,
        t1_s,
        person_id=_person(text("person"), people) or None,
        may_show=_person(text("may_show"), people) or None,
        licence=text("licence") or "unknown",
        single_shot=row.read(named["single_shot"], truth) if "single_shot" in named else None,
        labels=label_text(**labels),
    )


def _person(name: str, people: dict[str, str]) -> str:
    """The first spelling of all names that look the same. ``people`` remembers it."""
    if re.fullmatch(r"\d+\.0", name):  # pandas turns a column of whole numbers with gaps into one of fractions
        return name.removesuffix(".0")
    visible = "".join(c for c in unicodedata.normalize("NFC", name) if unicodedata.category(c) != "Cf")
    return people.setdefault(" ".join(visible.split()), re.sub("[\u00a0\u2007\u202f]", " ", name))


def _stored_labels(cell: object) -> dict[str, Any]:
    """The labels of a manifest that was saved as CSV."""
    try:
        found = json.loads(cell) if isinstance(cell, str) and cell else cell
    except ValueError:
        found = cell
    return found if isinstance(found, dict) else {"labels": found or None}


def _label(row: Row, column: str) -> object:
    """The cell as JSON can hold it; None if it has no value."""
    cell = row.cells.get(column)
    if isinstance(cell, str):
        cell = cell.strip()
    if is_missing(cell) or cell in ("", "nan", "NaN", "<NA>", "NaT", "#N/A"):
        return None
    try:
        text = json.dumps(cell, ensure_ascii=False, allow_nan=False, default=str)
    except (ValueError, TypeError):
        raise row.bad(column, "holds a number that JSON lacks; remove it") from None
    if not is_text(text):
        raise row.bad(column, "holds half a character; remove it")
    return json.loads(text)
