"""Finds what a trainer reads in a given folder: a list, videos with their captions, or settings that name them."""

import json
import math
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from faceloom.curation.exports._configurations import Bucket, Folder, any_length, folders_in, usual_name
from faceloom.curation.exports._frames import Frames, Lengths
from faceloom.curation.exports.loaders import AT_START
from faceloom.curation.exports.rows import Fault, Row, beside, listed
from faceloom.curation.exports.targets import ASIDE, Target
from faceloom.errors import UserError
from faceloom.shards._format.left_out import DROPPED
from faceloom.shards._format.storage import read_bytes
from faceloom.storage.location import AnyPath, location

_LISTS = (".json", ".jsonl", ".csv")
_MUSUBI_MAX_FRAMES = 129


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
    bucket: Bucket | None = None
    """None if the trainer's configuration is not known, or keeps the shape of each video."""
    longer: tuple[int, ...] = ()
    """Further lengths, ascending. A video is trained in the longest that it has."""
    _folder: Path = Path()
    """That of musubi-tuner's list, which the paths of references are relative to."""

    @classmethod
    def _of(
        cls, rows: Iterator[Row], target: Target, lengths: Lengths, fps: float, root: Path, bucket: Bucket | None = None
    ) -> "Listing":
        return cls(rows, target, lengths[0], fps, root, bucket, lengths[1:])


def listings(given: AnyPath, target: Target, frames: Frames | None) -> Iterator[Listing]:
    """What the trainer reads in a folder or, if ``given`` is a file, of a list or of its configuration.

    Without ``frames``, as many are trained on as the settings say, or the model usually takes. Several lengths count only
    if there are no settings, which must provide for them. Raises :class:`UserError` if there is nothing to read.
    """
    given = location(given)
    if not given.exists():
        raise UserError(f"{given} does not exist; give the folder or the list that the trainer is to read")
    usual = (target.usual_frames,) if frames is None else target._lengths_of(frames)
    if odd := [each for each in usual if not target.takes(each)]:
        raise UserError(f"--frames {odd[0]}: the model takes {target.lengths}")
    asked = usual if frames is not None and len(usual) == 1 else None
    if target.loader.lists:
        path = _list_in(given, Path(target.listing).stem) if given.is_dir() else given
        target = _with_optional(path, _as_named(path, target))
        yield Listing._of(listed(path, target), target, usual, target.fps, path.parent)
    elif target.loader.settings and (path := given if given.is_file() else given / usual_name(target)).is_file():
        yield from (_datasets if target.loader.settings == "musubi" else _configured)(path, target, asked)
    elif given.is_dir():
        yield Listing._of(_found(given, target, named=False), target, usual, target.fps, Path())
    else:
        raise UserError(f"{given} is a file, but this trainer reads a folder; give the folder of the videos")


def _as_named(path: Path, target: Target) -> Target:
    """The target with the former names of its columns, if the list has those."""
    for column, former in target.loader.former_columns.items():
        other = replace(
            target, columns={former if name == column else name: part for name, part in target.columns.items()}
        )
        first = next((row.cells for row in listed(path, other) if row.cells), {})
        if former in first and column not in first:
            target = other
    return target


def _with_optional(path: Path, target: Target) -> Target:
    """The target with those of its optional columns that any row of the list has. The trainer then needs them in all."""
    used = {
        column: part
        for column, part in target.optional.items()
        if any(column in (row.cells or {}) for row in listed(path, target))
    }
    return replace(target, columns={**target.columns, **used})


def _list_in(folder: Path, usual: str) -> Path:
    """The list in a folder: the one with the ``usual`` name, or else the only one."""
    found = [path for path in sorted(folder.iterdir()) if path.suffix.lower() in _LISTS and path.name != "export.json"]
    named = [path for path in found if path.stem == usual]
    if len(named or found) != 1:
        there = (
            f"has several lists ({', '.join(path.name for path in found[:5])})" if found else "has no list of videos"
        )
        raise UserError(f"{folder} {there}; give the file that the trainer is to read")
    return (named or found)[0]


def _found(folder: Path, target: Target, *, named: bool = True) -> Iterator[Row]:
    """What an export has set aside counts only if a configuration has ``named`` the whole export as the trainer's folder."""
    is_export, is_empty = (folder / "export.json").is_file(), True
    for row in beside(folder, target):
        if not (is_export and Path(row.name).parts[0] == ASIDE):
            is_empty = False
            yield row
        elif named:
            yield Row(row.name, None, (Fault(DROPPED, "trains on it", "name only the folder of the videos"),))
    if is_empty:
        yield Row(str(folder), None, (Fault("has no videos", "has nothing to read", "give another folder"),))


def _faulty(path: Path, target: Target, fault: Fault) -> Listing:
    return Listing(iter([Row(path.name, None, (fault,))]), target, 1, target.fps, Path())


