"""What stands in for the source of a clip that needs another reference: its own files, which are set aside."""

from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.curation.footage.video import FrameReader, probe
from faceloom.exports._cutting.takes import KeptClip
from faceloom.exports._references.origins import ReferenceOrigin
from faceloom.exports._storage import read_bytes_if_exists
from faceloom.exports.targets import ASIDE, Target


def read_set_aside_files(out: Path, target: Target, clip: str) -> dict[str, bytes] | None:
    """The files that only the clip's source could give, by their paths in the export. None if one is missing."""
    if target.paired:  # the other video needs the times of the source's frames
        return None
    names = target._list_own_files(clip) - (set() if target.together else {target.file("caption", clip)})
    optional = {target.file(target.columns[column], clip) for column in target.nullable}
    files = {name: data for name in sorted(names) if (data := read_bytes_if_exists(out / ASIDE / name))}
    return files if names - optional <= files.keys() else None


def extract_own_reference_frame(
    video: Path, kept: KeptClip, sample: dict[str, Any], start_s: float
) -> tuple[NDArray[np.uint8], ReferenceOrigin]:
    """The reference frame of ``sample``, as RGB from its exported ``video``. That begins at ``start_s`` in the source."""
    probed = probe(str(video))
    times_s = start_s + probed.pts_s - probed.pts_s[0]
    at = int(np.abs(times_s - sample["pts_s"][sample["reference_frame"]]).argmin())
    origin = ReferenceOrigin(kept.clip_id, kept.clip.source_key, float(times_s[at]), "the same shot")
    return next(FrameReader(probed).frames([at])), origin
