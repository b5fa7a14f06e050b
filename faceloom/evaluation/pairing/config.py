"""The settings of ``faceloom pairs``, which keeps pairs of videos that show the same motion with a different appearance."""

from typing import ClassVar

from pydantic import Field

from faceloom.config import Section


class PairsConfig(Section):
    """The filters that decide whether two videos show the same motion with a different appearance."""

    # A configuration file holds these settings under this key.
    part: ClassVar[str | None] = "pairs"

    min_seconds: float = Field(2.0, gt=0)
    """Minimum duration of both videos."""
    max_seconds: float = Field(60.0, gt=0)
    """Number of seconds that are compared, from the start of each video. Later frames are never exported."""
    min_face_share: float = Field(0.9, ge=0, le=1)
    """Minimum fraction of the frames in which both videos show a face."""
    max_likeness: float = Field(0.87, ge=-1, le=1)
    """Maximum similarity of the two faces, where 1 means identical images. Duplicates of one video score above 0.9."""
    # Motion is the root mean square of the fast changes of expression, head and lips. 1 is typical of lively talk.
    min_motion: float = Field(0.15, ge=0)
    """Minimum motion of both faces, where 1 is typical of lively speech. Two still faces cannot be compared."""
    min_agreement: float = Field(0.15, ge=-1, le=1)
    """Minimum margin by which the motions must match better than with one video shifted in time."""
    max_offset_ms: float = Field(60.0, ge=0)
    """Maximum time offset between the two videos."""
    min_lip_correlation: float = Field(0.4, ge=-1, le=1)
    """Minimum correlation between the lip gaps of the two videos. It is not checked if the driving video's lips are
    still."""
    max_turn_deg: float = Field(10.0, gt=0)
    """Maximum mean difference in degrees between the two heads' rotations since the first frame."""
    workers: int | None = Field(None, ge=1)
    """Number of pairs that are measured at the same time, each in its own process. Default: one per core."""
    deadline_s: float = Field(3600.0, gt=0)
    """Timeout in seconds for measuring one pair. A pair that takes longer counts as failed."""
