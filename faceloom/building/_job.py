"""Which job records the state of a build, and of a review's update."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from faceloom.exports._record import RECORD
from faceloom.runtime._job import job_path
from faceloom.runtime.lease_file import sighting
from faceloom.shards._contents.kinds import DATASET_FILE_KINDS
from faceloom.shards._decisions.stills import STILLS_NAME
from faceloom.shards._format.unfinished import BUILD_JOB_NAME, BuildJob
from faceloom.shards._side_tables.captions import PROGRESS_FOLDER
from faceloom.shards.dataset import NEXT_RECORD_NAME


def make_build_job(dataset: Path, export: Path, doing: str = BUILD_JOB_NAME) -> BuildJob:
    """The job of a command that updates ``dataset`` and ``export``."""
    names = [
        *(kind.name for kind in DATASET_FILE_KINDS if kind.affects),
        NEXT_RECORD_NAME,
        PROGRESS_FOLDER,
        STILLS_NAME,
    ]
    return BuildJob(dataset, doing, [*(dataset / name for name in names), export / RECORD])


@contextmanager
def record_review_update(dataset: Path, export: Path) -> Iterator[None]:
    """Record the state of a review's update. Raises :class:`UserError` while a build is running.

    A build that has not finished keeps its record, because an update does not take all its steps.
    """
    found = sighting(job_path(dataset, BUILD_JOB_NAME))
    if found and not found.at_work and found.holder.doing == BUILD_JOB_NAME and found.holder.ended != "complete":
        yield
        return
    with make_build_job(dataset, export, "review") as job:
        job.update_state(step="updating the export")
        yield