def _absent(folder: Path) -> Fault:
    moved = "correct the path; after moving a build, faceloom review DIR --update-export does that"
    remedy = moved if folder.is_absolute() else "write the absolute path"
    return Fault(f"{folder} does not exist, seen from {Path.cwd()}", "finds no videos", remedy)


def _configured(path: Path, target: Target, asked: Lengths | None) -> Iterator[Listing]:
    """The folders of a configuration of ai-toolkit or diffusion-pipe."""
    for found in folders_in(path, target):
        if not isinstance(found, Folder):
            yield _faulty(path, target, found)
        elif not found.path.is_dir():
            yield _faulty(path, target, _absent(found.path))
        else:
            reader = replace(target, loader=found.loader)
            rows = _found(found.path, reader)
            yield Listing._of(rows, reader, asked or found.lengths, target.fps, Path(), found.bucket)


def _datasets(path: Path, target: Target, asked: Lengths | None) -> Iterator[Listing]:
    """The datasets of musubi-tuner's settings. Relative paths in them count from where the trainer is started."""

    def faulty(what: str, effect: str, remedy: str) -> Listing:
        return _faulty(path, target, Fault(what, effect, remedy))

    try:
        settings = tomllib.loads(path.read_text("utf-8"))
        general, datasets = dict(settings.get("general", {})), [dict(each) for each in settings["datasets"]]
    except (ValueError, KeyError, TypeError) as error:
        yield faulty(f"is not a settings file with [[datasets]] ({error})", AT_START, "correct it")
        return
    if not any("video_directory" in each or "video_jsonl_file" in each for each in datasets):
        yield faulty("names no videos", "trains on images only", "add video_directory to a dataset")
    caches, example = set(), f"target_frames = [{target.usual_frames}]"
    for own in datasets:
        dataset = general | own
        folder, table = dataset.get("video_directory"), dataset.get("video_jsonl_file")
        if folder is None and table is None:
            continue  # pictures
        cache = dataset.get("cache_directory", folder)
        if cache is None:
            yield faulty("cache_directory is missing", AT_START, "add it")
        elif cache in caches:
            yield faulty(f"cache_directory is {cache} twice", AT_START, "give each dataset its own")
        caches.add(cache)
        trained, rate = dataset.get("target_frames", [1]), dataset.get("source_fps", float(target.fps))
        if target.loader.repeats:
            rate = float(target.fps)  # it goes by the times of the frames
        if not (isinstance(trained, list) and trained and all(type(number) is int for number in trained)):
            yield faulty(f"target_frames is {trained}", AT_START, f"write {example}")
            continue
        if not isinstance(rate, float):
            yield faulty(f"source_fps is {rate}", AT_START, "write it with a decimal point, such as 24.0")
            continue
        if dataset.get("frame_extraction") == "full":
            most = dataset.get("max_frames")
            trained = list(any_length(target, most if type(most) is int else _MUSUBI_MAX_FRAMES))
        elif max(trained) == 1:
            yield faulty("target_frames is missing", "trains one frame of each video", f"add {example}")
        elif not all(target.takes(number) for number in trained):
            yield faulty(
                f"target_frames is {trained}",
                "rounds it down" if target.most is None else "rounds it down, or stops",
                f"take {target.lengths}",
            )
        else:
            trained = [number for number in trained if number > 1]  # one frame of a video is no use
        if rate < target.fps:
            what = f"source_fps is {rate:g}, less than the model's {target.fps}"
            yield faulty(what, "leaves out every video", f"convert the videos to {target.fps} and delete source_fps")
            rate = float(target.fps)
        source = Path(str(folder or table))
        if not source.exists():
            yield _faulty(path, target, _absent(source))
            continue
        lines = replace(target.loader, beside="", lists=(".jsonl",))
        reader = (
            target if folder else replace(target, loader=lines, columns={"video_path": "video", "caption": "caption"})
        )
        rows = _found(source, target) if folder else listed(source, reader, ".jsonl")
        # From a higher rate, the trainer drops frames.
        needed = tuple(math.ceil((frames - 1) * rate / target.fps) + 1 for frames in asked or sorted(trained))
        root = Path()
        if table and not folder and not target.takes_samples:
            # The versions that have MiniMax-H3 also look beside the list.
            first = next((row.cells for row in listed(source, reader, ".jsonl") if row.cells), {})
            root = root if Path(str(first.get("video_path"))).exists() else source.parent
        yield replace(Listing._of(rows, reader, needed, rate, root), _folder=source.parent)


def exported_frames(folder: AnyPath, trainer: str) -> tuple[int | Lengths | None, int | None]:
    """Frames and rate of an export for ``trainer`` in ``folder``; None if there is none, or if it has the model's rate."""
    folder = location(folder)
    try:
        record: Any = json.loads(read_bytes(folder / "export.json"))
        if record["trainer"] == trainer:
            frames, shorter = int(record["frames"]), tuple(map(int, record.get("shorter", ())))
            return (*shorter, frames) if shorter else frames, record.get("fps")
    except (OSError, ValueError, KeyError, TypeError):
        pass  # somebody else's folder
    return None, None
