"""A Parquet file with videos in its cells, as Hugging Face stores them. A row gives ``NAME.mp4`` and ``NAME.txt``."""

import re
import zlib
from collections.abc import Iterator
from functools import lru_cache
from itertools import chain, islice
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom._text.captions import choose_headings, find_captions, flatten_nested_cells
from faceloom.storage._archives.entries import ArchiveEntry, FormatError
from faceloom.storage._archives.pages import ArrowFile, scan_column, translate_parse_errors
from faceloom.storage._archives.parts import ArchiveCursor, ArchiveFiles
from faceloom.storage._file_kinds import VIDEO_HEADER_PATTERN, is_video

_NAMES = ("file_name", "filename", "video_path", "path", "__key__", "key", "clip_id", "video_id", "id", "name")
_OF_VIDEOS = re.compile(r"(?:.*_)?(?:video|clip|mp4|webm|mov|mkv|avi)s?(?:\..*|_bytes|_data)?", re.IGNORECASE)
_TRIED = 8
_SAMPLED = 256


@lru_cache(64)
@translate_parse_errors()
def find_video_columns(parts: ArchiveFiles) -> list[int]:
    """The binary columns that have a video among their first values. Raises :class:`FormatError` and ``OSError``."""
    about = _open(parts).metadata
    found = []
    for at, column in enumerate(about.schema):
        if column.physical_type == "BYTE_ARRAY" and column.logical_type.type == "NONE":
            heads = (head for _, head in _scan_groups(parts, about, at) if head)
            try:
                found += [at] * any(map(VIDEO_HEADER_PATTERN.match, islice(heads, _TRIED)))
            except FormatError:  # listing it names the cause
                found += [at] * bool(_OF_VIDEOS.fullmatch(column.path))
    return found


def scan_parquet(parts: ArchiveFiles) -> Iterator[ArchiveEntry]:
    """The videos and their captions. Several columns of videos get a folder each. Raises :class:`FormatError`."""
    table = _open(parts)
    columns = find_video_columns(parts)
    binary = [each.path for each in table.schema if each.logical_type.type == "NONE" and "BYTE" in each.physical_type]
    texts = [each.path for each in table.schema if each.logical_type.type in ("STRING", "JSON") or each.path in _NAMES]
    texts += [each for each in binary if choose_headings([each], [])[0] or each == "json"]
    with translate_parse_errors():
        for at in columns:
            heading, taken = table.schema[at].path.partition(".")[0], set[str]()
            batches = table.iter_batches(_SAMPLED, columns=texts, use_threads=False)
            rows = chain.from_iterable(map(pa.RecordBatch.to_pylist, batches))
            sample = list(islice(rows, _SAMPLED))
            rows = chain(sample, rows)
            lifted = [*map(flatten_nested_cells, sample)]
            captions, unused = choose_headings([*dict.fromkeys(chain.from_iterable(lifted))], lifted)
            has_several = False
            for each in unused:
                yield ArchiveEntry(
                    each, problem="is a column that is not taken for the captions; name it 'caption' if it is"
                )
            for number, entry in enumerate(each for each, _ in _scan_groups(parts, table.metadata, at) if each):
                row: dict[str, Any] = next(rows, {})
                stem, suffix = _name_row(row, heading, number)
                while stem in taken:
                    stem += f"-{number:06}"
                taken.add(stem)
                stem = f"{heading}/{stem}" if len(columns) > 1 else stem
                yield entry._replace(name=stem + suffix, problem=None if entry.size else "is a row without a video")
                found = find_captions(flatten_nested_cells(row), captions) if entry.size else []
                has_several |= len(found) > 1
                for text in map(str.encode, found[:1]):
                    yield ArchiveEntry(f"{stem}.txt", len(text), crc=zlib.crc32(text), content=text)
            if has_several:
                yield ArchiveEntry(
                    captions[0], problem="has several captions for a video, of which only the first is used"
                )


def _open(parts: ArchiveFiles) -> pq.ParquetFile:
    file = ArrowFile(parts, ArchiveCursor(parts, 0, 0), parts.size)
    with translate_parse_errors("is cut off or damaged; download it again"):
        return pq.ParquetFile(pa.PythonFile(file, "r"), pre_buffer=False)


def _scan_groups(
    parts: ArchiveFiles, about: pq.FileMetaData, at: int
) -> Iterator[tuple[ArchiveEntry | None, bytes | None]]:
    if (column := about.schema[at]).max_repetition_level:
        raise FormatError(f"has lists of videos in {column.path}; give each video a row")
    for group in map(about.row_group, range(about.num_row_groups)):
        yield from scan_column(parts, group.column(at), column.max_definition_level) if group.num_rows else ()


def _name_row(row: dict[str, Any], heading: str, number: int) -> tuple[str, str]:
    """Stem and suffix. The folders of a stored path are those of the uploader's machine."""
    cells = ((row.get(heading) or {}).get("path"), *map(row.get, _NAMES))
    names = (re.split(r"[/\\]", str(cell).partition("::")[0])[-1] for cell in cells if isinstance(cell, str | int))
    name = next(filter(None, names), f"{number:06}")
    stem, dot, suffix = name.rpartition(".")
    return (stem, dot + suffix) if is_video(name) else (name, ".mp4")
