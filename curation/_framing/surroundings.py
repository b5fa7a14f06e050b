"""What a crop should leave out, and the statistics by which the rules judge a crop: the same for samples and exports."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from faceloom.curation._framing.crop import CropConfig, CropWindow
from faceloom.curation._framing.export_crop import Subject
from faceloom.curation._framing.neighbours import covered, crop_apart
from faceloom.landmarks.landmarker import Box, Region

ASIDE: Final = ("poster", "mirror")
"""The kinds of faces that are not people."""


@dataclass(frozen=True)
class Surroundings:
    """What is beside a face during a window, in source px.

    ``aside`` has the heads of each kind in :data:`ASIDE`. ``large`` and ``small`` are the heads of neighbours, and ``bodies``
    the silhouettes of other people. None means that they were not looked for.
    """

    aside: Mapping[str, Sequence[Box]]
    large: Sequence[Box] | None = None
    small: Sequence[Box] = ()
    bodies: Sequence[Box] | None = None

    def subject(self, boxes: np.ndarray, face_px: float, content: Region) -> Subject:
        """The face at ``boxes[T, 4]`` that has these surroundings. The arguments are those of :class:`Subject`."""
        return Subject(boxes, face_px, content, [head for kind in ASIDE for head in self.aside[kind]])

    def crop(self, subject: Subject, choose: Callable[[Subject], CropWindow], limits: CropConfig) -> CropWindow:
        """What ``choose`` makes of ``subject``, apart from the neighbours if they are known."""
        if self.large is None:
            return choose(subject)
        return crop_apart(subject, self.large, self.small, choose, limits, self.bodies or ())

    def statistics(self, crop: CropWindow, subject: Subject) -> dict[str, float]:
        """How ``crop`` fits ``subject`` and the picture, and what it shows of the others."""
        heads = {**self.aside} if self.large is None else {**self.aside, "other": self.large}
        return {
            "face_crop_share": subject.face_px / crop.h,
            **{f"{kind}_in_crop": max(map(crop.part_inside, each), default=0.0) for kind, each in heads.items()},
            **({} if self.bodies is None else {"silhouette_share": covered(crop, self.bodies)}),
            "upscale": crop.upscale,
            "pad_share": crop.pad_share,
        }
