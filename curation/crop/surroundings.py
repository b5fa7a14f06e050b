"""Describe what a crop should leave out, and compute the statistics by which the filters judge a crop.

Training samples and exported clips share this code.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from faceloom.curation.crop.composition import count_composition_faults
from faceloom.curation.crop.config import CropConfig
from faceloom.curation.crop.export_crop import CropSubject
from faceloom.curation.crop.neighbours import boxes_to_array, crop_without_neighbours, measure_covered_fraction
from faceloom.curation.crop.window import CropWindow
from faceloom.landmarks.landmarker import Box, Region

ASIDE: Final = ("poster", "mirror")
"""The kinds of faces that are not real people: still images and mirror images."""
_MAX_AVOIDED_SIGNS = 4
"""A crop tries to avoid at most this many signs. A shelf of books has dozens."""
_MIN_CORNER_OFFSET = 0.3
"""A sign is in a corner if it is this far from the middle of the frame, as a fraction of both the width and the height."""
_MAX_GAP_ABOVE_HEAD = 0.25
"""A gap above the head counts as large beyond this fraction of the crop's height."""
_MAX_BODY_SLIVER = 0.03
"""Other people's bodies count as a blemish if they cover more than this fraction of a crop."""
_MAX_HEAD_LOSS = 0.12
"""The fraction of the head's box that a crop may lose to avoid an overlay or a passer-by. That box is generous."""


@dataclass(frozen=True)
class Surroundings:
    """What is beside a face during a window, as boxes in source px. None means that it was not searched for.

    Attributes:
        aside: The heads of each kind in :data:`ASIDE`.
        large: The heads of neighbours that a crop must leave out.
        small: The heads that a crop may show if it cannot avoid them.
        bodies: The silhouettes of other people.
        overlays: What was laid over the footage.
        signs: What may have been laid over the footage.
        passers: The paths of people who walk past.
        searched: Whether the crop is chosen by a search. The boxes may then overlap, and the likeliest signs come first.
    """

    aside: Mapping[str, Sequence[Box]]
    large: Sequence[Box] = ()
    small: Sequence[Box] = ()
    bodies: Sequence[Box] | None = None
    overlays: Sequence[Box] | None = None
    signs: Sequence[Box] = ()
    passers: Sequence[Box] | None = None
    searched: bool = False

    def make_subject(self, boxes: np.ndarray, face_px: float, content: Region) -> CropSubject:
        """Create a :class:`CropSubject` from these arguments, which avoids the heads on posters and in mirrors."""
        return CropSubject(boxes, face_px, content, [head for kind in ASIDE for head in self.aside[kind]])

    def choose_crop(
        self, subject: CropSubject, choose_for: Callable[[CropSubject], CropWindow], limits: CropConfig
    ) -> CropWindow:
        """Choose a crop of ``subject`` that leaves out as much of the surroundings as it reasonably can.

        Neighbours are avoided. Overlays and passers-by are left out if a crop without them still shows the head and
        keeps the limits. A sign is left out only if that does not make the crop worse.

        Args:
            choose_for: Returns a crop for a subject, avoiding the boxes in its ``avoid`` where it can.
        """
        best_crop = base_crop = self._avoid_neighbours(subject, choose_for, limits)
        head = subject.place.head
        avoid = list(subject.avoid)

        # Each group of boxes has a flag that says whether a filter judges it, so that leaving it out is required. Signs
        # are tried one by one, starting with those nearest to a corner, where logos are.
        optional_groups = [(self.overlays or (), True), (self.passers or (), True)]
        signs = sorted(
            filter(best_crop.part_inside, self.signs), key=lambda sign: -_measure_corner_offset(sign, subject.content)
        )
        optional_groups += [([sign], False) for sign in signs[:_MAX_AVOIDED_SIGNS]]

        # Choose a new crop only if the best so far shows the group. A group that is left out stays in ``avoid`` for the
        # later ones.
        for group, is_required in optional_groups:
            if any(map(best_crop.part_inside, group)):
                crop = self._avoid_neighbours(subject.with_avoided_heads([*avoid, *group]), choose_for, limits)

                # Keep the previous crop if the new one costs too much, or still shows something to avoid. A required
                # group is worth bars up to the limit and a part of the head's box. A sign is worth no wider bars, and
                # only 2 % of that box.
                if (
                    crop.pad_share > max(best_crop.pad_share, limits.max_pad_share * is_required)
                    or crop.part_inside(head) < base_crop.part_inside(head) - (_MAX_HEAD_LOSS if is_required else 0.02)
                    or crop.upscale > limits.max_upscale
                    or any(map(crop.part_inside, [*avoid, *group, *self.large]))
                    or (not is_required and _is_worse(crop, best_crop, subject, limits))
                ):
                    continue
                best_crop = crop
            avoid += group
        return best_crop

    def statistics(self, crop: CropWindow, subject: CropSubject) -> dict[str, float]:
        """Return the statistics of ``crop``: the face's relative size, the enlargement, the bars, and what else it shows."""
        heads_by_kind = {**self.aside, "other": self.large}

        # The boxes for a search may overlap, so their union is measured. Otherwise their areas are simply added.
        measure_cover = _measure_union_fraction if self.searched else measure_covered_fraction

        # What was not searched for gets no statistic, so that its filter is skipped.
        return {
            "face_crop_share": subject.face_px / crop.h,
            **{
                f"{kind}_in_crop": max(map(crop.part_inside, heads), default=0.0)
                for kind, heads in heads_by_kind.items()
            },
            **({} if self.bodies is None else {"silhouette_share": measure_cover(crop, self.bodies)}),
            **({} if self.overlays is None else {"overlay_share": measure_cover(crop, self.overlays)}),
            **({} if self.passers is None else {"passer_share": measure_cover(crop, self.passers)}),
            "upscale": crop.upscale,
            "pad_share": crop.pad_share,
        }

    def count_blemishes(self, crop: CropWindow, content: Region) -> int:
        """Count the flaws of ``crop`` that no filter forbids.

        Showing a sign counts once, or once per sign if :attr:`searched` is set. A sign in a corner of ``content`` and
        part of somebody else's body each add one.
        """
        corner_offsets = [_measure_corner_offset(sign, content) for sign in self.signs if crop.part_inside(sign)]
        num_signs = len(corner_offsets) if self.searched else bool(corner_offsets)
        return (
            num_signs
            + (max(corner_offsets, default=0) >= _MIN_CORNER_OFFSET)
            + (measure_covered_fraction(crop, self.bodies or ()) > _MAX_BODY_SLIVER)
        )

    def _avoid_neighbours(
        self, subject: CropSubject, choose_for: Callable[[CropSubject], CropWindow], limits: CropConfig
    ) -> CropWindow:
        """Return the crop from ``choose_for``, keeping neighbours and their bodies out."""
        return crop_without_neighbours(subject, self.large, self.small, choose_for, limits, self.bodies or ())


