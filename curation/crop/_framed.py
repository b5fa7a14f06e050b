"""A crop with what it was chosen for, and the statistics that depend on it: the same for samples and exports."""

from dataclasses import dataclass
from functools import cached_property

from faceloom.curation.crop._composition import measure_composition
from faceloom.curation.crop._crop import CropWindow, outside_share
from faceloom.curation.crop._export_crop import CropSubject, measure_face_in_crop
from faceloom.curation.crop._surroundings import Surroundings


@dataclass(frozen=True)
class SubjectCrop:
    """The ``crop`` of a ``subject`` with what is ``around`` it.

    Rules judge the source around the default crop, and not the picture ``in_crop``, because that decides what begun datasets
    keep. They judge the composition of a crop that is ``composed``.
    """

    crop: CropWindow
    subject: CropSubject
    around: Surroundings
    in_crop: bool
    composed: bool

    @cached_property
    def statistics(self) -> dict[str, float]:
        """Those of the face's size and place, and of what else the crop shows."""
        crop = self.crop
        subject = self.subject
        face = (
            measure_face_in_crop(crop, subject)
            if self.in_crop
            else {"outside_share": outside_share(subject.boxes, subject.content)}
        )
        return (
            face
            | self.around.statistics(crop, subject)
            | (measure_composition(crop, subject.boxes) if self.composed else {})
        )
