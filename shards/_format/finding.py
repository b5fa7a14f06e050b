"""Finds the dataset that a user means, who may name the dataset itself or the build around it."""

import os
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.shards.dataset import RECORD_NAME
from faceloom.storage import transfers
from faceloom.storage.location import is_remote, location

DATASET_FOLDER = "dataset"
"""Where a build keeps its dataset."""


def find_dataset(path: str | os.PathLike[str]) -> Path:
    """Return the dataset at ``path``, which is the folder or URL of a dataset or of a build, finished or not.

    A folder that is itself a dataset wins. If there is no dataset, ``path`` is returned, and its reader says what is wrong.
    No folder is listed. Raises :class:`UserError` for a URL that :func:`location` refuses, or whose storage keeps failing.
    """
    given = location(path)
    return next((folder for folder in (given, given / DATASET_FOLDER) if _has_record(folder)), given)


def _has_record(folder: Path) -> bool:
    record: Any = folder / RECORD_NAME
    if not is_remote(record):
        return os.path.exists(record)  # noqa: PTH110 - Path.exists may raise
    try:
        # Not `exists`: on S3, that lists the folder if the file is missing.
        transfers.current().run(
            f"reading {record}", lambda: record.fs.cat_file(record.path, start=0, end=1, **transfers.plain(record.fs))
        )
    except (FileNotFoundError, PermissionError):
        return False  # to those who may not list a bucket, S3 answers "forbidden" for a file that is not there
    except OSError as error:
        # The reader would wait through all the tries again.
        raise UserError(f"no readable dataset at {folder}: {record}: {error.strerror or error}") from None
    return True
