"""Settings for detecting that something covers a face."""

from pydantic import Field

from faceloom.config import Section
from faceloom.curation.measure.hands import Hands


class _SkinColourSettings(Section):
    """The thresholds for detecting an occlusion from the skin colours."""

    max_point_change: float = Field(20.0, gt=0)
    """A point on the nose, cheeks or chin counts as covered if its colour differs from its median over the window by
    more than this many levels (0 to 255). The change in the forehead's colour is subtracted first."""
    max_point_share: float = Field(0.3, gt=0, lt=1)
    """A frame counts as occluded if more than this fraction of the points are covered. In ordinary talking heads, that
    happens in 0 to 6 % of a window's frames."""
    max_turn_deg: float = Field(12.0, gt=0)
    """A frame does not count as occluded if the head is turned more than this many degrees from its mean pose. The
    light then falls on other parts of the face, which also changes their colours."""
    max_occluded_share: float = Field(1.0, ge=0, le=1)
    """Maximum fraction of a window's frames that may be occluded."""


class OcclusionConfig(Hands, _SkinColourSettings):
    """The settings for detecting that something covers a face, by the skin colours and by a search for hands."""
