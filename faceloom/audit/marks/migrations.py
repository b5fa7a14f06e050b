"""Interpret the tables of reviews that the audit pages of earlier releases have saved."""

from collections.abc import Sequence

from faceloom.record_types import Stretch


def find_shown_stretch(rule: str | None, stretches: Sequence[Stretch]) -> int | None:
    """Return the index of the stretch that a mark on a rejected video is about, or None if it is about the whole video.

    These pages saved the id of the video, but showed its longest stretch that the video's own rule had rejected.

    Args:
        rule: The rule that rejected the video.
        stretches: The video's rejected stretches.
    """
    lengths_s = {
        index: stretch["t1_s"] - stretch["t0_s"] for index, stretch in enumerate(stretches) if stretch["rule"] == rule
    }
    return max(lengths_s, key=lengths_s.__getitem__, default=None)
