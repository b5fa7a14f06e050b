"""Recognise the sources that are photos instead of videos.

A photo has one row in the ledger and no video sample. Each face in it gets one face track and one stretch, as if the
photo were a very short video.
"""

import pyarrow as pa
import pyarrow.compute as pc

PHOTO_RULE = "photo"
"""The name of the rule, and of the statistic, in the ledger row of a photo that shows a face."""
PHOTO_OUTCOME_LABEL = "read for stills"
"""What users are shown in place of the stored outcome of a photo with a face."""
PHOTO_DURATION_S = 0.001
"""The duration of a photo's stretches and face tracks. It is not 0, because an empty time span would match nothing."""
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
    """Return whether a source's ``path`` or ``source_key`` names a photo, by its extension.

    A name with ``{n}`` stands for the numbered frames of a video, and is not a photo.
    """
    return path.lower().endswith(PHOTO_SUFFIXES) and "{n}" not in path


def are_photos(paths: pa.Array | pa.ChunkedArray) -> pa.Array | pa.ChunkedArray:
    """Return a boolean column that says which of ``paths`` name photos, as :func:`is_photo` does. Nulls give False."""
    has_photo_suffix = pc.match_substring_regex(
        paths, rf"\.({'|'.join(suffix[1:] for suffix in PHOTO_SUFFIXES)})$", ignore_case=True
    )
    return pc.and_not(has_photo_suffix, pc.match_substring(paths, "{n}")).fill_null(False)


def drop_photo_stretches(stretches: pa.Table) -> pa.Table:
    """Return ``stretches`` without the rows that belong to photos.

    A video that is named like a photo is recognised by its duration, and keeps its rows.
    """
    is_photo_stretch = pc.and_(
        pc.less_equal(stretches["t1_s"], PHOTO_DURATION_S), are_photos(stretches["source_key"])
    ).fill_null(False)
    return stretches.filter(pc.invert(is_photo_stretch)) if pc.any(is_photo_stretch).as_py() else stretches
