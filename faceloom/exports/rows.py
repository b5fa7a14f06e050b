"""Reads the rows that a trainer would read: of a list (JSON, JSON Lines, CSV), or the videos of a folder with their captions.

One row is in memory at a time. What the trainer cannot read is a fault of the row, and reading goes on after it if it can.
"""

import codecs
import csv
import json
import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, TextIO

from faceloom.exports._targets.loader import AT_START, ON_ROW
from faceloom.exports._targets.target import Part, Target
from faceloom.inputs.delimited import is_text
from faceloom.storage.location import AnyPath, location

_CHUNK = 1 << 16  # characters
_SPACE = re.compile(r"[ \t\n\r]*")
_OTHER_VIDEOS = frozenset(
    {".mp4", ".avi", ".mov", ".mkv", ".webm", ".flv", ".wmv", ".m4v", ".mpg", ".mpeg", ".ts", ".mts", ".3gp"}
)
_IMAGE_SUFFIXES = frozenset({".jpg", ".jpeg", ".png", ".webp"})


@dataclass(frozen=True)
class Fault:
    """What is wrong with a row. ``effect`` says what the trainer does."""

    what: str
    effect: str
    remedy: str

    def __str__(self) -> str:
        return f"{self.what}: the trainer {self.effect}; {self.remedy}"


@dataclass(frozen=True)
class Row:
    """A row: its name for messages, and its cells by column, or None if it could not be read."""

    name: str
    cells: Mapping[str, Any] | None = None
    faults: tuple[Fault, ...] = ()


def listed(path: AnyPath, target: Target, form: str = "") -> Iterator[Row]:
    """The rows of a list. Its form is that of its ending, or else ``form``. Raises ``OSError`` if it cannot be read."""
    path = location(path)
    loader = target.loader
    ending = form or path.suffix.lower()
    if ending not in loader.lists:
        yield _of_list(path, f"is no {' or '.join(loader.lists)} file", f"save it as {loader.lists[0]}")
    with path.open("rb") as file:
        head = file.read(4)
    if b"\0" in head or head.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        yield _of_list(path, "is not in UTF-8", "save it as UTF-8")
        return
    # Pandas, which reads CSV for some trainers, skips the mark.
    if head.startswith(codecs.BOM_UTF8) and not (ending == ".csv" and loader.absent):
        yield _of_list(path, "begins with a byte order mark", "save it as UTF-8 without one")
    with path.open(encoding="utf-8-sig", errors="surrogateescape", newline="") as stream:
        if ending == ".csv":
            rows = _csv_rows(path, stream, target)
        elif ending == ".jsonl":
            rows = _json_lines(stream)
        else:
            rows = _json_rows(path, stream)
        row = None
        for row in rows:
            cells = row.cells or {}
            if not all(is_text(cell) for cell in cells.values() if isinstance(cell, str)):
                yield Row(row.name, None, (Fault("is not in UTF-8", AT_START, "save the list as UTF-8"),))
            else:
                yield row
    if row is None:
        yield _of_list(path, "has no rows", "list the videos")


def beside(folder: AnyPath, target: Target) -> Iterator[Row]:
    """The videos of a folder, each with the caption from the file beside it, and other files that the trainer would open."""
    folder = location(folder)
    loader = target.loader
    captions = None
    if loader.all_captions and (folder / loader.all_captions).exists():
        try:
            captions = dict(json.loads((folder / loader.all_captions).read_text("utf-8")).items())
        except (ValueError, AttributeError):
            yield _of_list(folder / loader.all_captions, "is not a JSON object", 'write {"a.mp4": ["its caption"], …}')
            return
    for place, folders, names in os.walk(folder):
        hidden = {name for name in (*folders, *names) if loader.hides and (name.startswith(".") or name == "_controls")}
        folders[:] = sorted(set(folders) - hidden) if loader.subfolders else []
        for name in sorted(set(names) - hidden):
            path = Path(place, name)
            ending = path.suffix.lower()
            shown = str(path.relative_to(folder))
            if target.together and _is_control(path, target):
                continue
            if ending in loader.videos:
                yield _with_caption(path, shown, target) if captions is None else _captioned(path, captions, target)
            elif ending in _OTHER_VIDEOS and loader.skips is None:
                yield Row(shown, None, (Fault(f"is a {ending} file", "leaves it out", "convert it to MP4"),))
            elif ending in _IMAGE_SUFFIXES and loader.images:
                yield Row(shown, None, (Fault("is an image", loader.images, "move it away, unless you want that"),))
            elif loader.skips is not None and path.suffix not in loader.skips:
                fault = Fault("is no video", "opens it as an image, and leaves it out if it is none", "move it away")
                yield Row(shown, None, (fault,))


def _is_control(path: Path, target: Target) -> bool:
    """Whether a file is the control video or mask of a clip beside it."""
    clip, _, part = path.name.removesuffix(".mp4").rpartition(".")
    return part in target._controls and path.with_name(f"{clip}.mp4").exists()


def _iter_still_rows(folder: Path, target: Target) -> Iterator[Row]:
    """The same for a folder of which the trainer reads the images. Each stands in the column ``video``."""
    no_caption = target.loader.no_caption or "leaves it out"
    rows = beside(folder, replace(target, loader=replace(target.loader, videos=_IMAGE_SUFFIXES, no_caption=no_caption)))
    return (row for row in rows if Path(row.name).suffix.lower() not in _OTHER_VIDEOS)


