"""Record the jobs that work on a dataset, and keep readers from a build whose last steps are missing.

A *job* is a whole command. Its state is in the file ``NAME.unfinished``, which stays unless the command finishes.
``faceloom build`` marks its dataset as complete after curation. Its *last steps* then add captions, and find the people
and the near-duplicates that training leaves out. Until they have run, the dataset would serve samples that must not be
trained on, so new readers are refused.

A dataset's *checksum* is that of its record, ``dataset.json``. It changes when a run that adds videos has finished its
curation, and does not cover the results of the last steps.
"""

from collections.abc import Iterable, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.runtime.jobs.lease_file import parse, read, read_remote_file
from faceloom.runtime.jobs.state import JobLease, job_path
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
from faceloom.shards.format.build_folder import AUDIT_NAME, DATASET_FOLDER
from faceloom.shards.format.dataset_path import lacks_file
from faceloom.shards.format.inventory import has_file, read_inventory
from faceloom.shards.format.migrations import is_in_later_step
from faceloom.storage.storage_errors import scrubbed
from faceloom.storage.urls import file_system
from faceloom.storage.versions import read_change_stamps

BUILD_JOB_NAME = "build"
_ANY_CHECKSUM = "any"
"""The value of ``whole`` in a job's state once the last steps are done, whatever the dataset's checksum is."""
_COPIES_FILE = "copies.parquet"
"""Written by the step that looks for near-duplicates."""
_SOURCES_FILE = "sources.parquet"
"""Only a build creates this file, so it distinguishes a build's dataset from others."""


class BuildJob(JobLease):
    """The job of a build, or of an update that a review starts.

    The key ``whole`` of the job's state tells :func:`refuse_unfinished_build` which version of the dataset may be read:

    - A checksum: the version from before this job, whose last steps had all run. A build that adds videos changes the
      checksum only when its curation ends, so readers are accepted until then. They are also accepted if only takedowns
      have changed the checksum.
    - None: no version may be read. Either none has had all its last steps, or this job's last steps may exclude samples
      that readers got so far.
    - :data:`_ANY_CHECKSUM`: this job's last steps are done, so the dataset may be read whatever its checksum is.

    The base class has two methods that set keys of the state. ``save_state`` writes the job file at once, whereas
    ``update_state`` leaves that to the next periodic renewal of the lease. The base class calls :meth:`inherit` if it
    finds the file of an unfinished job.

    Args:
        doing: The name of the command.
        watched: The files and folders of which the job's work changes at least one. If the command is refused before
            any has changed, it leaves no job file, unless it resumed an earlier job.
    """

    def __init__(self, dataset: Path, doing: str, watched: Iterable[Path]) -> None:
        super().__init__(job_path(dataset, BUILD_JOB_NAME), doing, partial(read_change_stamps, list(watched)))
        self.update_state(whole=None)
        with suppress(UserError):
            if (record := DatasetRecord.load(dataset)).complete and not was_left_unfinished(dataset):
                self.update_state(whole=record.checksum)

    def begin_last_steps(self, *, may_deselect: bool) -> None:
        """Record that the last steps are pending.

        Args:
            may_deselect: Whether the last steps may exclude existing samples even if no video was added, as they do
                with ``--person``. If False, a dataset that still has its old checksum stays readable.
        """
        if may_deselect:
            self.update_state(whole=None)
        self.save_state()

    def end_last_steps(self) -> None:
        """Record that the dataset may be read, because the remaining steps change nothing that readers get."""
        self.save_state(whole=_ANY_CHECKSUM)

    def inherit(self, state: Mapping[str, Any]) -> None:
        """Take over ``whole`` from the state of an unfinished earlier job, unless that job had completed its last steps."""
        if not _has_ended_last_steps(state):
            self.update_state(whole=state.get("whole"))


def _has_ended_last_steps(state: Mapping[str, Any]) -> bool:
    """Return whether the state of a build's job shows that its last steps are done."""
    return state.get("whole") == _ANY_CHECKSUM or is_in_later_step(state)


