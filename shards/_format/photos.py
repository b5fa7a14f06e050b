"""Photos among the sources. Each has one row in the ledger and no sample, and a stretch and a lane for each face."""

import pyarrow as pa
import pyarrow.compute as pc

PHOTO_RULE = "photo"
"""The rule and the statistic in the row of a photo that shows a face."""
PHOTO_OUTCOME_LABEL = "read for stills"
"""What users are told in place of the outcome of that row."""
PHOTO_DURATION_S = 0.001
"""How long its stretches and lanes last, because a place without any time matches nothing."""
PHOTO_SUFFIXES = (
    ".jpg",
    ".jpeg",
    ".jfif",
    ".mpo",
    ".png",
    ".webp",
    ".heic",
    ".heif",
    ".hif",
    ".avif",
    ".tif",
    ".tiff",
    ".bmp",
)


def is_photo(path: str) -> bool:
    """Whether the ``path`` or ``source_key`` of a source names a photo. Numbered frames have ``{n}`` in theirs."""
    return path.lower().endswith(PHOTO_SUFFIXES) and "{n}" not in path


def are_photos(paths: pa.Array | pa.ChunkedArray) -> pa.Array | pa.ChunkedArray:
    """:func:`is_photo` for a column."""
    ends = pc.match_substring_regex(paths, rf"\.({'|'.join(each[1:] for each in PHOTO_SUFFIXES)})$", ignore_case=True)
    return pc.and_not(ends, pc.match_substring(paths, "{n}")).fill_null(False)


def drop_photo_stretches(stretches: pa.Table) -> pa.Table:
    """The ``stretches`` of videos, even if these have the name of a photo."""
    photos = pc.and_(pc.less_equal(stretches["t1_s"], PHOTO_DURATION_S), are_photos(stretches["source_key"])).fill_null(
        False
    )
    return stretches.filter(pc.invert(photos)) if pc.any(photos).as_py() else stretches
