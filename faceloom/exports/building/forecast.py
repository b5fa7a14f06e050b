"""Estimate the CPU time and the storage that an export adds to a build.

A target's ``parts`` are the kinds of data that its trainer reads per clip.
"""

from dataclasses import replace
from typing import TYPE_CHECKING

from faceloom.builder.forecast.costs import MeasuredCosts
from faceloom.builder.forecast.work import WorkEstimate
from faceloom.exports.clips.landmarks import MEASURED
from faceloom.exports.targets.sizes import area
from faceloom.exports.targets.target import has_skeleton
from faceloom.shards import schema

if TYPE_CHECKING:
    from faceloom.exports.building.export import RequestedClips

_SKELETON_S = 0.026 * 30
"""The CPU seconds for the skeleton of one exported second, as measured by ``bench.skeleton``."""
_LANDMARKS_S = 0.008
"""The CPU seconds for the landmarks of one exported frame. It is one part of the time of ``bench.control_cost``."""
_DRAWING_S = 13.0
"""The CPU seconds per gigapixel of a control video or mask. It is the other part of the time of ``bench.control_cost``."""
_FRAME_BYTES = {"control": 4600, "face_mask": 2100, "keep_mask": 2100, "lip_mask": 1900, "landmarks": 6009}
"""The bytes per frame of each part that is made from landmarks. For videos, it is the mean of four real 480p clips."""


def add_export_work(
    work: WorkEstimate, clips: "RequestedClips", costs: MeasuredCosts, *, is_extracted_early: bool = True
) -> WorkEstimate:
    """Return an estimate that also includes the export.

    Each sample is assumed to give the longest clip that fits, until the limit of ``--take`` is reached.

    Args:
        is_extracted_early: Whether the clips are extracted during curation. Otherwise the time for decoding them again
            is added.
    """
    target = clips.target

    # ``clips.lengths`` lists the clip lengths in ascending order. A clip shrinks with the mean sample, but not below
    # the shortest length. ``count_written_frames`` adds the extra frames that some trainers need in order to use that
    # many.
    clip_frames = max(
        work.filled * target.count_written_frames(clips.lengths[-1]), target.count_written_frames(clips.lengths[0])
    )
    num_clips = work.samples
    if clips.options.selection and (take := clips.options.selection.take):
        num_clips = min(num_clips, take.value * target.fps / clip_frames if take.unit == "s" else take.value)
    size = clips.crops.sizes[0] if clips.crops else (schema.WIDTH, schema.HEIGHT)

    # The clip and its driving video have the export's size, and the video of the face alone has a fixed one.
    pixels_per_frame = area(size) * len(target.parts & {"video", "driver"}) + schema.FACE_SIZE**2 * (
        "face" in target.parts
    )
    gigapixels = num_clips * clip_frames * pixels_per_frame / 1e9
    cost_per_exported_s = _SKELETON_S * has_skeleton(target) + work.decoding_s * (not is_extracted_early)
    export_s = gigapixels * costs.export_s + cost_per_exported_s * num_clips * clip_frames / target.fps

    if target.face_crop:  # The source is read a second time, to find the face.
        export_s += num_clips * clip_frames * (_LANDMARKS_S + work.decoding_s / target.fps)

    # ``MEASURED`` names the parts that are made from landmarks. All but ``landmarks`` itself are videos that have to be
    # drawn.
    if landmark_parts := target.parts & MEASURED:
        export_s += (
            num_clips
            * clip_frames
            * (_LANDMARKS_S + _DRAWING_S * len(landmark_parts - {"landmarks"}) * area(size) / 1e9)
        )
    export_bytes = gigapixels * costs.export_bytes + num_clips * clip_frames * sum(
        _FRAME_BYTES[part] for part in landmark_parts
    )
    return replace(
        work, export_s=export_s, export_bytes=export_bytes, clips=num_clips, is_extracted_early=is_extracted_early
    )