def _captioned(video: Path, captions: Mapping[str, Any], target: Target) -> Row:
    """The row of a video whose folder has one file with the captions of all."""
    loader = target.loader
    own = captions.get(video.name)
    if own is None:
        what = f"is not in {loader.all_captions}, which displaces all {loader.beside} files"
        fault = Fault(what, loader.no_caption or loader.broken, "add it there, or delete that file")
    elif not isinstance(own, list) or not own:
        fault = Fault(f"has no list of captions in {loader.all_captions}", AT_START, 'write ["its caption"]')
    else:
        return Row(video.name, {"video": str(video), "caption": own[0]})
    return Row(video.name, {"video": str(video)}, (fault,))


def _of_list(path: Path, what: str, remedy: str) -> Row:
    return Row(path.name, None, (Fault(what, AT_START, remedy),))


def _with_caption(video: Path, shown: str, target: Target) -> Row:
    loader = target.loader
    path = video.with_suffix(target.loader.beside)
    cells: dict[str, Any] = {"video": str(video)}
    if target.together:
        parts: tuple[Part, ...] = ("reference", "sound", "points", *target._controls)
        for part in parts:
            other = video.with_name(Path(target.file(part, video.stem)).name)
            cells[part] = str(other) if other.exists() or part in target.parts - target.nullable else None
    try:
        text = path.read_text("utf-8")
        cells["caption"] = json.loads(text)["caption"] if path.suffix == ".json" else text
    except FileNotFoundError:
        fault = Fault(f"has no caption file {path.name}", loader.no_caption or loader.broken, "add it")
    except (KeyError, TypeError):
        fault = Fault(f'{path.name} has no "caption"', loader.no_caption or loader.broken, "add it")
    except json.JSONDecodeError as error:
        fault = Fault(f"{path.name} is not JSON ({error})", loader.no_caption or loader.broken, "correct it")
    except (UnicodeDecodeError, OSError) as error:
        reason = error.strerror if isinstance(error, OSError) else "it is not in UTF-8"
        fault = Fault(f"{path.name} cannot be read ({reason})", "stops", "save it as UTF-8")
    else:
        return Row(shown, cells)
    return Row(shown, cells, (fault,))


def _json_row(name: str, item: Any) -> Row:
    if isinstance(item, dict):
        return Row(name, item)
    return Row(name, None, (Fault("is not a JSON object", ON_ROW, "write {…}"),))


def _json_lines(stream: TextIO) -> Iterator[Row]:
    for number, line in enumerate(stream, 1):
        name = f"row {number}"
        if not line.strip():
            yield Row(name, None, (Fault("is an empty line", AT_START, "delete the line"),))
            continue
        try:
            yield _json_row(name, json.loads(line))
        except ValueError as error:
            yield Row(name, None, (Fault(f"is not JSON ({error})", AT_START, "write one object on each line"),))


def _json_rows(path: Path, stream: TextIO) -> Iterator[Row]:
    number = 0
    try:
        for number, item in enumerate(_items(stream), 1):
            yield _json_row(f"row {number}", item)
    except ValueError as error:
        after = f"after row {number}" if number else "at its beginning"
        yield _of_list(path, f"is not a JSON list {after} ({error})", "write [{…}, {…}]")


def _items(stream: TextIO) -> Iterator[Any]:
    """The items of a JSON list, one at a time. Raises ``ValueError`` where it is none."""
    decode = json.JSONDecoder().raw_decode
    text = ""
    size = _CHUNK
    wanted = "["
    problem = "it ends too early"
    while True:
        text = text[_SPACE.match(text).end() :]  # type: ignore[union-attr]
        if text and wanted != "item":
            if text[0] == "]" and wanted != "[":
                if text[1:].strip() or stream.read(_CHUNK).strip():
                    raise ValueError("something follows it")
                return
            if wanted == "item or ]":
                wanted = "item"
                continue
            if text[0] != wanted:
                raise ValueError(f"{text[0]!r} stands where {wanted!r} should")
            text = text[1:]
            wanted = "item or ]" if wanted == "[" else "item"
            continue
        if text:
            try:
                item, end = decode(text)
            except json.JSONDecodeError as error:
                problem = error.msg
            else:
                if end < len(text):  # a number at the end may go on
                    yield item
                    text = text[end:]
                    size = _CHUNK
                    wanted = ","
                    continue
        more = stream.read(size)
        if not more:
            raise ValueError(problem)
        text, size = text + more, 2 * size  # doubled, so that a long item takes linear time


def _csv_rows(path: Path, stream: TextIO, target: Target) -> Iterator[Row]:
    rows = csv.reader(stream)
    try:
        header = next(rows, [])
        missing = [column for column in target.columns if column not in header]
        if missing:
            yield _of_list(path, f"has no column {', '.join(missing)} between commas", "add it to the first line")
            return
        number = 0
        for cells in rows:
            if not cells:
                continue
            number += 1
            name = f"row {number}"
            if len(cells) > len(header):
                what = f"has {len(cells)} cells, but the first line has {len(header)}"
                effect = AT_START if target.loader.absent else "reads the wrong cells"
                yield Row(name, None, (Fault(what, effect, 'put text with a comma between quotes: "…, …"'),))
                continue
            read = [None if cell in target.loader.absent else cell for cell in cells]
            yield Row(name, dict(zip(header, read, strict=False)))
    except csv.Error as error:
        yield _of_list(path, f"cannot be read at line {rows.line_num} ({error})", "correct it")
