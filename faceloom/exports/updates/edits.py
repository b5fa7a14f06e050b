"""Find the files that the user has edited in an export, and back up those that must be written again.

A file counts as edited if it differs from what the rows in ``outcomes/`` say was written. The trainer's *lists* are the
files in which it finds the videos and prompts.
"""

import json
from collections.abc import Iterable, Mapping
from contextlib import ExitStack, suppress
from itertools import chain, compress, islice
from pathlib import Path, PurePath
from typing import BinaryIO

from faceloom.exports.outcomes import exported_clips
from faceloom.exports.relocate_script import SCRIPT, find_configurations, read_places
from faceloom.exports.storage import back_up_edited_file, find_files, get_trainer_path, open_file, read_bytes_if_exists
from faceloom.exports.targets.contents import DATASET_TOML
from faceloom.exports.targets.lists import find_lists
from faceloom.exports.targets.target import ASIDE, Target
from faceloom.exports.targets.trainer import TextList
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import map_blocks, read_bytes, remove_files

EDITED_BACKUP_GLOB = "*.edited-[0-9]*"
"""Matches the backups of edited files. They are at the top of the export, and have a suffix that no trainer reads."""


def read_prompt_file(file: Path) -> str | None:
    """Return the prompt in a caption file (plain text or JSON), or None if the file is missing or malformed."""
    try:
        text = read_bytes(file).decode()  # `read_text` would change the line breaks.
        prompt = json.loads(text)["caption"] if file.suffix == ".json" else text
    except FileNotFoundError, ValueError, KeyError, TypeError:
        return None
    return prompt if isinstance(prompt, str) else None


def is_edited(file: Path, *prompts: str) -> bool:
    """Return whether a caption file exists, and holds none of the given prompts."""
    return read_prompt_file(file) not in prompts and read_bytes_if_exists(file) is not None


def back_up_edited_texts(out: Path, target: Target, prompts: Mapping[str, str]) -> list[Path]:
    """Back up the caption files that differ from the expected prompts, also of set-aside clips. Return the backups'
    paths.

    Args:
        prompts: The expected prompt of each clip to check, by id.
    """
    # Clips in tar shards have no loose caption files, nor do those of a trainer without `loader.caption_suffix`, their
    # extension.
    if target.packed:
        return []
    names = [
        (target.file("caption", clip_id), prompt) for clip_id, prompt in prompts.items() if target.loader.caption_suffix
    ]
    files = [(folder / name, prompt) for name, prompt in names for folder in (out, out / ASIDE)]
    edited_flags = map_blocks(out, lambda index: is_edited(*files[index]), range(len(files)))
    return [back_up_edited_file(out, file) for file, _ in compress(files, edited_flags)]


def back_up_edited_lists(out: Path, target: Target, blocks: Iterable[int]) -> list[Path]:
    """Back up the trainer's lists if their videos and prompts differ from the outcomes, and return the backups' paths.

    The export must be complete, because only then do unedited lists agree with the outcomes.

    Args:
        blocks: The numbers of the dataset blocks whose clips the lists should have.
    """
    column_by_part = {part: column for column, part in target.columns.items()}
    list_paths = find_lists(out, target)
    if text_list := target.trainer.text_list:
        clip_ids = (clip_id for clip_id, _ in exported_clips(out, blocks))
        return _back_up_edited_text_lists(out, list_paths, text_list, clip_ids)
    columns = (column_by_part["video"], column_by_part["caption"])

    # A trainer with one list per bucket (a size and length of video) has its own names for these two columns.
    if bucket_lists := target.trainer.bucket_lists:
        columns = bucket_lists.columns
    stills = target.list_stills(out) if target.loader.lists else []
    expected_entries = chain(exported_clips(out, blocks), ((still.still_id, still.prompt) for still in stills))
    files = {}

    with ExitStack() as stack:
        for path in list_paths:
            with suppress(FileNotFoundError, NotADirectoryError, IsADirectoryError):
                files[path] = stack.enter_context(open_file(path))
        with suppress(ValueError, KeyError, TypeError):  # A list that cannot be parsed was not written by Faceloom.
            rows = (row for path, file in files.items() for row in _read_list_rows(path, file))
            actual_entries = ((PurePath(row[columns[0]]).stem, row[columns[1]]) for row in rows)
            # Sums of hashes compare the entries regardless of their order, without holding them in memory.
            if not files or sum(map(hash, actual_entries)) == sum(map(hash, expected_entries)):
                return []
    return [back_up_edited_file(out, path) for path in files]


def _back_up_edited_text_lists(
    out: Path, paths: Iterable[Path], text_list: TextList, clip_ids: Iterable[str]
) -> list[Path]:
    """Back up plain text lists unless they name exactly these clips, and return the backups' paths."""
    existing_paths = []
    listed_hash = 0
    for path in paths:
        with suppress(FileNotFoundError, NotADirectoryError, IsADirectoryError), open_file(path) as file:
            existing_paths.append(path)
            lines = islice(file, bool(text_list.header), None)
            listed_hash += sum(hash(PurePath(line.decode(errors="replace").rstrip()).stem) for line in lines)
    is_unedited = listed_hash == sum(map(hash, clip_ids))
    return [] if is_unedited else [back_up_edited_file(out, path) for path in existing_paths]


def is_moved(out: Path) -> bool:
    """Return whether a local export's configurations were written for another folder, or the script that relocates them
    is missing.
    """
    if is_remote(out) or not find_configurations(out):
        return False

    # The places are the paths of the export for which its configurations were written.
    return read_places(out) != [str(get_trainer_path(out))] or not (out / SCRIPT).is_file()


def remove_edited_backups(out: Path) -> None:
    """Delete the backups of edited files that may contain information about clips. Those of ``dataset.toml`` name none,
    and stay.
    """
    remove_files([path for path in find_files(out, EDITED_BACKUP_GLOB) if not path.name.startswith(DATASET_TOML)])


def _read_list_rows(path: Path, file: BinaryIO) -> Iterable[dict[str, str]]:
    """Return the rows of a JSON or JSON Lines list.

    They are parsed line by line where possible, because millions of rows at once would take gigabytes.
    """
    if path.suffix == ".jsonl":
        return (json.loads(line) for line in file if line.strip())

    # Faceloom writes a JSON list with one row per line.
    head = file.read(4)
    file.seek(0)
    if head == b'[\n{"':
        return (json.loads(line.rstrip(b",\n")) for line in file if line.strip(b"[]\n"))
    return list(json.load(file))
