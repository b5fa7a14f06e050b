"""The thorough search for overlays: text, graphics and strips in two views a second."""

import json
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, pairwise
from pathlib import Path

import cv2
import numpy as np

from faceloom.curation._frames.timed_boxes import TimedBox, enclose_boxes, merge_boxes_during
from faceloom.curation._overlays.graphics import find_graphics
from faceloom.curation._overlays.laid_text import bound_line, find_overlaid_text
from faceloom.curation._overlays.lettering import _MIN_SCORE, _TEXT_SEARCH_PIXELS, _is_facial_feature
from faceloom.curation._overlays.new_colours import find_new_colours
from faceloom.curation._overlays.overlays import ShotOverlays
from faceloom.curation._overlays.patches import PatchProbe
from faceloom.curation._overlays.strips import find_strips
from faceloom.curation._overlays.text_networks import Line, LineFinder
from faceloom.curation._overlays.views import (
    LIKELY_PROBABILITY,
    SURE_PROBABILITY,
    OverlayDetection,
    OverlaySearchFrames,
    scale_box,
    shrink_to,
)
from faceloom.landmarks.landmarker import Box
from faceloom.landmarks.litert import load
from faceloom.weights._own import WeightsConfig

_APART_S = 0.5
_MOST_VIEWS = 24  # in memory at once
_QUICK_PIXELS, _SHARP_EVERY = 448 * 256, 6  # captions are large, and small text stays for many views
_MASK_PX = 256
_SAME = 0.7  # overlap
_OUTLINE, _HALO = 0.015, 0.06  # of the frame's short side: for a shadow, and for a plate, an emoji or a second line


def choose_search_frames(times_s: np.ndarray) -> list[int]:
    """Which of a shot's frames at ``times_s[T]`` to search; at least two."""
    count = max(2, 1 + round((times_s[-1] - times_s[0]) / _APART_S))
    return [round(at) for at in np.linspace(0, len(times_s) - 1, count)]


