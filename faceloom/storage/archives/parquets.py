"""Present a Parquet file with videos in its cells, as Hugging Face stores them, as an archive.

Each row becomes a video, such as ``NAME.mp4``, and a file ``NAME.txt`` if it has a caption. A *heading* is the name of
a column.

An entry with a ``problem`` is a message to the user in place of a readable file, and one with ``content`` holds the
file's bytes itself.
"""

import re
import zlib
from collections.abc import Generator, Iterator
from contextlib import closing
from functools import lru_cache
from itertools import chain, islice
from typing import Any

import pyarrow as pa

from faceloom.storage.archives.byte_ranges import ArchiveFiles
from faceloom.storage.archives.column_chunks import ParquetArchive
from faceloom.storage.archives.entries import ArchiveEntry, FormatError
from faceloom.storage.file_kinds import HEAD_BYTES, VIDEO_HEADER_PATTERN, is_video
from faceloom.text.captions import choose_headings, find_captions, flatten_nested_cells

_NAME_COLUMNS = ("file_name", "filename", "video_path", "path", "__key__", "key", "clip_id", "video_id", "id", "name")
"""The columns from which a video may take its file name, best first."""
_VIDEO_COLUMN_PATTERN = re.compile(
    r"(?:.*_)?(?:video|clip|mp4|webm|mov|mkv|avi)s?(?:\..*|_bytes|_data)?", re.IGNORECASE
)
"""Matches column names that suggest videos. It is used for a column whose values are not read."""
_NUM_PROBED_VALUES = 8
"""How many values of a binary column are checked for a video header."""
_NUM_SAMPLE_ROWS = 256
"""How many rows are examined to choose the caption columns."""
_MAX_SAMPLE_BYTES = 2 << 20
"""Fewer rows are examined once their text has this size, because parsed JSON takes ten times as much memory."""
_BATCH_ROWS = 8


@lru_cache(64)
def find_video_columns(parts: ArchiveFiles) -> list[int]:
    """Return the indices of the binary columns that have a video among their first values.

    A column that cannot be read is included if its name suggests videos.

    Raises:
        FormatError: If the file is not valid Parquet.
        OSError: If the storage fails.
    """
    archive = ParquetArchive(parts)
    with archive.stream.translate_errors():
        # Byte arrays without a logical type are binary data, as opposed to strings or JSON.
        binary_columns = {
            column_index: column.path
            for column_index, column in enumerate(archive.file.schema)
            if column.physical_type == "BYTE_ARRAY" and column.logical_type.type == "NONE"
        }
    video_columns = []
    for column_index, name in binary_columns.items():
        try:
            has_videos = _has_videos(archive, column_index, name)
        except FormatError:  # Listing the column's members will report the cause.
            has_videos = bool(_VIDEO_COLUMN_PATTERN.fullmatch(name))
        if has_videos:
            video_columns.append(column_index)
    return video_columns


def scan_parquet(parts: ArchiveFiles) -> Generator[ArchiveEntry]:
    """Yield an entry for each video and its caption. If there are several video columns, each gets a folder.

    Entries with a ``problem`` report rows without a video, possible caption columns that are not used, and videos with
    several captions.

    Raises:
        FormatError: If the file is damaged, or stores its videos in an unsupported way.
    """
    archive = ParquetArchive(parts)
    parquet_file = archive.file
    video_columns = find_video_columns(parts)
    binary_columns = [
        column.path
        for column in parquet_file.schema
        if column.logical_type.type == "NONE" and "BYTE" in column.physical_type
    ]
    text_columns = [
        column.path
        for column in parquet_file.schema
        if column.logical_type.type in ("STRING", "JSON") or column.path in _NAME_COLUMNS
    ]

    # Text may be stored as binary too. Include the binary columns that are named like captions, and ``json``, which may
    # hold a caption among other metadata.
    text_columns += [name for name in binary_columns if choose_headings([name], [])[0] or name == "json"]
    with archive.stream.translate_errors():
        for column_index in video_columns:
            # A video column may be a field of a struct, as in ``video.bytes``. The heading is then the struct's name.
            heading = parquet_file.schema[column_index].path.partition(".")[0]
            used_stems = set[str]()

            # PyArrow reads the text columns. Their first rows decide which of them hold the captions.
            batches = parquet_file.iter_batches(_BATCH_ROWS, columns=text_columns, use_threads=False)
            sample = _read_sample(batches)
            rows = chain(sample, chain.from_iterable(map(pa.RecordBatch.to_pylist, batches)))

            # Expose the fields of metadata cells, such as ``meta``, as columns. ``choose_headings`` then returns the
            # headings to take captions from, best first, and other headings that may also hold captions.
            flat_sample = [*map(flatten_nested_cells, sample)]
            caption_headings, unused_headings = choose_headings(
                [*dict.fromkeys(chain.from_iterable(flat_sample))], flat_sample
            )
            has_several_captions = False
            for unused_heading in unused_headings:
                yield ArchiveEntry(
                    unused_heading,
                    problem="is a column that is not used for captions; if it contains them, rename it to 'caption'",
                )

            # Walk through the videos and the text rows in step. Stems are made unique by appending the row number.
            for row_number, (chunk_entry, value) in enumerate(_iter_cells(archive, column_index)):
                entry = chunk_entry._replace(crc=zlib.crc32(value))
                row: dict[str, Any] = next(rows, {})
                stem, suffix = _name_row(row, heading, row_number)
                while stem in used_stems:
                    stem += f"-{row_number:06}"
                used_stems.add(stem)
                stem = f"{heading}/{stem}" if len(video_columns) > 1 else stem
                yield entry._replace(name=stem + suffix, problem=None if entry.size else "is a row without a video")
                row_captions = _find_row_captions(row, caption_headings) if entry.size else []
                has_several_captions |= len(row_captions) > 1
                for text in map(str.encode, row_captions[:1]):
                    yield ArchiveEntry(f"{stem}.txt", len(text), crc=zlib.crc32(text), content=text)
            if has_several_captions:
                yield ArchiveEntry(
                    caption_headings[0], problem="has several captions for a video, of which only the first is used"
                )


