"""Find the dataset that a user means, given the path of the dataset itself or of the build that contains it.

A build holds the dataset in ``dataset/``, and may hold an export in ``export/``. A dataset is recognised by its
``dataset.json`` (:data:`RECORD_NAME`), and an export by its ``export.json``.
"""

import os
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.shards.dataset import RECORD_NAME
from faceloom.shards.format.build_folder import (
    DATASET_FOLDER,
    EXPORT_FOLDER,
)
from faceloom.storage import transfers
from faceloom.storage.location import AnyPath, location
from faceloom.storage.storage_errors import is_transient
from faceloom.storage.urls import file_system, is_remote


def find_dataset(path: AnyPath) -> Path:
    """Return the dataset at ``path``, which is the folder or URL of a dataset or of a build, finished or not.

    A folder that is itself a dataset takes precedence. If there is no dataset, ``path`` is returned, so that its reader
    reports what is wrong. No folder is listed.

    Raises:
        UserError: If :func:`location` refuses the URL, or its storage keeps failing.
    """
    folder = location(path)
    return folder / DATASET_FOLDER if is_build(folder) else folder


def is_build(folder: Path | str) -> bool:
    """Return whether ``folder`` has a dataset in ``dataset/`` and is not a dataset itself. A string may be any fsspec
    URL.
    """
    return lacks_file(folder, RECORD_NAME) and not lacks_file(folder, f"{DATASET_FOLDER}/{RECORD_NAME}")


def lacks_file(folder: Any, file: str) -> bool:
    """Return whether ``file`` is missing from a local or remote folder, without listing the folder.

    A remote file that is forbidden counts as missing. After other permanent errors it counts as present, so that its
    reader reports them.

    Raises:
        UserError: If a transient error of the storage persists through all retries.
    """
    if not ("://" in folder if isinstance(folder, str) else is_remote(folder)):
        return not os.path.exists(Path(folder, file))  # noqa: PTH110 - Path.exists may raise
    system, root = file_system(folder) if isinstance(folder, str) else (folder.fs, folder.path)
    name, key = (f"{str(prefix).rstrip('/')}/{file}" for prefix in (folder, root))
    try:
        # Read one byte instead of calling `exists`, which on S3 lists the folder if the file is missing. `run` retries
        # after transient errors, and `plain` asks a web server not to compress its answer.
        transfers.current().run(
            f"reading {name}", lambda: system.cat_file(key, start=0, end=1, **transfers.plain(system))
        )
    except FileNotFoundError, NotADirectoryError, PermissionError:
        return True  # S3 reports a missing file as forbidden to users who may not list the bucket.
    except Exception as error:  # every fsspec backend has its own exceptions
        # Leave permanent errors to the reader. After a transient one, the reader would wait through all retries again.
        if is_transient(error.__cause__ or error):
            raise UserError(f"cannot read {name}: {getattr(error, 'strerror', error)}") from error
    return False


def find_build(folder: Path) -> Path:
    """Return the folder of the build if ``folder`` is a build's export, and otherwise ``folder`` itself."""
    return (
        folder.parent
        if folder.name == EXPORT_FOLDER and not lacks_file(folder, "export.json") and is_build(folder.parent)
        else folder
    )
