"""What a run asks of the stills."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from faceloom.shards.decisions.stills import STILLS_NAME
from faceloom.shards.format.inventory import has_file
from faceloom.shards.side_tables.captions import Caption


@dataclass(frozen=True)
class StillsRequest:
    """What one run asks of the stills, in addition to what the dataset remembers.

    Attributes:
        stills: The number per person, or None to keep the stored number.
        photo_captions: The user's caption of each photo, by corpus name and source key. None removes the user's
            caption, and a photo that is not listed keeps its caption.
        retry_failed: Whether to try the failed candidates again.
    """

    stills: int | None = None
    photo_captions: Mapping[tuple[str, str], Caption | None] = field(default_factory=dict)
    retry_failed: bool = False
    ask_again: bool = False
    """Whether the captioner is asked again about stills on which it has failed."""

    def applies_to(self, dataset: Path) -> bool:
        """Return whether there are stills to update: this run asks for some, or the dataset has a table of them."""
        return self.stills is not None or has_file(dataset, STILLS_NAME)
