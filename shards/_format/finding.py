"""Finds the dataset that a user means, who may name the dataset itself or the build around it."""

import os
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.shards._format.build_folder import (
    DATASET_FOLDER,
    EXPORT_FOLDER,
)
from faceloom.shards.dataset import RECORD_NAME
from faceloom.storage import transfers
from faceloom.storage.location import AnyPath, file_system, is_remote, location
from faceloom.storage.storage_errors import is_transient


def find_dataset(path: AnyPath) -> Path:
    """Return the dataset at ``path``, which is the folder or URL of a dataset or of a build, finished or not.

    A folder that is itself a dataset wins. If there is no dataset, ``path`` is returned, and its reader says what is wrong.
    No folder is listed. Raises :class:`UserError` for a URL that :func:`location` refuses, or whose storage keeps failing.
    """
    given = location(path)
    return given / DATASET_FOLDER if is_build(given) else given


def is_build(folder: Path | str) -> bool:
    """Whether ``folder`` holds a dataset as a build does, and is no dataset itself. A string may be any URL of fsspec."""
    return _lacks_file(folder, RECORD_NAME) and not _lacks_file(folder, f"{DATASET_FOLDER}/{RECORD_NAME}")


def _lacks_file(folder: Any, file: str) -> bool:
    if not ("://" in folder if isinstance(folder, str) else is_remote(folder)):
        return not os.path.exists(Path(folder, file))  # noqa: PTH110 - Path.exists may raise
    system, root = file_system(folder) if isinstance(folder, str) else (folder.fs, folder.path)
    name, key = (f"{str(each).rstrip('/')}/{file}" for each in (folder, root))
    try:
        # Not `exists`: on S3, that lists the folder if the file is missing.
        transfers.current().run(
            f"reading {name}", lambda: system.cat_file(key, start=0, end=1, **transfers.plain(system))
        )
    except (FileNotFoundError, NotADirectoryError, PermissionError):
        return True  # to those who may not list a bucket, S3 answers "forbidden" for a file that is not there
    except Exception as error:  # every fsspec backend has its own exceptions
        # The reader reports all other errors. For this one, it would wait through all the tries again.
        if is_transient(error.__cause__ or error):
            raise UserError(f"cannot read {name}: {getattr(error, 'strerror', error)}") from error
    return False


def find_build(folder: Path) -> Path:
    """The build whose export ``folder`` is; any other folder stays as it is."""
    return (
        folder.parent
        if folder.name == EXPORT_FOLDER and not _lacks_file(folder, "export.json") and is_build(folder.parent)
        else folder
    )
