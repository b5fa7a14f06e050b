"""Delete the temporary files that killed commands have left, because they may hold what a takedown removes."""

from pathlib import Path

from faceloom.errors import UserError
from faceloom.shards.format.build_folder import AUDIT_NAME, DATASET_FOLDER, MANIFEST_NAME, PEOPLE_SHEET_NAME
from faceloom.shards.side_tables.derivatives import DERIVATIVES_FOLDER
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names, files_below, is_temporary, remove_files, resolve

_BESIDE_PREFIXES = tuple(f".{name}." for name in (MANIFEST_NAME, AUDIT_NAME, PEOPLE_SHEET_NAME))
"""The beginnings of the temporary names of the files that a build writes beside its dataset."""


def remove_all_temporaries(root: Path) -> None:
    """Delete the temporary files in a dataset or an export, and those of a build's outputs beside its dataset.

    The caller must hold the folder's lease (its lock file). Remote writes leave no such files.

    Raises:
        UserError: If a file cannot be deleted.
    """
    if is_remote(root):
        return
    # Other commands record their outputs in `derivatives/` without a lease, and these entries hold no footage.
    names = file_names(root) - {DERIVATIVES_FOLDER}
    files = [file for name in names for file in (root / name, *files_below(root / name))]
    for dataset in {root.absolute(), resolve(root)}:
        if dataset.name == DATASET_FOLDER:
            files += [dataset.parent / name for name in file_names(dataset.parent) if name.startswith(_BESIDE_PREFIXES)]
    try:
        remove_files([file for file in files if is_temporary(file) and not file.is_dir()])
    except OSError as error:
        raise UserError(
            f"cannot delete {error.filename}: {error.strerror}; delete it yourself, then run the same command again"
        ) from None
