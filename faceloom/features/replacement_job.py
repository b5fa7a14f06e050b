"""Remember which layers or measures an interrupted ``--replace`` has already replaced, so that repeating it keeps them.

A layer that was replaced looks the same as one that is still to be replaced, if its code is unchanged. Its *job file*,
``NAME.unfinished``, tells them apart: it stays until the whole command has finished, and lists all that the command
replaces.
"""

from collections.abc import Iterable
from pathlib import Path

from faceloom.runtime.jobs.lease_file import read_holder
from faceloom.runtime.jobs.state import JobLease, job_path

_STATE_KEY = "replaces"


def make_replacement_job(dataset: Path, command: str, name: str, all_names: Iterable[str]) -> JobLease:
    """Return the job to hold from when the old version of a layer or measure is gone until the command ends.

    Args:
        name: The name of the job file, without its suffix.
        all_names: The names of all layers or measures of the command.
    """
    # After a `UserError`, a job removes its file if its stamp function still returns the same value as at the start.
    # The stamp here is `object`, whose results are never equal, so the file stays after any error.
    job = JobLease(job_path(dataset, name), command, object)
    job.update_state(**{_STATE_KEY: sorted(all_names)})
    return job


def was_replaced(dataset: Path, name: str, all_names: Iterable[str]) -> bool:
    """Return whether an unfinished command has left the job that :func:`make_replacement_job` makes of these arguments."""
    holder = read_holder(job_path(dataset, name))
    return holder is not None and holder.ended != "complete" and holder.state.get(_STATE_KEY) == sorted(all_names)
