"""Settings for *copies*: the same footage in several source files, such as a proxy or a re-upload."""

from typing import Literal

from faceloom.config import Section


class CopiesConfig(Section):
    """What becomes of proxies, re-uploads and other copies of the same footage."""

    keep: Literal["all", "best"] = "best"
    """Which of several duplicates to use. With ``best``, a sample is excluded from exports and training if the same
    footage exists in better quality, but it stays in the dataset. The commands search for duplicates
    automatically; after a ``Runner`` in Python, run ``faceloom copies``."""
