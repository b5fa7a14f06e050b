"""Create the job that records the state of a build, or of an update that was started from the review page.

The job's file keeps a second command out, shows the progress, and stays behind if the command does not finish.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from faceloom.runtime.jobs.lease_file import observe_lease
from faceloom.runtime.jobs.state import job_path
from faceloom.shards.contents.kinds import DATASET_FILE_KINDS
from faceloom.shards.dataset import NEXT_RECORD_NAME, DatasetRecord
from faceloom.shards.decisions.stills import STILLS_NAME
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.shards.format.unfinished import BUILD_JOB_NAME, BuildJob, refuse_unfinished_build
from faceloom.shards.side_tables.captions import PROGRESS_FOLDER


def make_build_job(dataset: Path, export: Path, doing: str = BUILD_JOB_NAME) -> BuildJob:
    """Create the job of a command that updates ``dataset`` and ``export``.

    The job watches the files that the command's work would change. If the command is refused before any of them has
    changed, it leaves no job file behind, unless it resumed an earlier job.

    Args:
        doing: The name of the command.
    """
    # A kind of file `affects` the dataset if it says something about the samples, or about which are left out. The
    # other names are the record of a run that adds videos, the progress of `faceloom captions --replace`, and the still
    # images.
    watched_names = [
        *(kind.name for kind in DATASET_FILE_KINDS if kind.affects),
        NEXT_RECORD_NAME,
        PROGRESS_FOLDER,
        STILLS_NAME,
    ]
    return BuildJob(dataset, doing, [*(dataset / name for name in watched_names), export / EXPORT_RECORD_NAME])


@contextmanager
def record_review_update(dataset: Path, export: Path) -> Iterator[None]:
    """Run the ``with`` block as the job of a review's update.

    If a build was left unfinished, its job file stays as it is, because an update does not take all of a build's steps.

    Raises:
        UserError: If a build is running, or was stopped before it had decided which samples are used.
    """
    # Read the job file, if there is one. `at_work` says whether its process still runs, `holder.doing` names its
    # command, and `holder.ended` says how that ended.
    last_job = observe_lease(job_path(dataset, BUILD_JOB_NAME))
    if (
        last_job
        and not last_job.at_work
        and last_job.holder.doing == BUILD_JOB_NAME
        and last_job.holder.ended != "complete"
    ):
        refuse_unfinished_build(dataset, DatasetRecord.load(dataset).checksum)
        yield
        return
    with make_build_job(dataset, export, "review") as job:
        job.update_state(step="updating the export")
        yield
