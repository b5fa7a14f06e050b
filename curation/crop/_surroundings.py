"""What a crop should leave out, and the statistics by which the rules judge a crop: the same for samples and exports."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from faceloom.curation.crop._composition import count_composition_faults
from faceloom.curation.crop._crop import CropConfig, CropWindow
from faceloom.curation.crop._export_crop import CropSubject
from faceloom.curation.crop._neighbours import boxes_to_array, crop_without_neighbours, measure_covered_fraction
from faceloom.landmarks.landmarker import Box, Region

ASIDE: Final = ("poster", "mirror")
"""The kinds of faces that are not people."""
_MOST_SIGNS = 4  # a shelf of books has dozens
_CORNER = 0.3  # of the picture's width and height, from its middle
_GAP = 0.25  # of a crop's height
_SLIVER = 0.03  # of a crop
_HAIR = 0.12  # the box of a head is generous, so a crop may lose this share of it to an overlay


@dataclass(frozen=True)
class Surroundings:
    """What is beside a face during a window, in source px.

    ``aside`` has the heads of each kind in :data:`ASIDE`. ``large`` and ``small`` are the heads of neighbours, and ``bodies``
    the silhouettes of other people. ``overlays`` were laid over the picture, and ``signs`` may have been. ``passers``
    are the ways of people who walk past. None means that they were not looked for. For a crop that is ``searched``,
    boxes may overlap, and the likeliest signs come first.
    """

    aside: Mapping[str, Sequence[Box]]
    large: Sequence[Box] | None = None
    small: Sequence[Box] = ()
    bodies: Sequence[Box] | None = None
    overlays: Sequence[Box] | None = None
    signs: Sequence[Box] = ()
    passers: Sequence[Box] | None = None
    searched: bool = False

    def make_subject(self, boxes: np.ndarray, face_px: float, content: Region) -> CropSubject:
        """The face at ``boxes[T, 4]`` that has these surroundings. The arguments are those of :class:`CropSubject`."""
        return CropSubject(boxes, face_px, content, [head for kind in ASIDE for head in self.aside[kind]])

    def choose_crop(
        self, subject: CropSubject, choose: Callable[[CropSubject], CropWindow], limits: CropConfig
    ) -> CropWindow:
        """What ``choose`` makes of ``subject``, apart from the neighbours if they are known.

        It leaves out overlays and passers if a crop can that has the head and is valid, and each sign if that costs nothing.
        """
        best = plain = self._avoid_neighbours(subject, choose, limits)
        head = subject.place.head
        avoid = list(subject.avoid)
        wishes = [(self.overlays or (), True), (self.passers or (), True)]
        signs = sorted(filter(best.part_inside, self.signs), key=lambda sign: -_outwardness(sign, subject.content))
        wishes += [([sign], False) for sign in signs[:_MOST_SIGNS]]
        for wished, needed in wishes:
            if any(map(best.part_inside, wished)):
                crop = self._avoid_neighbours(subject.with_avoided_heads([*avoid, *wished]), choose, limits)
                if (
                    crop.pad_share > max(best.pad_share, limits.max_pad_share * needed)
                    or crop.part_inside(head) < plain.part_inside(head) - (_HAIR if needed else 0.02)
                    or crop.upscale > limits.max_upscale
                    or any(map(crop.part_inside, [*avoid, *wished, *(self.large or ())]))
                    or (not needed and _is_worse(crop, best, subject, limits))
                ):
                    continue
                best = crop
            avoid += wished
        return best

    def statistics(self, crop: CropWindow, subject: CropSubject) -> dict[str, float]:
        """How ``crop`` fits ``subject`` and the picture, and what it shows of the others."""
        heads = {**self.aside} if self.large is None else {**self.aside, "other": self.large}
        cover = _cover_once if self.searched else measure_covered_fraction
        return {
            "face_crop_share": subject.face_px / crop.h,
            **{f"{kind}_in_crop": max(map(crop.part_inside, each), default=0.0) for kind, each in heads.items()},
            **({} if self.bodies is None else {"silhouette_share": cover(crop, self.bodies)}),
            **({} if self.overlays is None else {"overlay_share": cover(crop, self.overlays)}),
            **({} if self.passers is None else {"passer_share": cover(crop, self.passers)}),
            "upscale": crop.upscale,
            "pad_share": crop.pad_share,
        }

    def count_blemishes(self, crop: CropWindow, content: Region) -> int:
        """How many of these ``crop`` shows, which no rule forbids: a sign, one in a corner, and part of somebody else."""
        shown = [_outwardness(sign, content) for sign in self.signs if crop.part_inside(sign)]
        signs = len(shown) if self.searched else bool(shown)
        return (
            signs + (max(shown, default=0) >= _CORNER) + (measure_covered_fraction(crop, self.bodies or ()) > _SLIVER)
        )

    def _avoid_neighbours(
        self, subject: CropSubject, choose: Callable[[CropSubject], CropWindow], limits: CropConfig
    ) -> CropWindow:
        if self.large is None:
            return choose(subject)
        return crop_without_neighbours(subject, self.large, self.small, choose, limits, self.bodies or ())


def _cover_once(crop: CropWindow, boxes: Sequence[Box]) -> float:
    """As :func:`measure_covered_fraction`, but where boxes overlap, only one counts."""
    if not (shown := [*filter(crop.part_inside, boxes)]):
        return 0.0
    x0, y0, x1, y1 = np.clip((boxes_to_array(shown) - (crop.x, crop.y) * 2) / ((crop.w, crop.h) * 2), 0, 1).T
    xs = np.unique([x0, x1])
    ys = np.unique([y0, y1])
    across = (x0 <= xs[:-1, None]) & (xs[1:, None] <= x1)
    down = (y0 <= ys[:-1, None]) & (ys[1:, None] <= y1)
    return min(1.0, float(np.diff(xs) @ (across @ down.T) @ np.diff(ys)))


def _is_worse(crop: CropWindow, other: CropWindow, subject: CropSubject, limits: CropConfig) -> bool:
    """Whether ``crop`` breaks more limits of composition than ``other``, or gains a large gap above the head."""
    gap, other_gap = ((subject.place.head.y0 - each.y) / each.h for each in (crop, other))
    faults, other_faults = (count_composition_faults(each, subject.boxes, limits) for each in (crop, other))
    return faults > other_faults or gap > max(other_gap, _GAP)


def _outwardness(box: Box, content: Region) -> float:
    """How far towards a corner of ``content`` ``box`` is, where logos are: 0 on a middle line, and 0.5 in the very corner."""
    return float(np.abs((np.array(box.centre) - content[:2]) / content[2:] - 0.5).min())
