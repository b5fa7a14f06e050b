"""Settings that reduce the time and storage that the analysis of footage takes."""

from typing import ClassVar

from faceloom.config import Section


class AnalysisConfig(Section):
    """What the analysis of the footage leaves out, to save time and space."""

    skip_hopeless: ClassVar[bool] = True  # RETIRED
    """Whether to reject a shot without tracking anyone if face detection shows that every face is clearly too small,
    turned away, or impossible to crop without other people. Requires ``character.each`` or ``window.tile``."""
    compact: ClassVar[bool] = True  # RETIRED
    """Whether to compress the stored analysis to less than half its size. Landmarks are then rounded to a thousandth of
    the face's size or finer, before any filter uses them."""
