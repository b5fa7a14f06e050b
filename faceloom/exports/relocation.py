"""Detect that an export was moved or copied, and correct the paths in its trainer configurations.

The configurations contain absolute paths. An export therefore records its *places*, the paths for which they were
written, and includes the script ``relocate.py``, which corrects them on any machine. A :class:`Move` maps the paths
below former places to the folder's present path, and its ``apply`` rewrites a file accordingly.
"""

from contextlib import suppress
from importlib import resources
from pathlib import Path

from faceloom.exports.migrations.configurations import infer_places
from faceloom.exports.relocate_script import (
    PLACES,
    SCRIPT,
    Move,
    encode_places,
    find_configurations,
    read_places,
)
from faceloom.exports.storage import get_trainer_path, write_unless_edited
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import write_atomic


def write_relocate_script(out: Path) -> None:
    """Write ``relocate.py`` into the export unless the user has edited it, and record the path that the configurations
    use.
    """
    write_unless_edited(
        out / SCRIPT, resources.files("faceloom.exports").joinpath("relocate_script.py").read_text("utf-8")
    )
    write_atomic(out / PLACES, encode_places([str(get_trainer_path(out))]))


def update_moved_paths(out: Path) -> None:
    """Write the current path of a moved local export into its configurations, including those that the user has edited."""
    if is_remote(out):
        return
    move = Move(out.absolute(), read_places(out))
    for file in find_configurations(out) if move.has_moved else ():
        with suppress(ValueError):  # The configuration contains an invalid path.
            move.apply(file)


def find_move(folder: Path) -> Move:
    """Return the move to ``folder`` from those of its recorded places that do not lead to it.

    If the folder is not an export, the move changes no path.
    """
    places = read_places(folder) or infer_places(folder)
    return Move(folder.absolute(), [place for place in places if not _is_same_folder(place, folder)])


def _is_same_folder(place: str, folder: Path) -> bool:
    """Return whether the path ``place`` leads to ``folder``. This is False for a remote folder or an inaccessible path."""
    try:
        return not is_remote(folder) and folder.samefile(place)
    except OSError, ValueError:
        return False
