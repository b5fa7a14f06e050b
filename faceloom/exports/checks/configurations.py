"""Turn the data folders that a trainer's configuration names into rows for ``--check``."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import yaml

from faceloom.exports.checks.listing import (
    BucketSizeFn,
    Listing,
    find_videos,
    list_images,
    make_fault_listing,
    make_missing_folder_fault,
)
from faceloom.exports.relocate_script import Move
from faceloom.exports.targets.frames import Lengths
from faceloom.exports.targets.loader import AT_START, Loader
from faceloom.exports.targets.rows import Fault, iter_folder_rows
from faceloom.exports.targets.target import Target


@dataclass(frozen=True)
class TrainerVideoFolder:
    """A data folder that a trainer's configuration names.

    Attributes:
        loader: How the trainer reads this folder.
        lengths: The frame counts at which its videos are trained. Every video must be long enough for the shortest.
        bucket: Returns the size at which a video is trained, if that is known.
    """

    path: Path
    loader: Loader
    lengths: Lengths
    bucket: BucketSizeFn | None = None
    no_videos: Fault | None = None
    """If the trainer reads only images from this folder, the fault to report if it contains videos."""


def list_valid_lengths(target: Target, max_frames: int = 1000) -> Lengths:
    """Return all frame counts up to ``max_frames`` that the model accepts, or just its minimum if there are none.

    These are the lengths of a trainer that takes as many frames from each video as it can.
    """
    return tuple(filter(target.accepts_frames, range(max_frames + 1))) or (target.min_frames,)


def list_folders(
    path: Path,
    entries: Iterator[TrainerVideoFolder | Fault],
    target: Target,
    requested_lengths: Lengths | None,
    move: Move,
) -> Iterator[Listing]:
    """Yield a listing for each folder and for each fault of a trainer's configuration.

    Args:
        path: The configuration file.
        entries: Lazily parses that file. An error that is caused by bad content becomes a fault.
        requested_lengths: The length from ``--frames``, which overrides the configuration, or None.
        move: Translates the configuration's paths if the export has been moved.

    Raises:
        OSError: If the configuration cannot be read.
    """
    for entry in _collect_entries(entries, target):
        if not isinstance(entry, TrainerVideoFolder):
            yield make_fault_listing(path, target, entry)
            continue
        folder = Path(move.follow(str(entry.path)))
        reading_target = replace(target, loader=entry.loader)

        # The trainer reads only images here. `iter_folder_rows` yields a row with cells for each video in the folder.
        # If there is none, the folder is meant for images, and these are checked instead.
        if entry.no_videos:
            has_videos = any(row.cells for row in iter_folder_rows(folder, reading_target))
            yield (
                make_fault_listing(path, target, entry.no_videos) if has_videos else list_images(folder, reading_target)
            )
        elif not folder.is_dir():
            yield make_fault_listing(path, target, make_missing_folder_fault(folder))
        else:
            # The rows' paths already include the folder, so the listing's root is the current directory.
            rows = find_videos(folder, reading_target)
            yield Listing.from_lengths(
                rows, reading_target, requested_lengths or entry.lengths, target.fps, Path(), entry.bucket
            )


def _collect_entries(entries: Iterator[TrainerVideoFolder | Fault], target: Target) -> list[TrainerVideoFolder | Fault]:
    """Return all folders and faults of a configuration, or a single fault if it is malformed or names nothing."""
    try:
        return list(entries) or [Fault("lists no folder", AT_START, "add one")]
    except KeyError as error:
        return [Fault(f"has no {error.args[0]}", AT_START, "add it")]
    except (ValueError, TypeError, AttributeError, ArithmeticError, yaml.YAMLError) as error:
        reason = " ".join(str(error).split())
        return [Fault(f"is not a valid {target.loader.settings} configuration ({reason})", AT_START, "correct it")]
