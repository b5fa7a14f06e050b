"""The state of ``export-clips``, which is recorded in the export's folder."""

from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from pathlib import Path

from faceloom.exports._record import RECORD, read_record
from faceloom.exports._storage import find_bytes
from faceloom.runtime._job import Job, JobStatus, find_jobs, job_path, without_jobs
from faceloom.runtime.lease_file import lease_path, sighting
from faceloom.storage._versions import stamp_files
from faceloom.storage._whole_files import file_names

EXPORT = "export"


def exporting(out: Path) -> AbstractContextManager[object]:
    """The job of ``export-clips``. It writes nothing into a folder that the command is going to refuse."""
    with suppress(OSError):
        names = without_jobs(file_names(out))
        if RECORD in names or not (names or out.is_file()):
            return Job(job_path(out, EXPORT), "export-clips", partial(stamp_files, [out / RECORD]))
    return nullcontext()


def find_export_jobs(out: Path) -> list[JobStatus] | None:
    """The commands that have not finished in the export ``out``; None if it is no export, and none was begun there."""
    if jobs := [job for job in find_jobs(out) if job.name == EXPORT]:
        return jobs
    if find_bytes(out / RECORD) is None:
        return None
    # A build, a review or an earlier release may be its writer.
    if (found := sighting(lease_path(out))) is not None and found.at_work:
        return [JobStatus.from_lease(EXPORT, found)]
    if read_record(out).complete:
        return []
    return [JobStatus.from_lease(EXPORT, found) if found else JobStatus(EXPORT, EXPORT, "stopped")]
