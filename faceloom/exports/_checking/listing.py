"""The rows that a trainer reads in one way, and the usual ways to find them."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from faceloom.exports._targets.frames import Lengths
from faceloom.exports._targets.sizes import Size
from faceloom.exports._targets.target import ASIDE, Target
from faceloom.exports.rows import Fault, Row, _iter_still_rows, beside, listed
from faceloom.shards._decisions.left_out import DROPPED_REASON

BucketSizeFn = Callable[[Size, int], Size]
"""The size that a video of this size is trained at, if it gives so many frames."""


@dataclass(frozen=True)
class Listing:
    """Rows that a trainer reads in the same way."""

    rows: Iterator[Row]
    target: Target
    frames: int
    """How many frames of each video are trained on."""
    fps: float
    """How many frames per second its videos need."""
    root: Path
    """What the paths of files are relative to."""
    bucket: BucketSizeFn | None = None
    """None if the trainer's configuration is not known, or keeps the shape of each video."""
    longer: tuple[int, ...] = ()
    """Further lengths, ascending. A video is trained in the longest that it has."""
    _folder: Path = Path()
    """The list's folder, which the paths of references are relative to."""
    _stills: bool = False
    """Whether a row may name an image in place of a video."""

    @classmethod
    def _from_lengths(
        cls,
        rows: Iterator[Row],
        target: Target,
        lengths: Lengths,
        fps: float,
        root: Path,
        bucket: BucketSizeFn | None = None,
    ) -> "Listing":
        return cls(rows, target, lengths[0], fps, root, bucket, lengths[1:])


def add_optional_columns(path: Path, target: Target, form: str = "") -> Target:
    """The target with those of its optional columns that any row of the list has. The trainer then needs them in all."""
    optional = {**target.optional, **{column: part for part, column in target._controls.items()}}
    found = {column for row in (listed(path, target, form) if optional else ()) for column in row.cells or ()}
    used = {column: part for column, part in optional.items() if column in found}
    nullable = target.nullable | (used.keys() - target.columns.keys() if target._trainer.takes_null else set())
    return replace(target, columns={**target.columns, **used}, nullable=nullable)


def find_videos(folder: Path, target: Target, *, named: bool = True) -> Iterator[Row]:
    """What an export has set aside counts only if a configuration has ``named`` the whole export as the trainer's folder."""
    is_export = (folder / "export.json").is_file()
    is_empty = True
    for row in beside(folder, target):
        if not (is_export and Path(row.name).parts[0] == ASIDE):
            is_empty = False
            yield row
        elif named:
            yield Row(row.name, None, (Fault(DROPPED_REASON, "trains on it", "name only the folder of the videos"),))
    if is_empty:
        yield Row(str(folder), None, (Fault("has no videos", "has nothing to read", "give another folder"),))


def make_fault_listing(path: Path, target: Target, fault: Fault) -> Listing:
    """One row with a ``fault`` of the configuration at ``path``."""
    return Listing(iter([Row(path.name, None, (fault,))]), target, 1, target.fps, Path())


def make_missing_folder_fault(folder: Path) -> Fault:
    """The fault of naming a ``folder`` that does not exist."""
    remedy = "correct the path" if folder.is_absolute() else "write the absolute path"
    return Fault(f"{folder} does not exist, seen from {Path.cwd()}", "finds nothing there", remedy)


def list_images(folder: Path, target: Target) -> Listing:
    """The stills in ``folder``."""

    def find_rows() -> Iterator[Row]:
        row = None
        for row in _iter_still_rows(folder, target):
            yield replace(row, name=f"{folder.name}/{row.name}")
        if row is None:
            fault = (
                Fault("has no images", "has nothing to read", "restore them")
                if folder.is_dir()
                else make_missing_folder_fault(folder)
            )
            yield Row(str(folder), None, (fault,))

    reader = replace(target, columns={"video": "video", "caption": "caption"})
    return Listing(find_rows(), reader, 1, target.fps, Path(), _stills=True)
