"""Distinguish text that an editor has laid over the image from signs, print on clothes and patterns.

The detected text lines of a batch of frames, which are about half a second apart, are grouped by position. A logistic
model then scores each group from features of how the text looks and moves.

Text whose probability is only *likely* or *possible* is doubtful. Boxes are in px of ``frames.frames``.
``frames.small_frames`` holds grey copies that are downscaled by ``frames.scale``, and ``frames.people`` is the mask of
the people in them.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import numpy as np

from faceloom.curation.frames.timed_boxes import enclose_boxes
from faceloom.curation.overlays.lettering import box_to_slices, estimate_shift_px, find_text_background
from faceloom.curation.overlays.text_networks import Line
from faceloom.curation.overlays.views import (
    LIKELY_PROBABILITY,
    POSSIBLE_PROBABILITY,
    OverlayDetection,
    OverlaySearchFrames,
    compute_gradient,
    correlate,
)
from faceloom.landmarks.landmarker import Box
from faceloom.landmarks.runs import find_runs


class TextOverlayFeatures(NamedTuple):
    """The features of one text line for the logistic model, each from 0 to 1.

    Attributes:
        long: How elongated the line is. It is 1 from an aspect ratio of 6.
        bright: The brightness of its brightest pixels.
        centred: How close it is to the frame's vertical centre line.
        outward: How far it is from the frame's centre towards an edge.
        on_person: The fraction of its box that lies on a person.
        pinned: How exactly it keeps its position in another frame.
        floating: How clearly it keeps its position while the room or a person moves behind it.
        moved: The fraction of the compared frames that show it at a slightly different position.
        gone: How clearly it is absent from one of the compared frames.
    """

    long: float
    bright: float
    centred: float
    outward: float
    on_person: float
    pinned: float
    floating: float
    moved: float
    gone: float


_COMPARISON_OFFSETS = (-8, -3, -1, 1, 3, 8)
"""The offsets of the frames with which a text line is compared."""
_SEARCH_RADIUS_PX = 24
"""How far from its position a line is searched in another frame, in px of the small frames."""
_MIN_MATCH_CORRELATION = 0.7
"""The correlation from which a line counts as found in another frame."""
_SAME_PLACE_IOU = 0.5
"""The IoU from which two lines belong to one group."""
_MAX_SCORED_LINES = 5
"""The largest number of a group's lines for which features are computed."""
_ZOOM_CHANGE_RATIO = 5
"""A frame that differs about this many times more than the most similar frame is taken for a zoom."""
_MIN_OUTWARD = 0.7
"""The value of the feature ``outward`` that a logo or a name tag reaches."""


