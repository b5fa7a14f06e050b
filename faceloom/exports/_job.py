"""The state of ``export-clips``, which is recorded in the export's folder."""

from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from pathlib import Path

from faceloom.exports._record import RECORD, read_record
from faceloom.exports._storage import read_bytes_if_exists
from faceloom.runtime._job import JobLease, JobStatus, exclude_job_files, find_unfinished_jobs, job_path
from faceloom.runtime.lease_file import lease_path, sighting
from faceloom.storage._versions import read_change_stamps
from faceloom.storage._whole_files import file_names

EXPORT_JOB_NAME = "export"


def open_export_job(out: Path) -> AbstractContextManager[object]:
    """The job of ``export-clips``. It writes nothing into a folder that the command is going to refuse."""
    with suppress(OSError):
        names = exclude_job_files(file_names(out))
        if RECORD in names or not (names or out.is_file()):
            return JobLease(job_path(out, EXPORT_JOB_NAME), "export-clips", partial(read_change_stamps, [out / RECORD]))
    return nullcontext()


def find_export_jobs(out: Path) -> list[JobStatus] | None:
    """The commands that have not finished in the export ``out``; None if it is no export, and none was begun there."""
    if jobs := [job for job in find_unfinished_jobs(out) if job.name == EXPORT_JOB_NAME]:
        return jobs
    if read_bytes_if_exists(out / RECORD) is None:
        return None
    # A build, a review or an earlier release may be its writer.
    if (found := sighting(lease_path(out))) is not None and found.at_work:
        return [JobStatus.from_lease(EXPORT_JOB_NAME, found)]
    if read_record(out).complete:
        return []
    return [
        JobStatus.from_lease(EXPORT_JOB_NAME, found)
        if found
        else JobStatus(EXPORT_JOB_NAME, EXPORT_JOB_NAME, "stopped")
    ]
