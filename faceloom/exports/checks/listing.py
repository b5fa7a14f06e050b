"""Define :class:`Listing`, a group of rows that a trainer reads in the same way, and the common ways to find such rows.

A row is one entry of the trainer's list of clips, or one file in its data folder.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from faceloom.exports.targets.frames import Lengths
from faceloom.exports.targets.rows import Fault, Row, iter_folder_rows, iter_list_rows, iter_still_rows
from faceloom.exports.targets.target import ASIDE, Target
from faceloom.record_types import Size
from faceloom.shards.decisions.left_out import DROPPED_REASON

BucketSizeFn = Callable[[Size, int], Size]
"""A function that returns the size at which a video is trained, given its size and its number of frames."""


@dataclass(frozen=True)
class Listing:
    """A group of rows that a trainer reads in the same way."""

    rows: Iterator[Row]
    target: Target
    frames: int
    """The number of frames of each video that are trained on. If there are several lengths, this is the shortest."""
    fps: float
    """The frame rate that the videos need."""
    root: Path
    """The folder to which the rows' paths are relative."""
    bucket: BucketSizeFn | None = None
    """Returns the size at which a video is trained. It is None if the configuration is unknown, or keeps each video's
    aspect ratio.
    """
    longer: tuple[int, ...] = ()
    """The other lengths, in ascending order. A video is trained at the longest length for which it has enough frames."""
    folder: Path = Path()
    """The list's folder, to which the paths of references are relative."""
    stills: bool = False
    """Whether a row may name an image instead of a video."""

    @classmethod
    def from_lengths(
        cls,
        rows: Iterator[Row],
        target: Target,
        lengths: Lengths,
        fps: float,
        root: Path,
        bucket: BucketSizeFn | None = None,
    ) -> "Listing":
        """Create a listing from all its lengths, which must be in ascending order."""
        return cls(rows, target, lengths[0], fps, root, bucket, lengths[1:])


def add_optional_columns(path: Path, target: Target, form: str = "") -> Target:
    """Return the target with those optional and control columns that occur in any row of a list.

    The trainer then needs these columns in every row, although some trainers allow them to be null.

    Args:
        path: The list.
        form: The list's format, such as ``.jsonl``. By default, its extension decides.
    """
    # `optional` maps a column to the kind of data in it. `controls` maps the other way, from a kind of control video
    # to its column.
    optional_columns = {**target.optional, **{column: part for part, column in target.controls.items()}}
    present_columns = {
        column for row in (iter_list_rows(path, target, form) if optional_columns else ()) for column in row.cells or ()
    }
    used_columns = {column: part for column, part in optional_columns.items() if column in present_columns}
    nullable = target.nullable | (used_columns.keys() - target.columns.keys() if target.trainer.takes_null else set())
    return replace(target, columns={**target.columns, **used_columns}, nullable=nullable)


def find_videos(folder: Path, target: Target, *, named: bool = True) -> Iterator[Row]:
    """Yield a row for each video in a folder, or a row with a fault if there are none.

    Args:
        named: Whether the trainer's configuration names this folder. If so, and the folder is a whole export, the
            trainer would also read the clips that were set aside, so each is reported as a fault. Otherwise they are
            skipped.
    """
    is_export = (folder / "export.json").is_file()
    is_empty = True

    # `iter_folder_rows` yields the folder's videos with their captions. A row's name is its path within the folder.
    for row in iter_folder_rows(folder, target):
        if not (is_export and Path(row.name).parts[0] == ASIDE):
            is_empty = False
            yield row
        elif named:
            yield Row(
                row.name, None, (Fault(DROPPED_REASON, "trains on it", "point the trainer at the video folder only"),)
            )
    if is_empty:
        yield Row(str(folder), None, (Fault("has no videos", "has nothing to read", "pass another folder"),))


def make_fault_listing(path: Path, target: Target, fault: Fault) -> Listing:
    """Return a listing with a single row, which reports a fault of the configuration file at ``path``."""
    return Listing(iter([Row(path.name, None, (fault,))]), target, 1, target.fps, Path())


def make_missing_folder_fault(folder: Path) -> Fault:
    """Return the fault of a configuration that names a folder that does not exist."""
    remedy = "correct the path" if folder.is_absolute() else "use an absolute path"
    return Fault(f"{folder} does not exist (the current folder is {Path.cwd()})", "finds nothing there", remedy)


def list_images(folder: Path, target: Target) -> Listing:
    """Return a listing of the stills in a folder. It reports a fault if the folder is missing or has no images."""

    def find_rows() -> Iterator[Row]:
        row = None
        for row in iter_still_rows(folder, target):
            yield replace(row, name=f"{folder.name}/{row.name}")
        if row is None:
            fault = (
                Fault("has no images", "has nothing to read", "restore them")
                if folder.is_dir()
                else make_missing_folder_fault(folder)
            )
            yield Row(str(folder), None, (fault,))

    reading_target = replace(target, columns={"video": "video", "caption": "caption"})
    return Listing(find_rows(), reading_target, 1, target.fps, Path(), stills=True)