def find_overlaid_text(
    frames: OverlaySearchFrames, lines: Sequence[Sequence[Line]], model_weights: Mapping[str, float]
) -> Iterator[OverlayDetection]:
    """Yield the text that may be an overlay, with its probability, once for each run of frames that shows it.

    Args:
        frames: The batch of frames.
        lines: The text lines that were detected in each frame.
        model_weights: The model's ``bias``, and the weight of each feature by name.
            ``bench/fitting/overlay_weights.py`` fits them.
    """
    weights = [model_weights[name] for name in TextOverlayFeatures._fields]
    for group in _group_by_place(lines):
        # Take the median score of several frames, because print on a shirt may keep its position for a moment. The step
        # is a division that rounds up.
        sampled_lines = group[:: -(-len(group) // _MAX_SCORED_LINES)]
        features = np.array(
            [measure_text_features(frames, index, sampled_line) for index, sampled_line in sampled_lines]
        )
        probability = float(1 / (1 + np.exp(-model_weights["bias"] - np.median(features @ weights))))
        if probability < POSSIBLE_PROBABILITY:
            continue

        middle_index, line = group[len(group) // 2]
        median_features = TextOverlayFeatures(*np.median(features, axis=0))

        # The text cannot be sure if nothing sets it apart from a sign: it does not float, vanish or lie on a person, is
        # not near the frame's edge, and has no flat background. The 1 is the scale of the image.
        is_flat, banner = find_text_background(frames.frames[middle_index], bound_line(line), 1)
        if (
            max(median_features.floating, median_features.gone, median_features.on_person) < 1 - _MIN_MATCH_CORRELATION
            and median_features.outward < _MIN_OUTWARD
            and not is_flat
        ):
            probability = min(probability, LIKELY_PROBABILITY)  # A sign filmed from a tripod behaves the same.

        # The detector misses small and faint lines in most frames, so look for the line in every frame by correlation.
        line_slices = box_to_slices(bound_line(line), frames.scale, frames.small_frames.shape[1:])
        is_shown = np.array(
            [
                correlate(small[line_slices], frames.small_frames[middle_index][line_slices]).item()
                >= _MIN_MATCH_CORRELATION
                for small in frames.small_frames
            ]
        )
        is_shown[[index for index, _ in group]] = True

        # Include the banner behind the text, unless that flat background may be a shirt.
        is_worn = (
            any(banner.iou(face) for face in frames.faces[middle_index]) or banner.height > 4 * bound_line(line).height
        )
        box = enclose_boxes([*(bound_line(group_line) for _, group_line in group), *([] if is_worn else [banner])])
        yield from (OverlayDetection(box, start, stop - 1, probability) for start, stop in find_runs(is_shown))


def measure_text_features(frames: OverlaySearchFrames, frame_index: int, line: Line) -> TextOverlayFeatures:
    """Compute the features of a text line that was detected in the frame ``frame_index``."""
    box = bound_line(line)
    shape = frames.greys[frame_index].shape
    other_indices = sorted(
        {min(max(frame_index + step, 0), len(frames.greys) - 1) for step in _COMPARISON_OFFSETS} - {frame_index}
    )
    pinned, moved, best_correlations = np.transpose([*_compare_with_frames(frames, box, frame_index, other_indices)])
    rows, columns = box_to_slices(box, frames.scale, frames.small_frames.shape[1:])
    person_fractions = frames.people[:, rows, columns].mean(axis=(1, 2))
    on_person = person_fractions[frame_index]

    # A sign can vanish too: behind a person, or when the editor zooms into a static image. Such frames do not count as
    # evidence that the line is gone.
    frame_changes = np.array([frames.measure_change(frame_index, other_index) for other_index in other_indices])
    best_correlations[
        (person_fractions[other_indices] > on_person + 0.2)
        | (frame_changes > _ZOOM_CHANGE_RATIO * (frame_changes.min() + 1))
    ] = 1

    # This says, from 0 to 1, how much has moved behind the text. A shift of the room by 2 px of the small frames counts
    # in full. A person behind the text is assumed to move, so ``on_person`` is the lower limit.
    background_motion = np.clip(
        np.linalg.norm(frames.background_shift[other_indices] - frames.background_shift[frame_index], axis=1) / 2,
        on_person,
        1,
    )

    # ``centred`` falls to 0 at 6 % of the frame's width from the middle.
    off_centre = np.abs(np.divide(box.centre, shape[::-1]) - 0.5)
    return TextOverlayFeatures(
        long=np.clip(np.log(box.width / box.height) / np.log(6), 0, 1),
        bright=float(np.quantile(frames.frames[frame_index][box_to_slices(box, 1, shape)][::2, ::2].max(axis=2), 0.95))
        / 255,
        centred=max(0, 1 - off_centre[0] / 0.06),
        outward=2 * off_centre.max(),
        on_person=on_person,
        pinned=pinned.max(),
        floating=(pinned * background_motion).max(),
        moved=moved.mean(),
        gone=1 - max(best_correlations.min(), 0),
    )


def bound_line(line: Line) -> Box:
    """Return the axis-aligned bounding box of a text line."""
    return Box(*line.corners.min(axis=0).tolist(), *line.corners.max(axis=0).tolist())


def _group_by_place(lines: Sequence[Sequence[Line]]) -> list[list[tuple[int, Line]]]:
    """Group the text lines of all frames by their position. Each group is a list of (frame index, line) pairs."""
    groups: dict[Box, list[tuple[int, Line]]] = {}
    for frame_index, frame_lines in enumerate(lines):
        for line in frame_lines:
            box = bound_line(line)
            # A slide has hundreds of lines, so filter them cheaply first.
            same_height_boxes = (group_box for group_box in groups if group_box.y0 < box.y1 and box.y0 < group_box.y1)
            matching_box = next(
                (group_box for group_box in same_height_boxes if group_box.iou(box) >= _SAME_PLACE_IOU), box
            )
            groups.setdefault(matching_box, []).append((frame_index, line))
    return list(groups.values())


def _compare_with_frames(
    frames: OverlaySearchFrames, box: Box, frame_index: int, other_indices: Sequence[int]
) -> Iterator[tuple[float, bool, float]]:
    """Compare the content of ``box`` in one frame with each of several other frames.

    Yields:
        For each other frame: how exactly the strongest edges stay in place (0 to 1), whether the content has moved, and
        its best correlation nearby.
    """
    box_slices = box_to_slices(box, 1, frames.greys[frame_index].shape)
    small_slices, nearby_slices = (
        box_to_slices(box, frames.scale, frames.small_frames.shape[1:], margin) for margin in (0, _SEARCH_RADIUS_PX)
    )
    patch = frames.greys[frame_index][box_slices]
    gradients = compute_gradient(patch)
    strength = np.abs(gradients)
    is_strong = strength >= np.quantile(strength, 0.8)
    for other_index in other_indices:
        other_patch = frames.greys[other_index][box_slices]

        # Of the strongest fifth of the edges, count those whose gradient changes by less than a quarter.
        unchanged_fraction = np.mean((np.abs(compute_gradient(other_patch) - gradients) < 0.25 * strength)[is_strong])
        correlations = correlate(
            frames.small_frames[other_index][nearby_slices], frames.small_frames[frame_index][small_slices]
        )
        best_correlation = float(correlations.max())
        in_place_correlation = correlations[
            small_slices[0].start - nearby_slices[0].start, small_slices[1].start - nearby_slices[1].start
        ]

        # The content has moved if it is still found nearby but many of its edges have changed, and either another
        # position matches better or it has shifted by a fraction of a pixel.
        has_moved = (
            best_correlation >= _MIN_MATCH_CORRELATION
            and unchanged_fraction < 0.6
            and (best_correlation > in_place_correlation + 0.02 or estimate_shift_px(patch, other_patch) > 0.2)
        )
        yield float(np.interp(unchanged_fraction, (0.3, 0.8), (0, 1))), bool(has_moved), best_correlation
