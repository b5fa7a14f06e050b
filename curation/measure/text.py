"""A measure of how much of a crop and of its face is covered by text: captions, logos and watermarks, but also signs
and shirts.

A *look* is one sampled frame. ``curation/overlays/text_lines.py`` decides which lines of text count.
"""

from typing import TYPE_CHECKING

from pydantic import Field

from faceloom.curation.measure.base import Limit
from faceloom.curation.measure.packaged import PackagedMeasure
from faceloom.curation.measure.view import SourceWindow, Window
from faceloom.weights.models import model_path

if TYPE_CHECKING:
    from faceloom.curation.overlays.text_networks import TextFinder


TEXT_FILES = ("text_detection", "text_recognition")
"""The names of the text detector and the text recogniser in ``faceloom/weights/models.toml``."""
TEXT_LOOKS_PER_S = 1.0
"""How many frames per second are searched. One frame takes 0.4 to 0.8 s of CPU time."""


class TextConfig(PackagedMeasure):
    """The measure of text in the image, with its settings. It runs only if one of these settings is given."""

    look: bool = False
    """Whether to run text detection once per second, in windows that pass all other filters. Setting either threshold
    also turns this on."""
    max_share: float | None = Field(None, ge=0, le=1)
    """Maximum fraction of the crop that text may cover. 0.001 rejects on-screen captions and most logos, and 0.01
    rejects only larger text. Signs and prints on clothing count too."""
    max_face_share: float | None = Field(None, ge=0, le=1)
    """Maximum fraction of the face's bounding box that text may cover."""

    name = "text"
    statistics = {
        "text_share": ("share", "largest share of the crop that text covers in one of the looks, one a second"),
        "face_text_share": ("share", "the same of the face's box"),
    }
    limits = (
        Limit("text", "text_share", at_most="max_share", says="text covers {} of the crop", label="text in the crop"),
        Limit(
            "face_text",
            "face_text_share",
            at_most="max_face_share",
            says="text covers {} of the face",
            label="text on the face",
        ),
    )
    models = TEXT_FILES
    setting_effects = {"look": ("determines whether text is searched for", tuple(statistics))}
    window_inputs = ("others", "crop")

    @property
    def wanted_by(self) -> str | None:
        """The first config key that enables this measure, or None if it is off."""
        # Compare with None, because a limit of 0 enables the measure too.
        for name, value in (
            ("look", self.look or None),
            ("max_share", self.max_share),
            ("max_face_share", self.max_face_share),
        ):
            if value is not None:
                return f"text.{name}"
        return None

    def load(self, device: str) -> "TextFinder":
        """Load the text detector and the text recogniser."""
        from faceloom.curation.overlays.text_networks import TextFinder

        key = self.wanted_by or self.name
        detector_file, recogniser_file = (model_path(name, key) for name in TEXT_FILES)
        return TextFinder(detector_file, recogniser_file)

    def __call__(self, window: Window) -> dict[str, float]:
        """Return the fractions of the crop and of the face that text covers, and record its position in
        ``window.text_boxes``.
        """
        from faceloom.curation.overlays.text_lines import find_text

        # This measure runs only during curation, when a window is read from its source video.
        assert isinstance(window, SourceWindow)
        positions = window.positions(TEXT_LOOKS_PER_S)
        text = find_text(window.source_frames(positions), window.record.points[positions], window.crop, self.loaded)
        window.text_boxes = text.boxes
        return {"text_share": text.share, "face_text_share": text.face_share}
