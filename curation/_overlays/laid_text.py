"""Tells text that an editor has laid over the picture from signs, print on clothes and patterns, by a logistic model."""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import numpy as np

from faceloom.curation._frames.spans import runs_of
from faceloom.curation._frames.timed_boxes import enclose_boxes
from faceloom.curation._overlays.lettering import _box_to_slices, _estimate_shift_px, _find_text_background
from faceloom.curation._overlays.text_networks import Line
from faceloom.curation._overlays.views import (
    LIKELY_PROBABILITY,
    POSSIBLE_PROBABILITY,
    OverlayDetection,
    OverlaySearchFrames,
    compute_gradient,
    correlate,
)
from faceloom.landmarks.landmarker import Box


class TextOverlayFeatures(NamedTuple):
    """What a line looks like and does, each from 0 to 1.

    It is ``pinned`` if it keeps its place in another view, and ``floating`` if the room or a person moves behind it
    meanwhile. ``moved`` is the share of other views that show it nearby, and it is ``gone`` if one does not show it at all.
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


_STEPS = (-8, -3, -1, 1, 3, 8)  # to the views that a line is compared with
_REACH_PX = 24  # small px
_FOUND = 0.7  # correlation
_SAME_PLACE = 0.5  # overlap
_JUDGED = 5  # views of one place
_ZOOM = 5  # times the least change of the picture
_RIM = 0.7  # how far outward a logo or a name tag is


def find_overlaid_text(
    views: OverlaySearchFrames, lines: Sequence[Sequence[Line]], fitted: Mapping[str, float]
) -> Iterator[OverlayDetection]:
    """The possible overlays among the ``lines`` of each view.

    ``fitted`` has the ``bias`` and the weight of each cue, from ``python -m bench.overlay_weights``.
    """
    weights = [fitted[cue] for cue in TextOverlayFeatures._fields]
    for group in _group_by_place(lines):
        # The median, because print on a shirt may keep its place for a moment.
        judged = group[:: -(-len(group) // _JUDGED)]
        cues = np.array([measure_text_features(views, *each) for each in judged])
        chance = float(1 / (1 + np.exp(-fitted["bias"] - np.median(cues @ weights))))
        if chance < POSSIBLE_PROBABILITY:
            continue
        (at, line), usual = group[len(group) // 2], TextOverlayFeatures(*np.median(cues, axis=0))
        flat, banner = _find_text_background(views.pictures[at], bound_line(line), 1)
        if max(usual.floating, usual.gone, usual.on_person) < 1 - _FOUND and usual.outward < _RIM and not flat:
            chance = min(chance, LIKELY_PROBABILITY)  # a sign in front of a tripod behaves the same
        # The network misses small and faint lines in most views.
        place = _box_to_slices(bound_line(line), views.scale, views.small.shape[1:])
        shown = np.array([correlate(small[place], views.small[at][place]).item() >= _FOUND for small in views.small])
        shown[[view for view, _ in group]] = True
        # The flat ground may also be a shirt.
        is_worn = any(banner.iou(face) for face in views.faces[at]) or banner.height > 4 * bound_line(line).height
        box = enclose_boxes([*(bound_line(each) for _, each in group), *([] if is_worn else [banner])])
        yield from (OverlayDetection(box, start, stop - 1, chance) for start, stop in runs_of(shown))


def measure_text_features(views: OverlaySearchFrames, at: int, line: Line) -> TextOverlayFeatures:
    """The cues of a ``line`` in view ``at``."""
    box = bound_line(line)
    shape = views.greys[at].shape
    others = sorted({min(max(at + step, 0), len(views.greys) - 1) for step in _STEPS} - {at})
    pinned, moved, found = np.transpose([*_compare(views, box, at, others)])
    rows, columns = _box_to_slices(box, views.scale, views.small.shape[1:])
    covered = views.people[:, rows, columns].mean(axis=(1, 2))
    on_person = covered[at]
    # A sign vanishes, too: behind a person, or when the editor zooms into a picture that stood still.
    change = np.array([views.measure_change(at, other) for other in others])
    found[(covered[others] > on_person + 0.2) | (change > _ZOOM * (change.min() + 1))] = 1
    behind = np.clip(
        np.linalg.norm(views.background_shift[others] - views.background_shift[at], axis=1) / 2, on_person, 1
    )
    off_centre = np.abs(np.divide(box.centre, shape[::-1]) - 0.5)
    return TextOverlayFeatures(
        long=np.clip(np.log(box.width / box.height) / np.log(6), 0, 1),
        bright=float(np.quantile(views.pictures[at][_box_to_slices(box, 1, shape)][::2, ::2].max(axis=2), 0.95)) / 255,
        centred=max(0, 1 - off_centre[0] / 0.06),
        outward=2 * off_centre.max(),
        on_person=on_person,
        pinned=pinned.max(),
        floating=(pinned * behind).max(),
        moved=moved.mean(),
        gone=1 - max(found.min(), 0),
    )


def bound_line(line: Line) -> Box:
    """The upright box around ``line``."""
    return Box(*line.corners.min(axis=0).tolist(), *line.corners.max(axis=0).tolist())


def _group_by_place(lines: Sequence[Sequence[Line]]) -> list[list[tuple[int, Line]]]:
    groups: dict[Box, list[tuple[int, Line]]] = {}
    for at, present in enumerate(lines):
        for line in present:
            box = bound_line(line)
            level = (known for known in groups if known.y0 < box.y1 and box.y0 < known.y1)  # a slide has hundreds
            place = next((known for known in level if known.iou(box) >= _SAME_PLACE), box)
            groups.setdefault(place, []).append((at, line))
    return list(groups.values())


def _compare(
    views: OverlaySearchFrames, box: Box, at: int, others: Sequence[int]
) -> Iterator[tuple[float, bool, float]]:
    """For each of the ``others``: how well ``box`` of view ``at`` is pinned, whether it moved, and its best correlation."""
    place = _box_to_slices(box, 1, views.greys[at].shape)
    own, nearby = (_box_to_slices(box, views.scale, views.small.shape[1:], reach) for reach in (0, _REACH_PX))
    patch = views.greys[at][place]
    edges = compute_gradient(patch)
    strength = np.abs(edges)
    strong = strength >= np.quantile(strength, 0.8)
    for other in others:
        there = views.greys[other][place]
        kept = np.mean((np.abs(compute_gradient(there) - edges) < 0.25 * strength)[strong])
        matches = correlate(views.small[other][nearby], views.small[at][own])
        best = float(matches.max())
        in_place = matches[own[0].start - nearby[0].start, own[1].start - nearby[1].start]
        moved = best >= _FOUND and kept < 0.6 and (best > in_place + 0.02 or _estimate_shift_px(patch, there) > 0.2)
        yield float(np.interp(kept, (0.3, 0.8), (0, 1))), bool(moved), best
