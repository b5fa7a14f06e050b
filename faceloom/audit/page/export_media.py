"""Make the audit page's thumbnails and previews of kept samples from the videos of an export.

They then show exactly what the trainer gets. Samples are identified by their ledger row.
"""

import base64
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np

from faceloom.audit.page.displayable_samples import ExportLookup
from faceloom.audit.page.previews import PREVIEW_CRF, PREVIEW_FPS, Preview, compute_preview_size
from faceloom.audit.page.stills import encode_thumbnail, resize_frame
from faceloom.audit.sources import format_error_note
from faceloom.shards.contents.ledger_table import BLOCK_COLUMN
from faceloom.shards.video import encode_video
from faceloom.video.frame_reader import FrameReader
from faceloom.video.frame_times import sample_indices
from faceloom.video.probe import probe


def get_exported_prompt(export: ExportLookup, row: Mapping[str, Any]) -> str | None:
    """Return the prompt with which the sample in a ledger row was exported, or None if the export has none for it."""
    return export.prompts(row[BLOCK_COLUMN]).get(row["clip_id"])


def read_exported_thumbnail(export: ExportLookup, row: Mapping[str, Any]) -> dict[str, Any]:
    """Return a gallery entry with the first frame of an exported sample, as a base64 JPEG, and its prompt.

    If the video cannot be read, the entry's ``picture`` is None and its ``note`` says why.
    """
    entry = {"sample": row["clip_id"], "prompt": get_exported_prompt(export, row)}
    try:
        (frame,) = FrameReader(probe(str(_find_video(export, row)))).frames(np.zeros(1, np.int64))
    except Exception as error:  # Any error should cost the page only this image.
        return entry | {"picture": None, "note": format_error_note(error)}
    return entry | {"picture": base64.b64encode(encode_thumbnail(frame)).decode("ascii"), "note": ""}


def make_exported_preview(export: ExportLookup, row: Mapping[str, Any]) -> Preview:
    """Return a small, silent preview of a whole exported sample, with nothing drawn on it.

    If the video cannot be read, the preview has only a note that says why.
    """
    try:
        probed = probe(str(_find_video(export, row)))
        frames = FrameReader(probed).frames(sample_indices(probed.pts_s, PREVIEW_FPS))
        return Preview(
            encode_video(
                (resize_frame(frame, compute_preview_size(frame)) for frame in frames), PREVIEW_FPS, PREVIEW_CRF
            )
        )
    except Exception as error:  # Any error should cost the page only this preview.
        return Preview(None, format_error_note(error))


def _find_video(export: ExportLookup, row: Mapping[str, Any]) -> Path:
    """Return the path of a sample's exported video, or raise ``FileNotFoundError`` if the export lacks it."""
    if (video := export.video(row["clip_id"], row[BLOCK_COLUMN])) is None:
        raise FileNotFoundError("the clip of this sample is missing from the export")
    return video
