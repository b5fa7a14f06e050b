"""Turns the folders that a trainer's configuration names into rows to check."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import yaml

from faceloom.exports._checking.listing import (
    BucketSizeFn,
    Listing,
    find_videos,
    list_images,
    make_fault_listing,
    make_missing_folder_fault,
)
from faceloom.exports._relocate import Move
from faceloom.exports._targets.frames import Lengths
from faceloom.exports._targets.loader import AT_START, Loader
from faceloom.exports._targets.target import Target
from faceloom.exports.rows import Fault, beside


@dataclass(frozen=True)
class TrainerVideoFolder:
    """A folder of videos, and the ``lengths`` that they are trained in. Each must give the shortest."""

    path: Path
    loader: Loader
    lengths: Lengths
    bucket: BucketSizeFn | None = None
    no_videos: Fault | None = None
    """If only its images are read: the fault of having videos there."""


def list_valid_lengths(target: Target, most: int = 1000) -> Lengths:
    """The lengths of a trainer that takes as many frames of each video as the model can, up to ``most``."""
    return tuple(filter(target.takes, range(most + 1))) or (target.fewest,)


def list_folders(
    path: Path, named: Iterator[TrainerVideoFolder | Fault], target: Target, asked: Lengths | None, move: Move
) -> Iterator[Listing]:
    """``named`` reads the configuration at ``path``, and may fail at bad content. Raises ``OSError`` if it is unreadable."""
    for found in _collect(named, target):
        if not isinstance(found, TrainerVideoFolder):
            yield make_fault_listing(path, target, found)
            continue
        folder, reader = Path(move.follow(str(found.path))), replace(target, loader=found.loader)
        if found.no_videos:
            has_videos = any(row.cells for row in beside(folder, reader))
            yield make_fault_listing(path, target, found.no_videos) if has_videos else list_images(folder, reader)
        elif not folder.is_dir():
            yield make_fault_listing(path, target, make_missing_folder_fault(folder))
        else:
            rows = find_videos(folder, reader)
            yield Listing._from_lengths(rows, reader, asked or found.lengths, target.fps, Path(), found.bucket)


def _collect(found: Iterator[TrainerVideoFolder | Fault], target: Target) -> list[TrainerVideoFolder | Fault]:
    try:
        return list(found) or [Fault("names no folder", AT_START, "add one")]
    except KeyError as error:
        return [Fault(f"has no {error.args[0]}", AT_START, "add it")]
    except (ValueError, TypeError, AttributeError, ArithmeticError, yaml.YAMLError) as error:
        reason = " ".join(str(error).split())
        return [Fault(f"is not a configuration of {target.loader.settings} ({reason})", AT_START, "correct it")]
