"""Create the job that records the state of a build, or of an update that was started from the review page.

The job's file keeps a second command out, shows the progress, and stays behind if the command does not finish.
"""

from pathlib import Path

from faceloom.shards.contents.kinds import DATASET_FILE_KINDS
from faceloom.shards.dataset import NEXT_RECORD_NAME
from faceloom.shards.decisions.stills import STILLS_NAME
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.shards.format.unfinished import BUILD_JOB_NAME, BuildJob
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
