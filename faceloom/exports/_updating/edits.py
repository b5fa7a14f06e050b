"""Finds what the user has edited in an export, and keeps a copy of what must be written again."""

import json
from collections.abc import Iterable, Mapping
from contextlib import ExitStack, suppress
from itertools import chain, compress
from pathlib import Path, PurePath
from typing import BinaryIO

from faceloom.exports._relocate import SCRIPT, find_configurations, read_places
from faceloom.exports._storage import back_up_edited_file, find_files, get_trainer_path, open_file, read_bytes_if_exists
from faceloom.exports._targets.contents import DATASET_TOML
from faceloom.exports._targets.lists import find_lists
from faceloom.exports.outcomes import exported_clips
from faceloom.exports.targets import ASIDE, Target
from faceloom.storage._whole_files import map_parts, read_bytes, remove_files
from faceloom.storage.location import is_remote

EDITED_BACKUP_GLOB = "*.edited-[0-9]*"
"""They lie at the top of the export, and their names end in a way that no trainer reads."""


def read_prompt_file(file: Path) -> str | None:
    """The prompt in the file beside a video; None if it has none that can be read."""
    try:
        text = read_bytes(file).decode()  # read_text would change line breaks
        found = json.loads(text)["caption"] if file.suffix == ".json" else text
    except (FileNotFoundError, ValueError, KeyError, TypeError):
        return None
    return found if isinstance(found, str) else None


def is_edited(file: Path, *prompts: str) -> bool:
    """Whether the file beside a video exists, and has none of ``prompts``."""
    return read_prompt_file(file) not in prompts and read_bytes_if_exists(file) is not None


def back_up_edited_texts(out: Path, target: Target, prompts: Mapping[str, str]) -> list[Path]:
    """Copy the text files that differ from these ``prompts`` by clip id. Returns the copies."""
    if target._packed:
        return []
    names = [(target.file("caption", clip), text) for clip, text in prompts.items() if target.loader.beside]
    files = [(folder / name, text) for name, text in names for folder in (out, out / ASIDE)]
    edited = map_parts(out, lambda at: is_edited(*files[at]), range(len(files)))
    return [back_up_edited_file(out, file) for file, _ in compress(files, edited)]


def back_up_edited_lists(out: Path, target: Target, parts: Iterable[int]) -> list[Path]:
    """Copy the lists of the complete export ``out`` if they differ from its outcomes. Returns the copies."""
    named = {part: column for column, part in target.columns.items()}
    lists = find_lists(out, target)
    columns = (named["video"], named["caption"])
    if apart := target._trainer.bucket_lists:
        columns = apart.columns
    stills = target._list_stills(out) if target.loader.lists else []
    written = chain(exported_clips(out, parts), ((still.still_id, still.prompt) for still in stills))
    files = {}
    with ExitStack() as stack:
        for path in lists:
            with suppress(FileNotFoundError, NotADirectoryError, IsADirectoryError):
                files[path] = stack.enter_context(open_file(path))
        with suppress(ValueError, KeyError, TypeError):  # Faceloom wrote no such list
            rows = (row for path, file in files.items() for row in _rows(path, file))
            listed = ((PurePath(row[columns[0]]).stem, row[columns[1]]) for row in rows)
            if not files or sum(map(hash, listed)) == sum(map(hash, written)):
                return []
    return [back_up_edited_file(out, path) for path in files]


def is_moved(out: Path) -> bool:
    """Whether the configurations of ``out`` were written for another folder, or lack the script that moves them."""
    if is_remote(out) or not find_configurations(out):
        return False
    return read_places(out) != [str(get_trainer_path(out))] or not (out / SCRIPT).is_file()


def remove_edited_backups(out: Path) -> None:
    """Delete the copies that may tell of clips. A configuration names none."""
    remove_files([path for path in find_files(out, EDITED_BACKUP_GLOB) if not path.name.startswith(DATASET_TOML)])


def _rows(path: Path, file: BinaryIO) -> Iterable[dict[str, str]]:
    """Line by line where that is possible: millions of rows at once would take gigabytes."""
    if path.suffix == ".jsonl":
        return (json.loads(line) for line in file if line.strip())
    start = file.read(4)
    file.seek(0)
    if start == b'[\n{"':
        return (json.loads(line.rstrip(b",\n")) for line in file if line.strip(b"[]\n"))
    return list(json.load(file))
