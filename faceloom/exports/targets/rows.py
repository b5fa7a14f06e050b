"""Read the rows that a trainer would read: those of a list file (JSON, JSON Lines, CSV or text), or the videos of a folder.

Rows are read one at a time. Whatever the trainer could not read becomes a :class:`Fault` of the row, and reading
continues after it if possible.

``target.loader`` describes the trainer's data loader. Its texts ``on_broken_row``, ``no_caption`` and ``images`` say
what the trainer does with an unreadable row, a missing caption and an image among the videos. ``caption_suffix`` is the
extension of the caption file next to a video, and ``absent`` holds the texts that count as a missing value in CSV,
which only trainers that use pandas have. ``AT_START`` and ``ON_ROW`` say that the trainer stops at its start, or when
it reaches the row.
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

from faceloom.exports.targets.loader import AT_START, ON_ROW
from faceloom.exports.targets.target import ClipPart, Target
from faceloom.storage.location import AnyPath, location
from faceloom.tables.delimited import is_text

_CHUNK_CHARS = 1 << 16
"""How many characters of a JSON list are read at a time."""
_WHITESPACE_PATTERN = re.compile(r"[ \t\n\r]*")
_VIDEO_SUFFIXES = frozenset(
    {".mp4", ".avi", ".mov", ".mkv", ".webm", ".flv", ".wmv", ".m4v", ".mpg", ".mpeg", ".ts", ".mts", ".3gp"}
)
"""The suffixes by which a file is recognised as a video, whether or not the trainer reads it."""
IMAGE_SUFFIXES = frozenset({".jpg", ".jpeg", ".png", ".webp"})


@dataclass(frozen=True)
class Fault:
    """A problem with a row.

    Attributes:
        what: What is wrong.
        effect: What the trainer does as a result, as a phrase that continues "the trainer".
        remedy: How the user can fix it.
    """

    what: str
    effect: str
    remedy: str

    def __str__(self) -> str:
        return f"{self.what}: the trainer {self.effect}; {self.remedy}"


@dataclass(frozen=True)
class Row:
    """One training example, as the trainer would read it.

    Attributes:
        name: How messages refer to the row.
        cells: The row's values by column, or None if it could not be read or the values are not needed.
    """

    name: str
    cells: Mapping[str, Any] | None = None
    faults: tuple[Fault, ...] = ()


def iter_list_rows(path: AnyPath, target: Target, form: str = "") -> Iterator[Row]:
    """Yield the rows of a list file. A problem with the file itself is yielded as a row with a fault.

    Args:
        form: A suffix such as ``.jsonl`` that sets the format. By default, the file's own suffix does.

    Raises:
        OSError: If the file cannot be read.
    """
    path = location(path)
    loader = target.loader
    suffix = form or path.suffix.lower()
    if suffix not in loader.lists:
        yield _make_file_fault_row(path, f"is not a {' or '.join(loader.lists)} file", f"save it as {loader.lists[0]}")

    with path.open("rb") as file:
        head = file.read(4)
    if b"\0" in head or head.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        yield _make_file_fault_row(path, "is not in UTF-8", "save it as UTF-8")
        return
    # Pandas, which reads CSV for some trainers, skips the byte order mark.
    if head.startswith(codecs.BOM_UTF8) and not (suffix == ".csv" and loader.absent):
        yield _make_file_fault_row(path, "begins with a byte order mark", "save it as UTF-8 without one")

    with path.open(encoding="utf-8-sig", errors="surrogateescape", newline="") as stream:
        if text_list := target.trainer.text_list:
            rows = text_list.read_rows(path, stream)
        elif suffix == ".csv":
            rows = _iter_csv_rows(path, stream, target)
        elif suffix == ".jsonl":
            rows = _iter_jsonl_rows(stream)
        else:
            rows = _iter_json_rows(path, stream)
        row = None
        for row in rows:
            cells = row.cells or {}
            if not all(is_text(cell) for cell in cells.values() if isinstance(cell, str)):
                yield Row(row.name, None, (Fault("is not in UTF-8", AT_START, "save the list as UTF-8"),))
            else:
                yield row
    if row is None:
        yield _make_file_fault_row(path, "has no rows", "list the videos")


def iter_folder_rows(folder: AnyPath, target: Target) -> Iterator[Row]:
    """Yield a row for each video in a folder, with the caption from the file next to it.

    If the trainer reads all captions from one file and that exists, they come from there. A row with a fault is yielded
    for each video that the trainer would skip, and for each other file that it would open.
    """
    folder = location(folder)
    loader = target.loader
    captions = None
    if loader.all_captions and (folder / loader.all_captions).exists():
        try:
            captions = dict(json.loads((folder / loader.all_captions).read_text("utf-8")).items())
        except ValueError, AttributeError:
            yield _make_file_fault_row(
                folder / loader.all_captions, "is not a JSON object", 'write {"a.mp4": ["its caption"], …}'
            )
            return

    for parent, subfolders, names in os.walk(folder):
        # A trainer with `skips_hidden` skips these files and folders.
        hidden_names = {
            name
            for name in (*subfolders, *names)
            if loader.skips_hidden and (name.startswith(".") or name == "_controls")
        }
        subfolders[:] = sorted(set(subfolders) - hidden_names) if loader.subfolders else []
        for name in sorted(set(names) - hidden_names):
            path = Path(parent, name)
            suffix = path.suffix.lower()
            row_name = str(path.relative_to(folder))
            if target.one_folder and _is_control_video(path, target):
                continue

            # `loader.videos` are the extensions that the trainer reads as videos. `loader.skips` is None unless the
            # trainer tries to open every file, and then holds the extensions that it skips.
            if suffix in loader.videos:
                yield (
                    _read_row_from_caption_file(path, row_name, target)
                    if captions is None
                    else _make_row_from_caption_index(path, captions, target)
                )
            elif suffix in _VIDEO_SUFFIXES and loader.skips is None:
                yield Row(row_name, None, (Fault(f"is a {suffix} file", "skips it", "convert it to MP4"),))
            elif suffix in IMAGE_SUFFIXES and loader.images:
                yield Row(
                    row_name,
                    None,
                    (Fault("is an image", loader.images, "move it to another folder, unless this is intended"),),
                )
            elif loader.skips is not None and path.suffix not in loader.skips:
                fault = Fault(
                    "is not a video", "opens it as an image, and skips it if that fails", "move it to another folder"
                )
                yield Row(row_name, None, (fault,))


def _is_control_video(path: Path, target: Target) -> bool:
    """Return whether a file is the control video or mask of a clip in the same folder."""
    clip_name, _, part = path.name.removesuffix(".mp4").rpartition(".")
    return part in target.controls and path.with_name(f"{clip_name}.mp4").exists()


def iter_still_rows(folder: Path, target: Target) -> Iterator[Row]:
    """Yield a row for each image in a folder that the trainer reads as stills. The image's path is in the column
    ``video``.

    Videos are skipped. Other files that the trainer would open get a row with a fault.
    """
    no_caption = target.loader.no_caption or "skips it"
    rows = iter_folder_rows(
        folder, replace(target, loader=replace(target.loader, videos=IMAGE_SUFFIXES, no_caption=no_caption))
    )
    return (row for row in rows if Path(row.name).suffix.lower() not in _VIDEO_SUFFIXES)


def _make_row_from_caption_index(video: Path, captions: Mapping[str, Any], target: Target) -> Row:
    """Return the row of a video whose folder has a single file with the captions of all videos."""
    loader = target.loader
    video_captions = captions.get(video.name)
    if video_captions is None:
        problem = f"is not in {loader.all_captions}, which overrides all {loader.caption_suffix} files"
        fault = Fault(problem, loader.no_caption or loader.on_broken_row, "add it there, or delete that file")
    elif not isinstance(video_captions, list) or not video_captions:
        fault = Fault(f"has no list of captions in {loader.all_captions}", AT_START, 'write ["its caption"]')
    else:
        return Row(video.name, {"video": str(video), "caption": video_captions[0]})
    return Row(video.name, {"video": str(video)}, (fault,))


def _make_file_fault_row(path: Path, problem: str, remedy: str) -> Row:
    """Return a row with a fault of a whole file, which stops the trainer at its start."""
    return Row(path.name, None, (Fault(problem, AT_START, remedy),))


def _read_row_from_caption_file(video: Path, row_name: str, target: Target) -> Row:
    """Return the row of a video, with the caption from the file next to it.

    If the target keeps all files of a clip side by side, the row also names the clip's other files.
    """
    loader = target.loader
    caption_path = video.with_suffix(target.loader.caption_suffix)
    cells: dict[str, Any] = {"video": str(video)}
    if target.one_folder:
        parts: tuple[ClipPart, ...] = ("reference", "sound", "points", *target.controls)
        for part in parts:
            part_path = video.with_name(Path(target.file(part, video.stem)).name)
            cells[part] = str(part_path) if part_path.exists() or part in target.parts - target.nullable else None
    try:
        text = caption_path.read_text("utf-8")
        cells["caption"] = json.loads(text)["caption"] if caption_path.suffix == ".json" else text
    except FileNotFoundError:
        fault = Fault(f"has no caption file {caption_path.name}", loader.no_caption or loader.on_broken_row, "add it")
    except KeyError, TypeError:
        fault = Fault(f'{caption_path.name} has no "caption"', loader.no_caption or loader.on_broken_row, "add it")
    except json.JSONDecodeError as error:
        fault = Fault(
            f"{caption_path.name} is not JSON ({error})", loader.no_caption or loader.on_broken_row, "correct it"
        )
    except (UnicodeDecodeError, OSError) as error:
        reason = error.strerror if isinstance(error, OSError) else "it is not in UTF-8"
        fault = Fault(f"{caption_path.name} cannot be read ({reason})", "stops", "save it as UTF-8")
    else:
        return Row(row_name, cells)
    return Row(row_name, cells, (fault,))


def _make_json_row(name: str, item: Any) -> Row:
    """Return the row for a parsed JSON value, with a fault if it is not an object."""
    if isinstance(item, dict):
        return Row(name, item)
    return Row(name, None, (Fault("is not a JSON object", ON_ROW, "write {…}"),))


def _iter_jsonl_rows(stream: TextIO) -> Iterator[Row]:
    """Yield a row for each line of a JSON Lines file."""
    for number, line in enumerate(stream, 1):
        name = f"row {number}"
        if not line.strip():
            yield Row(name, None, (Fault("is an empty line", AT_START, "delete the line"),))
            continue
        try:
            yield _make_json_row(name, json.loads(line))
        except ValueError as error:
            yield Row(name, None, (Fault(f"is not JSON ({error})", AT_START, "write one JSON object per line"),))


def _iter_json_rows(path: Path, stream: TextIO) -> Iterator[Row]:
    """Yield a row for each item of a JSON list. If the list is malformed, the last row reports that."""
    number = 0
    try:
        for number, item in enumerate(_iter_json_items(stream), 1):
            yield _make_json_row(f"row {number}", item)
    except ValueError as error:
        position = f"after row {number}" if number else "at its beginning"
        yield _make_file_fault_row(path, f"is not a JSON list {position} ({error})", "write [{…}, {…}]")


def _iter_json_items(stream: TextIO) -> Iterator[Any]:
    """Parse a JSON list incrementally, and yield its items one at a time. Raise ``ValueError`` where it is malformed."""
    decode = json.JSONDecoder().raw_decode
    buffer = ""
    read_size = _CHUNK_CHARS
    expected = "["  # What must come next: "[", "item or ]", "item", or "," (for which "]" may stand).
    problem = "it ends unexpectedly"
    while True:
        buffer = buffer[_WHITESPACE_PATTERN.match(buffer).end() :]  # type: ignore[union-attr]
        if buffer and expected != "item":
            if buffer[0] == "]" and expected != "[":
                if buffer[1:].strip() or stream.read(_CHUNK_CHARS).strip():
                    raise ValueError("there is extra text after the list")
                return
            if expected == "item or ]":
                expected = "item"
                continue
            if buffer[0] != expected:
                raise ValueError(f"expected {expected!r}, but found {buffer[0]!r}")
            buffer = buffer[1:]
            expected = "item or ]" if expected == "[" else "item"
            continue
        if buffer:
            try:
                item, end = decode(buffer)
            except json.JSONDecodeError as error:
                problem = error.msg
            else:
                if end < len(buffer):  # A number at the end of the buffer may be incomplete.
                    yield item
                    buffer = buffer[end:]
                    read_size = _CHUNK_CHARS
                    expected = ","
                    continue
        chunk = stream.read(read_size)
        if not chunk:
            raise ValueError(problem)
        buffer = buffer + chunk
        read_size = 2 * read_size  # The size doubles, so that parsing a long item takes linear time.


def _iter_csv_rows(path: Path, stream: TextIO, target: Target) -> Iterator[Row]:
    """Yield the rows of a CSV file. A cell that the trainer would take for a missing value becomes None."""
    reader = csv.reader(stream)
    try:
        header = next(reader, [])
        missing_columns = [column for column in target.columns if column not in header]
        if missing_columns:
            yield _make_file_fault_row(
                path,
                f"has no column {', '.join(missing_columns)} in its comma-separated header",
                "add it to the first line",
            )
            return
        number = 0
        for cells in reader:
            if not cells:
                continue
            number += 1
            name = f"row {number}"
            if len(cells) > len(header):
                problem = f"has {len(cells)} cells, but the first line has {len(header)}"
                effect = AT_START if target.loader.absent else "reads the wrong cells"
                yield Row(name, None, (Fault(problem, effect, 'put quotes around text that contains a comma: "…, …"'),))
                continue
            values = [None if cell in target.loader.absent else cell for cell in cells]
            yield Row(name, dict(zip(header, values, strict=False)))
    except csv.Error as error:
        yield _make_file_fault_row(path, f"cannot be read at line {reader.line_num} ({error})", "correct it")
