"""Bundle a crop with the face that it was chosen for, and compute the statistics that depend on the crop.

Training samples and exported clips share this code, so the filters judge both in the same way. A crop's *composition*
is the room above the face, and the face's distance from the middle.
"""

from dataclasses import dataclass
from functools import cached_property

from faceloom.curation.crop.composition import measure_composition
from faceloom.curation.crop.export_crop import CropSubject, find_face_region, measure_face_in_crop, measure_face_upscale
from faceloom.curation.crop.surroundings import Surroundings
from faceloom.curation.crop.window import CropWindow


@dataclass(frozen=True)
class SubjectCrop:
    """A crop, together with the face and the surroundings for which it was chosen.

    Attributes:
        subject: The face that the crop must show.
        surroundings: What the crop should leave out.
        measure_composition: Also measure the crop's composition, so that the filters judge it.
        face_share: The value of ``export.face_share``. If it is set, the exported clip shows only the face region.
    """

    crop: CropWindow
    subject: CropSubject
    surroundings: Surroundings
    measure_composition: bool
    face_share: float | None = None

    @cached_property
    def statistics(self) -> dict[str, float]:
        """The statistics of the face's size and position, and of what else the crop shows."""
        crop = self.crop
        subject = self.subject
        if self.face_share is None:
            shown = self.surroundings.statistics(crop, subject)
        else:
            shown = self.surroundings.statistics(find_face_region(subject, crop), subject)
            shown["upscale"] = measure_face_upscale(subject, crop.size, self.face_share)
            # The crop may have shrunk to leave something out, but a clip that follows the face does not get tighter
            # with it. So compare the face with the height of the whole content instead of the crop's.
            shown["face_frame_share"] = subject.face_px / subject.content[3]
        return (
            measure_face_in_crop(crop, subject)
            | shown
            | (measure_composition(crop, subject.boxes) if self.measure_composition else {})
        )
