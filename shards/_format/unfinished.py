"""The jobs that work on a dataset, and the warning for readers of a build whose last steps are missing."""

from collections.abc import Iterable, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from logging import getLogger
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.runtime._job import JobLease, job_path
from faceloom.runtime.lease_file import _read_remote_file, parse, read
from faceloom.shards._format.build_folder import AUDIT_NAME, DATASET_FOLDER
from faceloom.shards._format.finding import _lacks_file
from faceloom.shards._format.inventory import has_file, read_inventory
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
from faceloom.storage._versions import read_change_stamps
from faceloom.storage.location import file_system
from faceloom.storage.storage_errors import scrubbed

logger = getLogger("faceloom.shards.reader")

BUILD_JOB_NAME = "build"
_ANY = "any"
_COPIES, _SOURCES = "copies.parquet", "sources.parquet"
"""Only a build writes the second."""


class BuildJob(JobLease):
    """The job of a build, or of a review's update. Its work changes some of the ``watched`` files and folders.

    Its state has ``whole``: the checksum that the dataset had when it last lacked no step. While clips are added, readers
    see that dataset, and need no warning.
    """

    def __init__(self, dataset: Path, doing: str, watched: Iterable[Path]) -> None:
        super().__init__(job_path(dataset, BUILD_JOB_NAME), doing, partial(read_change_stamps, list(watched)))
        self.update_state(whole=None)
        with suppress(UserError):
            if (record := DatasetRecord.load(dataset)).complete and not was_left_unfinished(dataset):
                self.update_state(whole=record.checksum)

    def begin_last_steps(self) -> None:
        """From now on, readers warn."""
        self.save_state(whole=None)

    def end_last_steps(self) -> None:
        """From now on, readers do not warn, because the other steps change nothing that they read."""
        self.update_state(whole=_ANY)

    def _inherit(self, state: Mapping[str, Any]) -> None:
        if state.get("whole") != _ANY:
            self.update_state(whole=state.get("whole"))


def make_layer_job(dataset: Path, command: str, name: str, record: Path) -> AbstractContextManager[object]:
    """The job of the ``command`` that makes the layer or measure ``name``, and begins by writing its ``record``."""
    if _lacks_file(dataset, RECORD_NAME):  # the command refuses this folder
        return nullcontext()
    return JobLease(job_path(dataset, name), command, partial(read_change_stamps, [record]))


def was_left_unfinished(dataset: Path) -> bool:
    """Whether an earlier release, which recorded no job, stopped the build of the complete ``dataset`` after curation.

    Only a first build can be told, and only by the step that looks for copies, which every finished one has taken.
    """
    with suppress(OSError, UserError):
        if dataset.name != DATASET_FOLDER or has_file(dataset, _COPIES) or not has_file(dataset, _SOURCES):
            return False
        if DatasetRecord.load(dataset).config.get("copies", {}).get("keep") == "best":
            return _lacks_file(dataset.parent, AUDIT_NAME) and not read_inventory(dataset).list_files_under(_COPIES)
    return False


def warn_of_missing_steps(dataset: Path | str, checksum: str) -> None:
    """Log a warning if the build of ``dataset``, which has this ``checksum`` now, has not taken its last steps.

    A string may be any URL of fsspec. For a URL, this costs one request, and raises nothing.
    """
    data = None
    with suppress(Exception):  # every fsspec backend has its own exceptions; S3 may answer "forbidden" for no file
        if isinstance(dataset, str) and "://" in dataset:
            system, root = file_system(dataset)
            data = _read_remote_file(system, f"{root.rstrip('/')}/{job_path(Path(), BUILD_JOB_NAME)}")
        else:
            data = read(job_path(Path(dataset) if isinstance(dataset, str) else dataset, BUILD_JOB_NAME))
    if (holder := parse(data)) is not None:
        is_missing = holder.ended != "complete" and holder.state.get("whole") not in (checksum, _ANY)
    else:  # a loss of power may leave the file empty, and some web servers send a page for any name
        is_missing = data == b"" or ("://" not in str(dataset) and was_left_unfinished(Path(dataset)))
    if is_missing:
        logger.warning(
            "%s: its build has not taken its last steps, so copies and people who were not chosen may be among the samples, "
            "and captions may be missing; let it finish, or run it again (see: faceloom status %s)",
            scrubbed(str(dataset)),
            scrubbed(quote_path(dataset)),
        )
