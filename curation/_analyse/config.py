"""Settings that reduce the time and storage that the analysis of footage takes."""

from pydantic import Field

from faceloom.config import Section


class AnalysisConfig(Section):
    """What the analysis of the footage leaves out, to save time and space."""

    skip_hopeless: bool = Field(False, exclude_if=lambda skip: not skip)
    """With ``character.each`` or ``window.tile``: whether a shot is rejected without following anybody, if the census shows
    that every face is plainly too small, turned away, or cannot be cropped alone."""
    defer_others: bool = Field(False, exclude_if=lambda defer: not defer)
    """Whether people who cannot get a sample are followed only when a window needs their lips, to tell who speaks. A
    window that an earlier measure rejects then gets no values of the measure ``speaker``."""
    compact: bool = Field(False, exclude_if=lambda compact: not compact)
    """Whether the stored analysis is packed to less than half its size. For that, landmarks are rounded to a thousandth of
    the face or finer, before any rule sees them."""