def _read_sample(batches: Iterator[pa.RecordBatch]) -> list[dict[str, Any]]:
    """Take the rows from which the caption columns are chosen off the start of some batches."""
    sample: list[dict[str, Any]] = []
    num_bytes = 0
    for batch in batches:
        sample += batch.to_pylist()
        num_bytes += batch.nbytes
        if len(sample) >= _NUM_SAMPLE_ROWS or num_bytes >= _MAX_SAMPLE_BYTES:
            break
    return sample


def _find_row_captions(row: dict[str, Any], headings: list[str]) -> list[str]:
    """Return a row's captions. Its metadata cells are parsed only if a heading refers to a field within them."""
    return find_captions(row if row.keys() >= set(headings) else flatten_nested_cells(row), headings)


def _has_videos(archive: ParquetArchive, column_index: int, name: str) -> bool:
    """Return whether a binary column has a video among its first values, or raise :class:`FormatError`."""
    # To give the first value, PyArrow may fetch a whole row group. That is usually unnecessary, because video hardly
    # compresses, so the ``ftyp`` box of an MP4 stands in the file as it is.
    head = archive.read_stored_head(column_index) if _VIDEO_COLUMN_PATTERN.fullmatch(name) else b""
    if (box_start := head.find(b"ftyp") - 4) >= 0 and VIDEO_HEADER_PATTERN.match(head[box_start:]):
        return True
    with closing(_iter_cells(archive, column_index)) as cells:
        values = islice((value for _, value in cells if value), _NUM_PROBED_VALUES)
        return any(VIDEO_HEADER_PATTERN.match(value[:HEAD_BYTES]) for value in values)


def _iter_cells(archive: ParquetArchive, column_index: int) -> Generator[tuple[ArchiveEntry, bytes]]:
    """Yield an entry without a name or a checksum, and the value, for each row of a column. A null has the size 0.

    Raises:
        FormatError: If the column holds lists, is damaged or expands too much.
    """
    for chunk_number in archive.list_chunks(column_index):
        with archive.stream.translate_errors():
            stored_bytes = archive.get_stored_bytes(chunk_number)
        offset = 0
        with closing(archive.iter_values(chunk_number)) as values:
            for value in values:
                size = len(value)
                yield ArchiveEntry("", size, chunk_number, min(size, stored_bytes), skip=offset), value
                offset += size


def _name_row(row: dict[str, Any], heading: str, row_number: int) -> tuple[str, str]:
    """Return the stem and the suffix of the file name for a row's video.

    The name comes from the ``path`` field of the video column ``heading``, or else from one of :data:`_NAME_COLUMNS`,
    or else from the row number. Folders are dropped from it, because they are those of the uploader's machine.
    """
    cells = ((row.get(heading) or {}).get("path"), *map(row.get, _NAME_COLUMNS))

    # In a chained URL such as ``zip://a.mp4::https://…``, the video's own name comes before the ``::``.
    names = (re.split(r"[/\\]", str(cell).partition("::")[0])[-1] for cell in cells if isinstance(cell, str | int))
    name = next(filter(None, names), f"{row_number:06}")
    stem, dot, suffix = name.rpartition(".")
    return (stem, dot + suffix) if is_video(name) else (name, ".mp4")
