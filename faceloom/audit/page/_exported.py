"""Stills and loops of kept samples as the trainer gets them, from the videos of an export."""

import base64
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np

from faceloom.audit.page._shown import ExportLookup
from faceloom.audit.page._sources import format_error_note
from faceloom.audit.page._stills import encode_thumbnail, resize_frame
from faceloom.audit.page.previews import _PREVIEW_CRF, _PREVIEW_FPS, Preview, _compute_preview_size
from faceloom.curation.footage.video import FrameReader, probe, sample_indices
from faceloom.shards._contents.clips import PART_COLUMN
from faceloom.shards.video import encode_video


def get_exported_prompt(export: ExportLookup, row: Mapping[str, Any]) -> str | None:
    """The prompt of the exported sample of the ledger's ``row``."""
    return export.prompts(row[PART_COLUMN]).get(row["clip_id"])


def read_exported_thumbnail(export: ExportLookup, row: Mapping[str, Any]) -> dict[str, Any]:
    """The first frame of the exported sample of ``row`` with its prompt, as JSON. If it cannot be read, ``note`` says why."""
    made = {"source": row["source_key"], "sample": row["clip_id"], "prompt": get_exported_prompt(export, row)}
    try:
        (frame,) = FrameReader(probe(str(_video(export, row)))).frames(np.zeros(1, np.int64))
    except Exception as error:  # the page then lacks only this picture
        return made | {"picture": None, "note": format_error_note(error)}
    return made | {"picture": base64.b64encode(encode_thumbnail(frame)).decode("ascii"), "note": ""}


def make_exported_preview(export: ExportLookup, row: Mapping[str, Any]) -> Preview:
    """The whole exported sample of ``row``, small and silent. Nothing is drawn on it."""
    try:
        probed = probe(str(_video(export, row)))
        frames = FrameReader(probed).frames(sample_indices(probed.pts_s, _PREVIEW_FPS))
        return Preview(
            encode_video(
                (resize_frame(frame, _compute_preview_size(frame)) for frame in frames), _PREVIEW_FPS, _PREVIEW_CRF
            )
        )
    except Exception as error:  # the page then lacks only this preview
        return Preview(None, format_error_note(error))


def _video(export: ExportLookup, row: Mapping[str, Any]) -> Path:
    if (video := export.video(row["clip_id"], row[PART_COLUMN])) is None:
        raise FileNotFoundError("the video of this clip is missing from the export")
    return video
