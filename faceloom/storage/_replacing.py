"""Replaces files of a dataset all at once: at every moment, whoever opens it finds all of the old ones or all of the new.

New files are prepared in the folder ``next/``, below their names in the dataset. Then ``dataset.json`` is marked, in one
write: from now on they count. They are moved to their places, the new ``dataset.json`` last, which has no mark. If that is
interrupted, whoever opens the dataset next goes on with it, as databases do with their journals.
"""

from itertools import groupby
from pathlib import Path

from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.storage._whole_files import files_below, make_folder, map_parts, move_file, remove_folder

NEXT_FOLDER = "next"
RECEIPTS_FOLDER = "takedowns"


class UnfinishedReplacement(UserError):
    """Files of a dataset count that are not there."""


def discard_prepared(root: Path) -> None:
    """Delete what was prepared for ``root`` and never counted."""
    remove_folder(root / NEXT_FOLDER)


def put_in_place(root: Path, last: str) -> None:
    """Move the prepared files to their places in ``root``, with the file ``last`` as the last one.

    Any number of processes may do so at the same time. Empty folders stay in ``next/``. Raises :class:`UserError` if this one
    may not write there.
    """
    prepared = root / NEXT_FOLDER
    files = sorted(
        files_below(prepared),
        key=lambda path: (path == prepared / last, path.parent == prepared / RECEIPTS_FOLDER, str(path)),
    )
    steps = [path.parts[len(prepared.parts) :] for path in files]

    def move(number: int) -> None:
        make_folder((target := root.joinpath(*steps[number])).parent)
        move_file(files[number], target)

    try:
        # One folder after the other, so that a receipt is younger than the files that it lists.
        for _, numbers in groupby(range(len(files)), lambda number: steps[number][0]):
            map_parts(root, move, numbers)
    except Exception as error:  # every fsspec backend has its own exceptions
        raise UserError(
            f"files of {root} were being replaced when that was interrupted, and cannot be put in place: {error}; run "
            f"`faceloom status {quote_path(root)}` as a user with write access"
        ) from None