def make_layer_job(dataset: Path, command: str, name: str, record: Path) -> AbstractContextManager[object]:
    """Return the job for a command that adds the layer or measure ``name`` to a dataset.

    If the folder is not a dataset, the returned context does nothing.

    Args:
        record: The file that the command writes first. A change to it shows that the work has begun.
    """
    if lacks_file(dataset, RECORD_NAME):  # The command itself will refuse this folder.
        return nullcontext()
    return JobLease(job_path(dataset, name), command, partial(read_change_stamps, [record]))


def get_measure_job_name(measure: str) -> str:
    """Return the name of the job that a measure has while a command replaces several measures."""
    return f"measure-{measure}"


def was_left_unfinished(dataset: Path) -> bool:
    """Return whether the build of a complete dataset was stopped after curation, judging by its files instead of its job.

    This can be detected only for a first build with ``copies.keep=best``, which searches for near-duplicates before it
    finishes. Such a build counts as stopped if it has no audit page, and the result of that search is neither stored
    nor listed in the inventory.
    """
    # A build's dataset lies in `dataset/` and has a list of sources. The audit page, a report on the rejected footage,
    # lies beside that folder.
    with suppress(OSError, UserError):
        if dataset.name != DATASET_FOLDER or has_file(dataset, _COPIES_FILE) or not has_file(dataset, _SOURCES_FILE):
            return False
        if DatasetRecord.load(dataset).config.get("copies", {}).get("keep") == "best":
            return lacks_file(dataset.parent, AUDIT_NAME) and not read_inventory(dataset).list_files_under(_COPIES_FILE)
    return False


def refuse_unfinished_build(dataset: Path | str, checksum: str) -> None:
    """Raise :class:`UserError` if the build of ``dataset`` has not run its last steps.

    Args:
        dataset: A path, or a string with any fsspec URL. For a URL, this costs one request, whose failure is ignored,
            and another if the dataset has changed during the build.
        checksum: The dataset's current checksum.
    """
    data = _read_file(dataset, job_path(Path(), BUILD_JOB_NAME).name)

    # `holder` is the parsed job file. It says that the job has ended as "complete" only if the finished command was not
    # allowed to delete it.
    if (holder := parse(data)) is not None:
        whole = holder.state.get("whole")
        lacks_last_steps = not (
            holder.ended == "complete"
            or _has_ended_last_steps(holder.state)
            or whole == checksum
            or (whole is not None and _has_only_takedowns_since(dataset, whole))
        )
    else:  # A power failure may leave the file empty, and some web servers send a page for any name.
        lacks_last_steps = data == b"" or ("://" not in str(dataset) and was_left_unfinished(Path(dataset)))
    if lacks_last_steps:
        raise UserError(
            f"{scrubbed(str(dataset))}: the build has not finished its last steps, so the samples may include duplicates "
            "and people who were not selected, and captions may be missing; wait for the build, or run it again (see: "
            f"faceloom status {quote_path(scrubbed(str(dataset)))})"
        )


def _has_only_takedowns_since(dataset: Path | str, checksum: str) -> bool:
    """Return whether the dataset once had ``checksum``, and nothing but takedowns has changed it since."""
    with suppress(UserError):
        record = DatasetRecord.parse(_read_file(dataset, RECORD_NAME) or b"", Path(RECORD_NAME))
        for earlier_checksum, change in zip(reversed(record.continues), reversed(record.history), strict=False):
            if change.cause != "takedown":
                break
            if earlier_checksum == checksum:
                return True
    return False


def _read_file(dataset: Path | str, name: str) -> bytes | None:
    """Return the content of a file in a dataset's folder or under its URL, or None if it cannot be read."""
    with suppress(Exception):  # every fsspec backend has its own exceptions; S3 may answer "forbidden" for no file
        if isinstance(dataset, str) and "://" in dataset:
            system, root = file_system(dataset)
            return read_remote_file(system, f"{root.rstrip('/')}/{name}")
        return read((Path(dataset) if isinstance(dataset, str) else dataset) / name)
    return None
