"""Finds what a trainer reads in a given folder: a list, videos with their captions, or settings that name them."""

import json
import math
import os
import shlex
import tomllib
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from faceloom.curation.exports._configurations import Bucket, Folder, any_length, folders_in, usual_name
from faceloom.curation.exports._frames import Frames, Lengths
from faceloom.curation.exports._moving import find_move
from faceloom.curation.exports._relocate import LISTS, PLACES, SCRIPT, Move, find_configurations
from faceloom.curation.exports._stills import IMAGES
from faceloom.curation.exports.loaders import AT_START, VIDEOX
from faceloom.curation.exports.rows import Fault, Row, _stills_in, beside, listed
from faceloom.curation.exports.targets import ASIDE, Target
from faceloom.errors import UserError
from faceloom.shards._format.left_out import DROPPED
from faceloom.shards._format.storage import read_bytes
from faceloom.storage.location import AnyPath, location

_LISTS = (".json", ".jsonl", ".csv")
_OWN = ("export.json", PLACES)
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
    _stills: bool = False
    """Whether a row may name an image in place of a video."""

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
    move = find_move(given if given.is_dir() else given.parent)
    yield from _of_move(move, target)
    if target.together:  # what is not asked for is checked where it exists
        unasked = {column: part for part, column in target._controls.items() if part not in target.parts}
        target = replace(target, columns={**target.columns, **unasked}, nullable=target.nullable.union(unasked))
    if target.loader.lists:
        path = _list_in(given, Path(target.listing).stem) if given.is_dir() else given
        target = _with_optional(path, _as_named(path, target))
        listing = Listing._of(listed(path, target), target, usual, target.fps, path.parent)
        yield replace(listing, _stills=target.recipe is not None and "voice" not in target.parts)
    elif target.loader.settings and (path := given if given.is_file() else given / usual_name(target)).is_file():
        found = list((_datasets if target.loader.settings == "musubi" else _configured)(path, target, asked, move))
        yield from found
        if given.is_dir() and target._list_stills(given) and not any(listing._stills for listing in found):
            yield _faulty(path, target, Fault("names no stills", "leaves them out", f"add {IMAGES}/ as a dataset"))
    elif given.is_dir() and target.together and target._list_stills(given):
        yield Listing._of(beside(given / target.folder, target), target, usual, target.fps, Path())
        yield _of_stills(given / IMAGES, replace(target, loader=replace(target.loader, beside=".txt"), together=False))
    elif given.is_dir():
        yield Listing._of(_found(given, target, named=False), target, usual, target.fps, Path())
    else:
        raise UserError(f"{given} is a file, but this trainer reads a folder; give the folder of the videos")


def _as_named(path: Path, target: Target) -> Target:
    """The target with the former names of its columns, if the list has those."""
    for column, former in target.loader.former_columns.items():
        other = replace(
            target,
            columns={former if name == column else name: part for name, part in target.columns.items()},
            _control_columns={part: former if name == column else name for part, name in target._controls.items()},
        )
        first = next((row.cells for row in listed(path, replace(other, columns={})) if row.cells), {})
        if former in first and column not in first:
            target = other
    return target


def _with_optional(path: Path, target: Target, form: str = "") -> Target:
    """The target with those of its optional columns that any row of the list has. The trainer then needs them in all."""
    optional = {**target.optional, **{column: part for part, column in target._controls.items()}}
    found = {column for row in (listed(path, target, form) if optional else ()) for column in row.cells or ()}
    used = {column: part for column, part in optional.items() if column in found}
    # VideoX-Fun takes null for a black video.
    nullable = target.nullable | (used.keys() - target.columns.keys() if target.loader == VIDEOX else set())
    return replace(target, columns={**target.columns, **used}, nullable=nullable)


def _pair_controls(rows: Iterator[Row], folder: Path, target: Target) -> Iterator[Row]:
    """The rows with what musubi-tuner finds in its ``control_directory``: the video's name with any ending, or none."""
    endings = ["", *sorted(target.loader.videos), *sorted(map(str.upper, target.loader.videos))]
    for row in rows:
        same = folder / row.name
        found = (
            next(filter(os.path.exists, map(same.with_suffix, (same.suffix, *endings))), same) if row.cells else None
        )
        yield replace(row, cells=row.cells and {**row.cells, "control_path": str(found)})


def _list_in(folder: Path, usual: str) -> Path:
    """The list in a folder: the one with the ``usual`` name, or else the only one."""
    found = [path for path in sorted(folder.iterdir()) if path.suffix.lower() in _LISTS and path.name not in _OWN]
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
    remedy = "correct the path" if folder.is_absolute() else "write the absolute path"
    return Fault(f"{folder} does not exist, seen from {Path.cwd()}", "finds nothing there", remedy)


def _of_move(move: Move, target: Target) -> Iterator[Listing]:
    """One fault if an export still names the place that it was copied from. Its own files are checked all the same."""
    script = move.folder / SCRIPT
    remedy = "replace them; in a build, faceloom review DIR --update-export does that"
    remedy = f"run: python {shlex.quote(str(script))}" if script.is_file() else remedy
    for file in (*find_configurations(move.folder), *sorted(move.folder.glob(LISTS))) if move.has_moved else ():
        with suppress(ValueError):  # which is a fault of its own
            if move.changes(file):
                yield _faulty(file, target, Fault("has the paths of another folder", "does not read this one", remedy))
                return


