"""Remove a new export again if its command is refused after the folder has been created.

The folder is created early because the check of the cluster's nodes needs it. A *refusal* is a :class:`UserError`. *Job
files* hold the state of a running command. A dataset keeps an entry for each of its *derivatives*, such as exports.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import takewhile
from pathlib import Path

from faceloom.errors import UserError
from faceloom.exports.clip_files import DIRTY_MARKER
from faceloom.exports.selection.quota import CHOICE_NAME
from faceloom.runtime import logs
from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.jobs.lease_file import lease_path
from faceloom.runtime.jobs.state import exclude_job_files
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.shards.side_tables.derivatives import DERIVATIVES_FOLDER, Derivative
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names, files_below, is_temporary, remove_files


@contextmanager
def remove_export_on_refusal(dataset: Path, out: Path) -> Iterator[None]:
    """Remove the export that the ``with`` block begins in ``out``, if it raises :class:`UserError` before any clip is
    stored.

    The error is raised again. Nothing is removed if ``out`` had any content before, or if another command is working
    there.
    """
    is_new = False
    new_folders = []
    with suppress(OSError):  # The export itself reports such an error.
        is_new = not exclude_job_files(file_names(out))
        new_folders = [] if is_remote(out) else list(takewhile(lambda path: not path.exists(), (out, *out.parents)))
    try:
        yield
    except UserError:
        with suppress(OSError, UserError):  # The refusal matters more, and what is left can be resumed.
            if is_new and _remove_empty_export(dataset, out):
                for folder in new_folders:
                    folder.rmdir()
        raise


def _remove_empty_export(dataset: Path, out: Path) -> bool:
    """Delete an export that holds only the files that are written at its start, and unregister it from the dataset.

    Returns:
        Whether there was such an export. If the folder holds any other file, apart from temporary ones and job files,
        nothing is deleted.
    """
    if EXPORT_RECORD_NAME not in file_names(out):
        return False
    record_path = out / EXPORT_RECORD_NAME
    lease_file = lease_path(out)

    # `CHOICE_NAME` stores which clips were selected. `DIRTY_MARKER` flags a remote export whose files are being changed.
    initial_files = {record_path, lease_file, out / CHOICE_NAME, out / DIRTY_MARKER, logs.default_file(out, "export")}
    with Lease(lease_file, "export"):
        # The job removes its own files.
        files = [file for file in files_below(out) if exclude_job_files([file.name])]
        if not all(file in initial_files or is_temporary(file) for file in files):
            return False
        remove_files([file for file in files if file not in (record_path, lease_file)])
        for folder in () if is_remote(out) else sorted(filter(Path.is_dir, out.rglob("*")), reverse=True):
            folder.rmdir()
        # The record goes last, because without it the folder's contents would count as somebody else's.
        remove_files([record_path])

    derivative_entry = dataset / DERIVATIVES_FOLDER / Derivative.from_output(dataset, "export", out).name
    with suppress(OSError):  # The dataset may be read-only, or have other derivatives.
        remove_files([derivative_entry])
        if not is_remote(dataset):
            derivative_entry.parent.rmdir()
    return True
