"""Takes back a new export that is refused after it has made its folder, which the check of nodes needs."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import takewhile
from pathlib import Path

from faceloom.errors import UserError
from faceloom.exports._choosing.chosen import _NAME as _CHOICE
from faceloom.exports._record import RECORD
from faceloom.exports._updating.clip_files import _DIRTY_MARKER
from faceloom.runtime import logs
from faceloom.runtime._job import exclude_job_files
from faceloom.runtime.lease import Lease
from faceloom.runtime.lease_file import lease_path
from faceloom.shards._side_tables.derivatives import DERIVATIVES_FOLDER, Derivative
from faceloom.storage._whole_files import file_names, files_below, is_temporary, remove_files
from faceloom.storage.location import is_remote


@contextmanager
def remove_export_on_refusal(dataset: Path, out: Path) -> Iterator[None]:
    """If the block begins an export in ``out`` and raises :class:`UserError` before any clip is stored, remove it again.

    Nothing is removed if ``out`` had any content before, or if another driver works there.
    """
    is_new = False
    new_folders = []
    with suppress(OSError):  # the export reports it
        is_new = not exclude_job_files(file_names(out))
        new_folders = [] if is_remote(out) else list(takewhile(lambda path: not path.exists(), (out, *out.parents)))
    try:
        yield
    except UserError:
        with suppress(OSError, UserError):  # the refusal matters more, and what is left can be resumed
            if is_new and _remove_files(dataset, out):
                for folder in new_folders:
                    folder.rmdir()
        raise


def _remove_files(dataset: Path, out: Path) -> bool:
    """Returns whether there was an export without any work. Only its own files and empty folders are removed."""
    if RECORD not in file_names(out):
        return False
    record = out / RECORD
    lease = lease_path(out)
    own = {record, lease, out / _CHOICE, out / _DIRTY_MARKER, logs.default_file(out, "export")}
    with Lease(lease, "export"):
        files = [file for file in files_below(out) if exclude_job_files([file.name])]  # the job removes its own
        if not all(file in own or is_temporary(file) for file in files):
            return False
        remove_files([file for file in files if file not in (record, lease)])
        for folder in () if is_remote(out) else sorted(filter(Path.is_dir, out.rglob("*")), reverse=True):
            folder.rmdir()
        remove_files([record])  # last: without it, what lies in the folder is somebody else's
    entry = dataset / DERIVATIVES_FOLDER / Derivative.from_output(dataset, "export", out).name
    with suppress(OSError):  # the dataset may be read-only, or have other derivatives
        remove_files([entry])
        if not is_remote(dataset):
            entry.parent.rmdir()
    return True
