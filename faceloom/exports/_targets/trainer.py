"""What a trainer's module supplies where the fields of its loader and targets are not enough."""

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar

from faceloom.exports._relocate import Move
from faceloom.exports._targets.contents import DATASET_TOML, ExportContents, TrainerListEntry
from faceloom.exports._targets.frames import Lengths
from faceloom.exports._targets.sizes import Size

if TYPE_CHECKING:
    from faceloom.exports._checking.listing import Listing
    from faceloom.exports._targets.target import Target


@dataclass(frozen=True)
class BucketLists:
    """For a trainer that gets a list for each size and length. Only the lists that its ``dataset.toml`` names are written."""

    pattern: str
    """Matches the names of all lists."""
    columns: tuple[str, str]
    """Of video and prompt."""
    name_list: Callable[[Size, int, Lengths], str]
    """From a clip's size and frames, and all lengths."""
    make_row: Callable[[Path, "Target", TrainerListEntry], Mapping[str, object]]
    """The path is the export's, as the trainer sees it."""


@dataclass(frozen=True)
class TrainerAdapter:
    """A trainer that needs nothing special. The others override what differs."""

    configuration: ClassVar[str] = DATASET_TOML
    """The file of an export that :meth:`read_configuration` reads."""
    bucket_lists: ClassVar[BucketLists | None] = None
    buckets_by_shape: ClassVar[bool] = False
    """Whether it scales all media of one shape to one size."""
    takes_null: ClassVar[bool] = False
    """Whether an optional column may be null in some rows."""

    def add_control(self, target: "Target") -> "Target":
        """``target``, which has the columns of ``--control`` already, with all else that they change."""
        return target

    def add_voices(self, target: "Target") -> "Target | None":
        """``target`` with ``--voice-references``; None if it reads no voice."""
        return None

    def validate_buckets(self, lengths: Lengths, sizes: Collection[Size]) -> None:
        """Raise :class:`UserError` if it cannot have a bucket for each of ``sizes`` in each of ``lengths``."""

    def extend_arguments(self, export: ExportContents) -> str:
        """What follows ``Target.arguments``, with a space before it."""
        return ""

    def extend_settings(self, export: ExportContents) -> str:
        """What follows ``Target.settings``."""
        return ""

    def advise(self, target: "Target", out: Path, sizes: Collection[Size]) -> Iterable[str]:
        """What the user must do besides passing the arguments."""
        return ()

    def advise_on_cache(self, new_prompts: bool) -> str | None:
        """How to renew its cache after an update; None if it notices changes itself."""
        return None

    def read_configuration(
        self, path: Path, target: "Target", asked: Lengths | None, move: Move
    ) -> Iterable["Listing"]:
        """What it would read by a configuration that anybody wrote. Only for a loader with ``settings``."""
        return ()

    def is_control_substitute(self, path: Path) -> bool:
        """Whether ``path`` is no video, but may stand for a control video."""
        return False
