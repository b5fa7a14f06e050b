"""Track the skeletons of the clips that earlier releases have exported without one, from their set-aside videos."""

from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.exports.clips.faces import compute_mesh_boxes
from faceloom.exports.clips.poses import PoseModels, map_points_to_crop
from faceloom.exports.targets.target import ASIDE, Target
from faceloom.exports.timeline import window_of
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe


def lacks_skeleton(out: Path, target: Target, clip_id: str) -> bool:
    """Return whether a set-aside clip was exported before there were skeletons, although its model reads one."""
    return any(not (out / ASIDE / target.file(part, clip_id)).exists() for part in target.missing_parts)


def track_skeleton(
    video: Path,
    poses: PoseModels,
    target: Target,
    landmarks: NDArray[np.uint16],
    sample_meta: dict[str, Any],
    meta: dict[str, Any],
) -> NDArray[np.float32]:
    """Return the body points ``[T, 62, 3]`` of an exported video that has its sample's crop, in the video's pixels.

    Args:
        landmarks: The sample's quantised landmarks, which say where the person's face is.
        meta: The metadata of the time span from which the clip was extracted, which may be longer than the sample.
    """
    probed = probe(str(video))
    num_frames = len(probed.pts_s)
    num_valid = sample_meta["n_valid"]
    source_boxes = compute_mesh_boxes(
        landmarks[:num_valid],
        meta["source_wh"],
        np.array(sample_meta["pts_s"][:num_valid]),
        meta["pts_s"][0] + np.arange(num_frames) / target.fps,
    )
    crop = window_of(meta)
    boxes = (source_boxes - [crop.x, crop.y] * 2) * ([probed.width / crop.w, probed.height / crop.h] * 2)

    tracker = poses.start_tracking(target.fps)
    for frame, box in zip(FrameReader(probed).frames(np.arange(num_frames)), boxes, strict=True):
        tracker.add(frame, box)
    points = tracker.compute_points()[np.minimum(np.arange(num_frames) + target.delay, num_frames - 1)]
    size = probed.width, probed.height
    return map_points_to_crop(points, (0, 0, *size), size)
