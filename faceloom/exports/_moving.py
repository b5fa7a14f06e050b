"""Finds out whether an export was moved or copied, and equips it with the script that corrects its paths."""

import re
from contextlib import suppress
from importlib import resources
from pathlib import Path

from faceloom.exports._relocate import (
    PLACES,
    SCRIPT,
    Move,
    encode_places,
    find_configurations,
    find_data_paths,
    read_places,
)
from faceloom.exports._storage import get_trainer_path, write_unless_edited
from faceloom.storage._whole_files import write_atomic
from faceloom.storage.location import is_remote

_OWN = re.compile(r"(.+)/(?:videos|musubi_\w+\.jsonl|dataset\.toml|\.precomputed)", re.DOTALL)


def write_relocate_script(out: Path) -> None:
    """Write ``relocate.py``, and the place that the configurations name."""
    write_unless_edited(out / SCRIPT, resources.files("faceloom.exports").joinpath("_relocate.py").read_text("utf-8"))
    write_atomic(out / PLACES, encode_places([str(get_trainer_path(out))]))


def update_moved_paths(out: Path) -> None:
    """Give the configurations of a moved export its present path, also those that the user has edited."""
    if is_remote(out):
        return
    move = Move(out.absolute(), read_places(out))
    for file in find_configurations(out) if move.has_moved else ():
        with suppress(ValueError):  # it has a path that no file can have
            move.apply(file)


def find_move(folder: Path) -> Move:
    """The move from the places that do not lead to ``folder``. It changes no path if the folder is no export."""
    places = read_places(folder)
    if not places and (folder / "export.json").is_file():  # released versions did not record the place
        paths = (path for file in find_configurations(folder) for path in find_data_paths(file))
        places = [found[1] for found in map(_OWN.fullmatch, paths) if found][:1]
    return Move(folder.absolute(), [place for place in places if not _leads_to(place, folder)])


def _leads_to(place: str, folder: Path) -> bool:
    try:
        return not is_remote(folder) and folder.samefile(place)
    except (OSError, ValueError):
        return False
