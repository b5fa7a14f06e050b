"""Settings for *copies*: the same footage in several source files, such as a proxy or a re-upload."""

from typing import Literal

from faceloom.config import Section


class CopiesConfig(Section):
    """What becomes of proxies, re-uploads and other copies of the same footage."""

    keep: Literal["all", "best"] = "all"
    """``best``: exports and training leave out the samples that a better copy has too. The dataset keeps them. A build looks
    for copies by itself; after ``curate``, run ``faceloom copies``."""