def _measure_union_fraction(crop: CropWindow, boxes: Sequence[Box]) -> float:
    """Return the fraction of ``crop`` that the union of ``boxes`` covers, so that overlaps count once."""
    if not (visible_boxes := [*filter(crop.part_inside, boxes)]):
        return 0.0
    x0, y0, x1, y1 = np.clip((boxes_to_array(visible_boxes) - (crop.x, crop.y) * 2) / ((crop.w, crop.h) * 2), 0, 1).T

    # Divide the crop into a grid along all box edges, and sum the cells that any box covers.
    xs = np.unique([x0, x1])
    ys = np.unique([y0, y1])
    covers_column = (x0 <= xs[:-1, None]) & (xs[1:, None] <= x1)
    covers_row = (y0 <= ys[:-1, None]) & (ys[1:, None] <= y1)
    return min(1.0, float(np.diff(xs) @ (covers_column @ covers_row.T) @ np.diff(ys)))


def _is_worse(crop: CropWindow, other: CropWindow, subject: CropSubject, limits: CropConfig) -> bool:
    """Return whether ``crop`` has more composition faults than ``other``, or a larger and excessive gap above the head."""
    gap, other_gap = ((subject.place.head.y0 - candidate.y) / candidate.h for candidate in (crop, other))
    num_faults, num_other_faults = (
        count_composition_faults(candidate, subject.boxes, limits) for candidate in (crop, other)
    )
    return num_faults > num_other_faults or gap > max(other_gap, _MAX_GAP_ABOVE_HEAD)


def _measure_corner_offset(box: Box, content: Region) -> float:
    """Return how near ``box`` is to a corner of ``content``: 0 on a centre line, and 0.5 in the very corner."""
    return float(np.abs((np.array(box.centre) - content[:2]) / content[2:] - 0.5).min())