def _of_stills(folder: Path, target: Target) -> Listing:
    def find_rows() -> Iterator[Row]:
        row = None
        for row in _stills_in(folder, target):
            yield replace(row, name=f"{folder.name}/{row.name}")
        if row is None:
            fault = (
                Fault("has no images", "has nothing to read", "restore them") if folder.is_dir() else _absent(folder)
            )
            yield Row(str(folder), None, (fault,))

    reader = replace(target, columns={"video": "video", "caption": "caption"})
    return Listing(find_rows(), reader, 1, target.fps, Path(), _stills=True)


def _follow_rows(rows: Iterator[Row], move: Move) -> Iterator[Row]:
    if not move.has_moved:
        return rows
    return (replace(row, cells=json.loads(move.follow_row(json.dumps(row.cells)))) for row in rows)


def _configured(path: Path, target: Target, asked: Lengths | None, move: Move) -> Iterator[Listing]:
    """The folders of a configuration of ai-toolkit or diffusion-pipe."""
    for found in folders_in(path, target, move):
        if not isinstance(found, Folder):
            yield _faulty(path, target, found)
            continue
        folder, reader = Path(move.follow(str(found.path))), replace(target, loader=found.loader)
        if found.no_videos:
            has_videos = any(row.cells for row in beside(folder, reader))
            yield _faulty(path, target, found.no_videos) if has_videos else _of_stills(folder, reader)
        elif not folder.is_dir():
            yield _faulty(path, target, _absent(folder))
        else:
            rows = _found(folder, reader)
            yield Listing._of(rows, reader, asked or found.lengths, target.fps, Path(), found.bucket)


def _datasets(path: Path, target: Target, asked: Lengths | None, move: Move) -> Iterator[Listing]:
    """The datasets of musubi-tuner's settings. Relative paths in them count from where the trainer is started."""

    def faulty(what: str, effect: str, remedy: str) -> Listing:
        return _faulty(path, target, Fault(what, effect, remedy))

    try:
        settings = tomllib.loads(path.read_text("utf-8"))
        general, datasets = dict(settings.get("general", {})), [dict(each) for each in settings["datasets"]]
    except (ValueError, KeyError, TypeError) as error:
        yield faulty(f"is not a settings file with [[datasets]] ({error})", AT_START, "correct it")
        return
    has_videos = any("video_directory" in each or "video_jsonl_file" in each for each in datasets)
    if not has_videos and not target._list_stills(path.parent):
        yield faulty("names no videos", "trains on images only", "add video_directory to a dataset")
    caches, example = set(), f"target_frames = [{target.usual_frames}]"
    for own in datasets:
        dataset = general | own
        folder, table = dataset.get("video_directory"), dataset.get("video_jsonl_file")
        if folder is None and table is None:
            if "image_directory" in dataset:
                loader = replace(target.loader, beside="." + str(dataset.get("caption_extension") or "txt").lstrip("."))
                yield _of_stills(Path(move.follow(str(dataset["image_directory"]))), replace(target, loader=loader))
            continue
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
        source = Path(move.follow(str(folder or table)))
        if not source.exists():
            yield _faulty(path, target, _absent(source))
            continue
        lines = replace(target.loader, beside="", lists=(".jsonl",))
        reader = replace(target, columns={"video" if folder else "video_path": "video", "caption": "caption"})
        reader = reader if folder else _with_optional(source, replace(reader, loader=lines), ".jsonl")
        rows = _found(source, target) if folder else _follow_rows(listed(source, reader, ".jsonl"), move)
        if folder and target._controls and (controls := dataset.get("control_directory")):
            reader = replace(reader, columns={**reader.columns, "control_path": "control"})
            rows = _pair_controls(rows, Path(move.follow(str(controls))), target)
        if "control" in target.parts - reader.parts:
            remedy = "add control_directory" if folder else "add control_path to its rows"
            yield faulty(f"names no control videos for {source.name}", "stops", remedy)
        # From a higher rate, the trainer drops frames.
        needed = tuple(math.ceil((frames - 1) * rate / target.fps) + 1 for frames in asked or sorted(trained))
        root = Path()
        if table and not folder and not target.takes_samples:
            # The versions that have MiniMax-H3 also look beside the list.
            first = next((row.cells for row in listed(source, reader, ".jsonl") if row.cells), {})
            root = root if Path(move.follow(str(first.get("video_path")))).exists() else source.parent
        yield replace(Listing._of(rows, reader, needed, rate, root), _folder=source.parent)


def _exported_control(folder: Path, trainer: str) -> list[str]:
    """The words of ``--control`` of an export for ``trainer`` in ``folder``, if there is one."""
    with suppress(OSError, ValueError, KeyError, TypeError):
        record = json.loads(read_bytes(folder / "export.json"))
        return list(map(str, record["control"])) if record["trainer"] == trainer else []
    return []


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
