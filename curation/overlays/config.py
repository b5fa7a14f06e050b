"""Settings for finding overlays and inset pictures."""

from pydantic import Field

from faceloom.config import Section


class OverlayConfig(Section):
    """What an editor has laid over the picture. Crops leave it out; nothing is painted over."""

    find: bool = True
    """Whether to search shots for overlays: on-screen captions, logos, banners, stickers, borders, slides, insets and
    blurred padding. Crops then avoid them. A trained classifier distinguishes captions from text in the scene."""
    probe: bool = True
    """Whether to run a final check of each crop for graphics and for the area surrounding an inset. Requires ``find``
    and the measure ``company``, whose model it shares."""
    watermarks: bool = True
    """Whether to search faces for watermarks, meaning static translucent text. Requires ``find``."""
    max_share: float = Field(0.0, ge=0, le=1)
    """Maximum fraction of a crop that overlays may cover when no crop can avoid them. Signs and prints on clothing do
    not count."""


class InsetConfig(Section):
    """When straight lines around a face are the border of an inset picture."""

    max_support: float = Field(0.7, gt=0, le=1)
    """Threshold for detecting a face in an inset (picture-in-picture). A rectangle around the face counts as an inset's
    border if even its faintest side is visible along more than this fraction of its length. Insets with a border score
    0.9 or more. A door or a board behind a person does not count, because the person hides its lower side."""
