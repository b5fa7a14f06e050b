"""The plan for an update of an export: its scope, and one action for each clip that needs one."""

from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Literal

from faceloom.exports.selection.left_out import ExportExclusions
from faceloom.exports.split import ExportSplit
from faceloom.shards.dataset import DatasetRecord

Scope = Literal["takedowns", "review", "all", "run"]
"""Which changes of the dataset are applied to the clips that are already exported.

- ``takedowns``: Only removed footage, and the samples that are withheld because they may show a removed person.
- ``review``: Also dropped samples, changed captions and changed sides.
- ``all``: Also near-duplicates and the choice of people. This is for a caller that can extract the clips that take their
  place.
- ``run``: Like ``all``, for use while clips are being extracted. The dataset's samples and captions are assumed to be
  unchanged.
"""


class ClipUpdateAction(Enum):
    """What an update does with one clip.

    A clip's source may no longer exist. So only ``FORGET`` may delete its video, and only after a takedown.
    """

    SET_ASIDE = auto()
    """Leave the clip out but keep its files, or update the reason of a clip that is already set aside."""
    RESTORE = auto()
    """Bring a set-aside clip back into the export."""
    MEND = auto()
    """Set the clip aside until the run has extracted it again, or has given it other references."""
    LEAVE_OUT = auto()
    """Record a new reason for leaving out a clip that has no video."""
    EXTRACT = auto()
    """Mark a clip that has no video as waiting to be extracted."""
    FORGET = auto()
    """Remove the clip's row."""


@dataclass
class ExportUpdatePlan:
    """How an export differs from its dataset, and what must be done about it.

    Attributes:
        base: The dataset's record.
        blocks: The committed blocks, without the stale ones.
        chosen_ids: The ids of the clips that the export's condition or selection includes, or None if no such list is known.
        left_out: The reason for each sample that the export leaves out.
        actions: The action for each clip that needs one, by block and clip id. A block in which only sides change has
            an empty entry.
        split: The side of each sample, or None if the sides stay as they are.
    """

    scope: Scope
    base: DatasetRecord
    blocks: list[int]
    chosen_ids: frozenset[str] | None
    left_out: ExportExclusions
    stale_blocks: list[int]
    """The committed blocks that are stale. All their clips are removed."""
    actions: dict[int, dict[str, ClipUpdateAction]] = field(default_factory=dict)
    erased_ids: set[str] = field(default_factory=set)
    """The ids of the clips that the dataset no longer has."""
    lost_reference_ids: set[str] = field(default_factory=set)
    """The ids of the clips whose reference or paired video may come from footage that the dataset no longer has."""
    mending_blocks: set[int] = field(default_factory=set)
    """The blocks in which a clip that had files waits for the run to mend it or extract it again."""
    incomplete_blocks: set[int] = field(default_factory=set)
    """The blocks in which a clip must be extracted or mended."""
    retry_ids: dict[int, set[str]] = field(default_factory=dict)
    """The ids of the failed clips that are worth another try, by block."""
    recaptioned_blocks: set[int] = field(default_factory=set)
    """The blocks whose prompts may be outdated."""
    num_settled: int = 0
    """The number of remaining rows, left-out and failed ones included, that do not wait to be extracted after the actions."""
    split: ExportSplit | None = None

    @property
    def complete_blocks(self) -> frozenset[int]:
        """The committed blocks that need no extraction once the actions are applied."""
        return frozenset(self.blocks) - self.incomplete_blocks

    def is_unchosen(self, clip_id: str) -> bool:
        """Return whether the export's condition or selection is known to exclude a clip."""
        return self.chosen_ids is not None and clip_id not in self.chosen_ids

    def is_unwanted(self, clip_id: str) -> bool:
        """Return whether a clip is known to be left out, or excluded by the export's condition or selection."""
        return clip_id in self.left_out or self.is_unchosen(clip_id)
