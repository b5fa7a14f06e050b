"""Record and read the state of the ``export-clips`` command, which is stored in the export's folder.

A *job* is one run of a command. Its file stays until the command finishes.
"""

from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from pathlib import Path

from faceloom.exports.record import read_record
from faceloom.exports.storage import read_bytes_if_exists
from faceloom.runtime.jobs.lease_file import lease_path, observe_lease
from faceloom.runtime.jobs.state import JobLease, JobStatus, exclude_job_files, find_unfinished_jobs, job_path
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.storage.versions import read_change_stamps
from faceloom.storage.whole_files import file_names

EXPORT_JOB_NAME = "export"


def open_export_job(out: Path) -> AbstractContextManager[object]:
    """Return the context manager that records the job of ``export-clips`` in ``out``.

    The context does nothing unless the folder is an export, empty or absent, so nothing is written where the command
    will refuse to work. If the command raises :class:`UserError` before it has changed ``export.json``, the job file is
    removed again, unless the command resumed an earlier job.
    """
    with suppress(OSError):
        names = exclude_job_files(file_names(out))
        if EXPORT_RECORD_NAME in names or not (names or out.is_file()):
            return JobLease(
                job_path(out, EXPORT_JOB_NAME), "export-clips", partial(read_change_stamps, [out / EXPORT_RECORD_NAME])
            )
    return nullcontext()


def find_export_jobs(out: Path) -> list[JobStatus] | None:
    """Return the unfinished commands of the export ``out``, or None if it is not an export and none was begun there."""
    if jobs := [job for job in find_unfinished_jobs(out) if job.name == EXPORT_JOB_NAME]:
        return jobs
    if read_bytes_if_exists(out / EXPORT_RECORD_NAME) is None:
        return None
    # There is no job file, but the export may be written by a build or a review. A sighting says
    # who holds the lease, and whether that process is still running (`at_work`).
    if (lease_sighting := observe_lease(lease_path(out))) is not None and lease_sighting.at_work:
        return [JobStatus.from_lease(EXPORT_JOB_NAME, lease_sighting)]
    if read_record(out).complete:
        return []
    return [
        JobStatus.from_lease(EXPORT_JOB_NAME, lease_sighting)
        if lease_sighting
        else JobStatus(EXPORT_JOB_NAME, EXPORT_JOB_NAME, "stopped")
    ]