class OverlaySearch:
    """The networks for text and for people, from their files."""

    def __init__(self, detector: Path, segmentation: Path, *, weights: WeightsConfig) -> None:
        self._fitted = json.loads(weights.locate("laid_text").read_bytes())
        self.finder = LineFinder(detector, "overlays.find", quick=True)
        self._people = load(segmentation.read_bytes())

    def find(
        self,
        frames: Iterable[np.ndarray],
        times_s: np.ndarray,
        faces: Sequence[Sequence[Box]],
        probe: PatchProbe | None = None,
    ) -> ShotOverlays:
        """The overlays in a shot's ``frames`` (uint8 RGB ``[H, W, 3]``), the likeliest first. ``faces`` are in source px.

        A ``probe`` may refute a graphic that seems sure. It also replaces the search for new colours.
        """
        # An overlay may come just after the view before its first, and stay until the view after its last.
        bounds_s = np.concatenate([times_s[:1], times_s, times_s[-1:]]).tolist()
        sure, likely, halos, possible = (list[TimedBox]() for _ in range(4))
        for start, scale, views in self.iter_frame_batches(frames, faces):
            short, ends_s = min(views.greys[0].shape), (bounds_s[start], bounds_s[start + len(views.greys) + 1])
            zones = []
            text = [*find_overlaid_text(views, self.find_lines(views), self._fitted)]
            graphics = _confirm_graphics(views, text, probe) if probe else find_graphics(views)
            colours = () if probe else find_new_colours(views)
            for mark in _join([*text, *graphics, *colours]):
                span_s = bounds_s[start + mark.first], bounds_s[start + mark.last + 2]
                box, zone, halo = (scale_box(_grow(mark.box, share * short), scale) for share in (0, _OUTLINE, _HALO))
                kind = (
                    sure
                    if mark.chance >= SURE_PROBABILITY
                    else likely
                    if mark.chance >= LIKELY_PROBABILITY
                    else possible
                )
                kind.append(TimedBox(box, *span_s))
                if kind is not possible:
                    halos.append(TimedBox(halo, *span_s))
                    zones.append(TimedBox(zone, *ends_s))
            # A caption that no view shows is where the others are.
            likely += [TimedBox(zone, *ends_s) for zone in merge_boxes_during(zones, *ends_s)]
            strips = find_strips(views.greys[0], views.greys[-1], max(views.faces, key=len))
            possible += [TimedBox(scale_box(strip, scale), *ends_s) for strip in strips]
        return ShotOverlays(sure, likely + halos + possible)

    def iter_frame_batches(
        self, frames: Iterable[np.ndarray], faces: Sequence[Sequence[Box]]
    ) -> Iterator[tuple[int, float, OverlaySearchFrames]]:
        """``frames`` in even parts: the position of each, its source px per px, and its views."""
        shrunk = ((frame.shape[1], shrink_to(frame, _TEXT_SEARCH_PIXELS)) for frame in frames)
        for start, stop in pairwise(np.linspace(0, len(faces), 1 - (-len(faces) // _MOST_VIEWS), dtype=int).tolist()):
            widths, pictures = zip(*islice(shrunk, stop - start), strict=True)
            scale = widths[0] / pictures[0].shape[1]
            own = [[scale_box(face, 1 / scale) for face in present] for present in faces[start:stop]]
            yield start, scale, OverlaySearchFrames(pictures, own, [*map(self._mask_people, pictures)])

    def find_lines(self, views: OverlaySearchFrames) -> list[list[Line]]:
        """The text in each view. A view between two without text is skipped."""
        lines = [self._search(views, at) if at % 2 else [] for at in range(len(views.pictures))]
        for at in range(0, len(lines), 2):
            if at == 0 or any(lines[at - 1 : at + 2]):
                lines[at] = self._search(views, at)
        return lines

    def _search(self, views: OverlaySearchFrames, at: int) -> list[Line]:
        whole = views.pictures[at]
        picture = whole if at % _SHARP_EVERY == 1 else shrink_to(whole, _QUICK_PIXELS)
        scale = whole.shape[1] / picture.shape[1]
        lines = (Line(line.corners * scale, line.score) for line in self.finder(picture, _MIN_SCORE))
        return [
            line for line in lines if not any(_is_facial_feature(face, bound_line(line)) for face in views.faces[at])
        ]

    def _mask_people(self, picture: np.ndarray) -> np.ndarray:
        return np.array(self._people(cv2.resize(picture, (_MASK_PX, _MASK_PX)) / np.float32(255))[0][0, :, :, 0])


def _confirm_graphics(
    views: OverlaySearchFrames, text: Sequence[OverlayDetection], probe: PatchProbe
) -> Iterator[OverlayDetection]:
    """The graphics, without the sure ones that ``probe`` refutes. It is asked once for each place without sure ``text``."""
    verdicts = {mark.box: True for mark in text if mark.chance >= SURE_PROBABILITY}
    graphics = [*find_graphics(views)]
    yield from (each for each in graphics if each.chance < SURE_PROBABILITY)
    for mark in _join(each for each in graphics if each.chance >= SURE_PROBABILITY):
        place = next((box for box in verdicts if box.holds(mark.box.centre)), mark.box)
        if place not in verdicts:
            verdicts[place] = not probe.refutes(views.pictures[(mark.first + mark.last) // 2], place)
        if verdicts[place]:
            yield mark


def _join(marks: Iterable[OverlayDetection]) -> list[OverlayDetection]:
    """One mark for all that have the same place and chance, and follow each other; the likeliest first."""
    joined: list[OverlayDetection] = []
    for mark in sorted(marks, key=lambda mark: (-mark.chance, mark.first)):
        for at, known in enumerate(joined):
            if known.chance == mark.chance and mark.first <= known.last + 2 and known.box.iou(mark.box) >= _SAME:
                joined[at] = known._replace(box=enclose_boxes([known.box, mark.box]), last=max(known.last, mark.last))
                break
        else:
            joined.append(mark)
    return joined


def _grow(box: Box, px: float) -> Box:
    return Box(box.x0 - px, box.y0 - px, box.x1 + px, box.y1 + px)
