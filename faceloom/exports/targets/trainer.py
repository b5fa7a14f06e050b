"""The hooks through which a trainer's module supplies behaviour that the fields of ``Loader`` and ``Target`` cannot
express.

A ``Loader`` describes what a trainer's data loader does with bad rows, such as skipping them or stopping.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar

from faceloom.exports.relocate_script import Move
from faceloom.exports.targets.contents import DATASET_TOML, ExportContents, TrainerListEntry
from faceloom.exports.targets.frames import Lengths
from faceloom.record_types import Size

if TYPE_CHECKING:
    from faceloom.exports.checks.listing import Listing
    from faceloom.exports.targets.rows import Fault, Row
    from faceloom.exports.targets.target import Target


@dataclass(frozen=True)
class BucketLists:
    """Describes the lists of a trainer that gets one list of clips per bucket.

    A list is written only if the generated ``dataset.toml`` refers to it.
    """

    pattern: str
    """A glob pattern that matches the file names of all these lists."""
    columns: tuple[str, str]
    """The names of the video column and the prompt column."""
    name_list: Callable[[Size, int, Lengths], str]
    """Returns a list's file name, given a clip's size, its frame count, and all frame counts of the export."""
    make_row: Callable[[Path, "Target", TrainerListEntry], Mapping[str, object]]
    """Returns a clip's row, given the export's path as the trainer sees it, the target and the clip."""


@dataclass(frozen=True)
class TextList:
    """Describes the list of a trainer that reads a plain text file, with one path per line and no prompts."""

    make_line: Callable[[Path, "Target", str], str]
    """Returns a clip's line, given the export's path as the trainer sees it, the target and the clip's id."""
    read_rows: Callable[[Path, Iterable[str]], Iterator["Row"]]
    """Yields the rows that the trainer would read, given the list's path and all its lines. Their paths are absolute."""
    header: str | None = None
    """The first line, if the trainer skips one."""


@dataclass(frozen=True)
class TrainerAdapter:
    """The hooks for a trainer's special behaviour. The defaults do nothing, and subclasses override what they need."""

    configuration: ClassVar[str] = DATASET_TOML
    """The name of the file in an export that :meth:`read_configuration` reads."""
    added_configuration: ClassVar[str | None] = None
    """The name of a configuration file that an export without it gets at its next update, even if nothing has changed."""
    bucket_lists: ClassVar[BucketLists | None] = None
    """Describes the trainer's per-bucket lists, if it uses such lists."""
    text_list: ClassVar[TextList | None] = None
    """Describes the trainer's list, if that is a plain text file."""
    buckets_by_shape: ClassVar[bool] = False
    """Whether the trainer rescales all media with the same aspect ratio to one size."""
    takes_null: ClassVar[bool] = False
    """Whether an optional column may be null in some rows."""

    def add_control(self, target: "Target") -> "Target":
        """Return the target with the other changes that ``--control`` needs. The control videos' columns have already
        been added.
        """
        return target

    def add_voices(self, target: "Target") -> "Target | None":
        """Return the target as it is with ``--voice-references``, or None if the trainer cannot read voice references."""
        return None

    def validate_buckets(self, lengths: Lengths, sizes: Collection[Size]) -> None:
        """Raise :class:`UserError` if the trainer cannot have a bucket for every combination of these lengths and sizes."""

    def extend_arguments(self, export: ExportContents) -> str:
        """Return the text to append to ``Target.arguments``. It is empty or starts with a space."""
        return ""

    def extend_settings(self, export: ExportContents) -> str:
        """Return the text to append to the ``dataset.toml`` that is generated from ``Target.settings``."""
        return ""

    def advise(self, target: "Target", out: Path, sizes: Collection[Size]) -> Iterable[str]:
        """Return notes on what the user must do to train on the export in ``out``, besides passing the arguments."""
        return ()

    def advise_on_cache(self, new_prompts: bool) -> str | None:
        """Return how to refresh the trainer's cache after the export has changed, or None if the trainer detects
        changes itself.

        Args:
            new_prompts: Whether prompts have changed.
        """
        return None

    def read_configuration(
        self, path: Path, target: "Target", asked: Lengths | None, move: Move
    ) -> Iterable["Listing"]:
        """Return the groups of rows that the trainer would read with a configuration file, which anybody may have
        written.

        It is called only for trainers whose ``Loader.settings`` is set.

        Args:
            asked: The length from ``--frames``, which overrides the configuration, or None.
            move: Translates the configuration's paths if the export has been moved.
        """
        return ()

    def check_meta(self, path: Path, num_frames: int) -> Iterable["Fault"]:
        """Return the faults of a row's ``meta`` file, given the number of frames of its video."""
        return ()

    def is_control_substitute(self, path: Path) -> bool:
        """Return whether the trainer accepts this path in place of a control video, although it is not a video."""
        return False
