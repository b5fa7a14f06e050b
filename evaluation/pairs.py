"""Finds the reference, the driving video and the ground truth of each result."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from faceloom.errors import UserError
from faceloom.inputs import tables
from faceloom.inputs.cell_values import local_file
from faceloom.storage.location import AnyPath, location

VIDEOS = (".mp4", ".mov", ".mkv", ".webm", ".avi", ".m4v")
IMAGES = (".png", ".jpg", ".jpeg", ".webp", ".bmp", ".heic", ".heif", ".avif", ".tif", ".tiff", ".gif")
_KNOWN: tables.Columns = {
    "name": (),
    "result": ("generated",),
    "reference": ("portrait",),
    "driving": ("driving_video", "driver"),
    "truth": ("ground_truth", "gt"),
}


@dataclass(frozen=True)
class Pair:
    """A result and the files that it is compared with; None for a file that does not exist."""

    name: str
    result: Path
    reference: Path | None
    driving: Path | None
    truth: Path | None


def from_folders(results: AnyPath, references: AnyPath, driving: AnyPath, truth: AnyPath | None) -> list[Pair]:
    """One pair for each video in ``results``. The other files have its name, except for the suffix, and may be missing.

    A portrait and a driving video without a result are a pair too, which fails when it is measured. Each argument may also be
    one file, which then serves all results whatever its name.
    Raises :class:`UserError` if a folder cannot be listed or has two files of the same name, if ``results`` has no video, or
    if no video has any matching file.
    """
    results = location(results)
    references = location(references)
    driving = location(driving)
    truth = None if truth is None else location(truth)
    made = {results.stem: results} if results.is_file() else _list_files_by_stem(results, "--results", VIDEOS)
    if not made:
        raise UserError(f"--results: {results} contains no video ({', '.join(VIDEOS)})")
    inputs = (references, "--references", IMAGES), (driving, "--driving", VIDEOS), (truth, "--truth", VIDEOS)
    listed = [
        _list_files_by_stem(path, option, kinds) if path and not path.is_file() else {}
        for path, option, kinds in inputs
    ]
    named = [set(files) for files in listed[:2] if files]
    missing = sorted((named[0] & named[-1]) - made.keys()) if named and results.is_dir() else []
    wanted = made | {name: results / f"{name}.mp4" for name in missing}
    people, drivers, truths = (
        dict.fromkeys(wanted, path) if path and path.is_file() else files
        for (path, _, _), files in zip(inputs, listed, strict=True)
    )
    if not made.keys() & (people.keys() | drivers.keys()):
        raise UserError(
            f"no video in {results} has a match in {references} or {driving}; give matching files the same name "
            f"({next(iter(made))}.mp4, {next(iter(made))}.png), or list them with --pairs"
        )
    return [Pair(name, path, people.get(name), drivers.get(name), truths.get(name)) for name, path in wanted.items()]


def from_table(table: AnyPath, say: Callable[[str], None] = lambda _note: None) -> list[Pair]:
    """The rows of a table with the columns name, result, reference, driving and, optionally, truth.

    Paths are relative to the table's folder. An empty cell means that there is no such file. ``say`` receives a note about
    columns that are not used. Raises :class:`UserError`, which names the bad row.
    """
    table = location(table)
    opened = tables.Table(table, _KNOWN, tuple(_KNOWN)[:4], "--pairs", held=True)
    if opened.others:
        say(f"{table}: not used: {', '.join(opened.others)}")
    pairs: dict[str, Pair] = {}
    for row in opened:
        name = row.text("name")
        result, *others = (
            row.read(column, lambda text: local_file(text, table.parent)) for column in tuple(_KNOWN)[1:]
        )
        if not name or result is None:
            raise row.bad("result" if name else "name", "is empty; every row needs a name and a result")
        if name in pairs:
            raise row.bad("name", "is also the name of an earlier row; give them different names")
        pairs[name] = Pair(name, result, *others)
    if not pairs:
        raise UserError(f"--pairs: {table} has no rows")
    return list(pairs.values())


def _list_files_by_stem(folder: Path, option: str, suffixes: Sequence[str]) -> dict[str, Path]:
    try:
        files = sorted(path for path in folder.iterdir() if path.suffix.lower() in suffixes)
    except OSError as error:
        raise UserError(f"{option}: cannot list {folder}: {error.strerror}; check the path") from None
    found: dict[str, Path] = {}
    for path in files:
        if path.stem in found:
            raise UserError(f"{option}: {found[path.stem].name} and {path.name} have the same name; rename one of them")
        found[path.stem] = path
    return found
