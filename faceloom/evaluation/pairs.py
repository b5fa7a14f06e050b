"""Match each generated video with its portrait, its driving video and its ground truth."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from faceloom.errors import UserError
from faceloom.storage.location import AnyPath, location
from faceloom.tables import tables
from faceloom.tables.cell_values import local_file

VIDEOS = (".mp4", ".mov", ".mkv", ".webm", ".avi", ".m4v")
"""The suffixes of the files that count as videos."""
IMAGES = (".png", ".jpg", ".jpeg", ".webp", ".bmp", ".heic", ".heif", ".avif", ".tif", ".tiff", ".gif")
"""The suffixes of the files that count as images."""
_COLUMN_ALIASES: tables.Columns = {
    "name": (),
    "result": ("generated",),
    "reference": ("portrait",),
    "driving": ("driving_video", "driver"),
    "truth": ("ground_truth", "gt"),
}
"""The other headers that are accepted for each column.

The order matters: it is that of the fields of :class:`Pair`, and the first four columns are required.
"""


@dataclass(frozen=True)
class Pair:
    """A generated video and the files that it is compared with. A file that is not available is None.

    Attributes:
        result: The generated video.
        reference: The portrait that was animated.
        truth: The ground-truth video.
    """

    name: str
    result: Path
    reference: Path | None
    driving: Path | None
    truth: Path | None


def from_folders(results: AnyPath, references: AnyPath, driving: AnyPath, truth: AnyPath | None) -> list[Pair]:
    """Return one pair for each video in ``results``, matching the other files by their names without the suffix.

    The other files may be missing. A portrait and a driving video without a result are a pair too, which fails when it
    is measured. Each argument may also be a single file. Such an input is used for all results, whatever its name.

    Raises:
        UserError: If a folder cannot be listed or has two files with the same stem, if ``results`` has no video, or if
            no video has a matching portrait or driving video.
    """
    results = location(results)
    references = location(references)
    driving = location(driving)
    truth = None if truth is None else location(truth)
    result_paths = {results.stem: results} if results.is_file() else list_files_by_stem(results, "--results", VIDEOS)
    if not result_paths:
        raise UserError(f"--results: {results} contains no video ({', '.join(VIDEOS)})")

    inputs = (references, "--references", IMAGES), (driving, "--driving", VIDEOS), (truth, "--truth", VIDEOS)
    listings = [
        list_files_by_stem(path, option, suffixes) if path and not path.is_file() else {}
        for path, option, suffixes in inputs
    ]

    # Expect a result for every name that is in both the folder of portraits and that of driving videos. If only one of
    # the two is a folder with files, expect a result for every name in it.
    input_name_sets = [set(listing) for listing in listings[:2] if listing]
    missing_names = (
        sorted((input_name_sets[0] & input_name_sets[-1]) - result_paths.keys())
        if input_name_sets and results.is_dir()
        else []
    )
    expected_results = result_paths | {name: results / f"{name}.mp4" for name in missing_names}

    # A single file serves every result, and a folder's files are looked up by name.
    reference_paths, driving_paths, truth_paths = (
        dict.fromkeys(expected_results, path) if path and path.is_file() else listing
        for (path, _, _), listing in zip(inputs, listings, strict=True)
    )
    if not result_paths.keys() & (reference_paths.keys() | driving_paths.keys()):
        raise UserError(
            f"no video in {results} has a match in {references} or {driving}; give matching files the same name "
            f"({next(iter(result_paths))}.mp4, {next(iter(result_paths))}.png), or list them with --pairs"
        )
    return [
        Pair(name, path, reference_paths.get(name), driving_paths.get(name), truth_paths.get(name))
        for name, path in expected_results.items()
    ]


def from_table(table: AnyPath, say: Callable[[str], None] = lambda _note: None) -> list[Pair]:
    """Read pairs from a table with the columns ``name``, ``result``, ``reference``, ``driving`` and optionally ``truth``.

    Paths are relative to the table's folder. Every row needs a name and a result. In the other columns, an empty cell
    means that there is no such file.

    Args:
        say: Receives a note about columns that are not used.

    Raises:
        UserError: If the table is empty or invalid. The message names the bad row.
    """
    table = location(table)

    # The first four columns are required.
    input_table = tables.Table(table, _COLUMN_ALIASES, tuple(_COLUMN_ALIASES)[:4], "--pairs", in_memory=True)
    if input_table.other_headings:
        say(f"{table}: ignored columns: {', '.join(input_table.other_headings)}")
    pairs: dict[str, Pair] = {}
    for row in input_table:
        name = row.text("name")
        result, *input_paths = (
            row.read(column, lambda text: local_file(text, table.parent)) for column in tuple(_COLUMN_ALIASES)[1:]
        )
        if not name or result is None:
            raise row.bad("result" if name else "name", "is empty; every row needs a name and a result")
        if name in pairs:
            raise row.bad("name", "is also the name of an earlier row; give them different names")
        pairs[name] = Pair(name, result, *input_paths)
    if not pairs:
        raise UserError(f"--pairs: {table} has no rows")
    return list(pairs.values())


def list_files_by_stem(folder: Path, option: str, suffixes: Sequence[str]) -> dict[str, Path]:
    """Return the files in ``folder`` that have one of these suffixes, keyed by their names without the suffix.

    Args:
        option: The command-line option that named the folder, for error messages.

    Raises:
        UserError: If the folder cannot be listed, or if two files have the same stem.
    """
    try:
        files = sorted(path for path in folder.iterdir() if path.suffix.lower() in suffixes)
    except OSError as error:
        raise UserError(f"{option}: cannot list {folder}: {error.strerror}; check the path") from None
    paths_by_stem: dict[str, Path] = {}
    for path in files:
        if path.stem in paths_by_stem:
            raise UserError(
                f"{option}: {paths_by_stem[path.stem].name} and {path.name} have the same name; rename one of them"
            )
        paths_by_stem[path.stem] = path
    return paths_by_stem
