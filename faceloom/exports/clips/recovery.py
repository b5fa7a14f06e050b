"""Recover a clip from its own exported files, when it needs a new reference but its source is unavailable.

While a clip waits for a new reference, its files are set aside. They are read from there.
"""

from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.exports.clips.takes import KeptSample
from faceloom.exports.reference_origins import ReferenceOrigin
from faceloom.exports.storage import read_bytes_if_exists
from faceloom.exports.targets.target import ASIDE, Target
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe


def read_set_aside_files(out: Path, target: Target, clip_id: str) -> dict[str, bytes] | None:
    """Read the set-aside files of a clip that only its source could provide.

    Returns:
        The contents by path within the export. None if a required file is missing, or if the model learns from video
        pairs.
    """
    if target.paired:  # Extracting the pair's other video needs the times of the source's frames.
        return None

    # A clip's own files are all but its references. The caption file is written anew, so it is needed only for the
    # generic targets (`one_folder`), where it also describes the clip's place in the source.
    names = target.list_own_files(clip_id) - (set() if target.one_folder else {target.file("caption", clip_id)})

    # `nullable` are the trainer's columns whose file may be missing.
    optional_names = {target.file(target.columns[column], clip_id) for column in target.nullable}
    optional_names |= {target.file(part, clip_id) for part in target.missing_parts}
    files = {name: data for name in sorted(names) if (data := read_bytes_if_exists(out / ASIDE / name))}
    return files if names - optional_names <= files.keys() else None


def extract_own_reference_frame(
    video: Path, kept_sample: KeptSample, sample_meta: dict[str, Any], start_s: float
) -> tuple[NDArray[np.uint8], ReferenceOrigin]:
    """Return the frame of an exported video that is nearest to its sample's reference frame, as RGB, together with its
    origin.

    Args:
        start_s: The time in the source at which the exported video begins.
    """
    probed = probe(str(video))
    times_s = start_s + probed.pts_s - probed.pts_s[0]
    frame_index = int(np.abs(times_s - sample_meta["pts_s"][sample_meta["reference_frame"]]).argmin())
    origin = ReferenceOrigin(
        kept_sample.clip_id, kept_sample.clip.source_key, float(times_s[frame_index]), "the same shot"
    )
    return next(FrameReader(probed).frames([frame_index])), origin
