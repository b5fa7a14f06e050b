"""Replace several files of a dataset atomically: whoever opens the dataset finds either all old files or all new ones.

The protocol resembles a database's journal:

1. The new files are prepared in the folder ``next/``, under the relative paths that they will have in the dataset.
2. A single write marks ``dataset.json``. This commits the replacement.
3. The files are moved into place. The new ``dataset.json``, which has no mark, is moved last.

If the last step is interrupted, whoever opens the dataset next completes it.
"""

from itertools import groupby
from pathlib import Path

from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.storage.whole_files import files_below, make_folder, map_blocks, move_file, remove_folder

NEXT_FOLDER = "next"
"""The folder of a dataset in which new files are prepared."""
RECEIPTS_FOLDER = "takedowns"
"""The folder of a dataset that holds the receipts of takedowns."""


class UnfinishedReplacement(UserError):
    """Raised if a dataset is marked as having a committed replacement, but the new files are missing."""


def discard_prepared(root: Path) -> None:
    """Delete the files that were prepared for the dataset at ``root`` but never committed."""
    remove_folder(root / NEXT_FOLDER)


def put_in_place(root: Path, last: str) -> None:
    """Move the prepared files from ``next/`` to their places in the dataset at ``root``.

    Any number of processes may do this at the same time. Empty folders remain in ``next/``.

    Args:
        last: The name of the file to move after all others.

    Raises:
        UserError: If a file cannot be moved, for example because this process may not write there.
    """
    prepared_folder = root / NEXT_FOLDER

    # The receipts come after the ordinary files, and the file named ``last`` after them.
    files = sorted(
        files_below(prepared_folder),
        key=lambda path: (path == prepared_folder / last, path.parent == prepared_folder / RECEIPTS_FOLDER, str(path)),
    )
    relative_parts = [path.parts[len(prepared_folder.parts) :] for path in files]

    def move(index: int) -> None:
        make_folder((target := root.joinpath(*relative_parts[index])).parent)
        move_file(files[index], target)

    try:
        # Move one top-level folder after the other, so that a receipt is newer than the files that it lists.
        for _, indices in groupby(range(len(files)), lambda index: relative_parts[index][0]):
            # This calls ``move`` with each index, in threads if the dataset is remote.
            map_blocks(root, move, indices)
    except Exception as error:  # Every fsspec backend has its own exceptions.
        raise UserError(
            f"an update of {root} was interrupted, and its new files cannot be moved into place: {error}; run "
            f"`faceloom status {quote_path(root)}` as a user with write access"
        ) from None
