"""Read the state of a dataset's run from its files alone, so that any terminal can show it during or after the run.

- A driver reports its progress in its lease file.
- A *job* is a whole command. Its file stays unless the command finishes.
- A video is *decided* once it has an outcome. Its ledger rows are *replaced* when it is processed again.
- A *build* is a command that curates a dataset and may then export clips for another trainer. Its folder holds both.
- A *layer* is a group of sample fields with its own tars, such as latents.
"""

from contextlib import suppress
from dataclasses import asdict, dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.accounting.account import TimeBreakdown, compute_time_breakdown
from faceloom.curation.accounting.sources import SOURCE_KEY_COLUMNS, SourceBatchIndex, SourceSurvey
from faceloom.curation.accounting.stretch_reader import iter_stretch_batches
from faceloom.curation.ledger import SCHEMA, find_committed_blocks, manifest_rows
from faceloom.curation.outcome_tables import outcome_counts
from faceloom.errors import UserError
from faceloom.host.messages.numbers import format_duration
from faceloom.host.messages.plural import pluralize
from faceloom.runtime.jobs.lease_file import LeaseObservation, lease_path, observe_lease
from faceloom.runtime.jobs.state import JobStatus, find_unfinished_jobs, summarise_jobs
from faceloom.runtime.progress import describe, format_count, read_state
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.replaced import ReplacedRows
from faceloom.shards.format.build_folder import DATASET_FOLDER, EXPORT_FOLDER
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.format.photos import PHOTO_OUTCOME_LABEL, PHOTO_RULE, are_photos
from faceloom.shards.format.unfinished import BUILD_JOB_NAME, was_left_unfinished
from faceloom.shards.layers import LayerRecord, is_made_by_add, layer_names, layer_record_path
from faceloom.storage.location import AnyPath
from faceloom.storage.whole_files import read_bytes

_OUTCOME_COLUMNS = ["of_clip", "outcome", "rule", "error"]
"""The ledger columns that are needed to count outcomes."""
_MAX_LISTED_CHANGES = 5
"""How many of the latest changes in the dataset's history the text shows."""
_LONG_COMMANDS = ("curate", "encode", "add", "export")
"""The commands whose lease is reported as a job even if they have no job file."""


@dataclass(frozen=True)
class Status:
    """The progress of a dataset: what is committed, and which commands are working on it.

    Attributes:
        drivers: The processes that hold a lease on the dataset, on a part of it such as a layer, or on the export of
            its build.
        _surveyed: The ledger's table and an index of its sources, which spare :attr:`time` one pass over the ledger.
        _is_photo: A mask of the rows of ``ledger`` that are photos and have no sample.
    """

    dataset: Path
    record: DatasetRecord
    ledger: pa.Table
    """The ledger rows that are not replaced, with only the columns that are needed to count outcomes."""
    blocks: int
    """The number of committed blocks."""
    drivers: tuple[LeaseObservation, ...]
    _surveyed: tuple[LedgerTable, SourceBatchIndex] = field(repr=False, compare=False)
    _is_photo: pa.ChunkedArray | None = field(default=None, repr=False, compare=False)
    _jobs: tuple[JobStatus, ...] = ()
    """The commands that have not finished."""

    @property
    def clips_decided(self) -> int:
        """The number of manifest entries in committed blocks, including photos."""
        return len(self._select_clip_rows(self.ledger))

    @property
    def has_segments(self) -> bool:
        """Whether some video is several of the processed entries."""
        return not self.record.repacked and self._count_sources() < self.clips_decided

    def _count_sources(self) -> int:
        """Return the number of videos and photos with a row in the ledger."""
        return len(self._surveyed[1])

    def _describe_progress(self) -> str:
        """Say how many videos are processed, as in ``2 of 6 videos processed``."""
        nouns = ("photo", "videos and photos") if self._photo_counts else ("video",)
        num_sources = self._count_sources()
        if self.clips_decided >= self._clips:
            return f"{num_sources} of {pluralize(num_sources, *nouns)} processed"

        # The record counts entries. If blocks were sized by duration, the remaining entries may be segments, of an
        # unknown number of videos.
        if self.record.manifest.sizes or self.has_segments:
            return f"{pluralize(num_sources, *nouns)} processed or begun"
        return f"{num_sources} of {pluralize(self._clips, *nouns)} processed"

    @property
    def samples(self) -> int:
        """The number of kept rows in the ledger."""
        return sum(count for outcome, _, count in outcome_counts(self.ledger) if outcome == "kept")

    @cached_property
    def time(self) -> TimeBreakdown:
        """The duration of the processed footage, by outcome. It is read from the ledger on first use."""
        return compute_time_breakdown(iter_stretch_batches(self.dataset, self._surveyed))

    @cached_property
    def _table(self) -> SampleTable | None:
        """The table of samples, or None until the run is complete, because people and duplicates are not known before."""
        return SampleTable(self.dataset, self.record) if self.record.complete else None

    @cached_property
    def _clips(self) -> int:
        """The total number of manifest entries, processed or not, without those that were replaced."""
        return self.record.manifest.clips - ReplacedRows(self.dataset, self.record).count_clips()

    @property
    def videos(self) -> pa.Table:
        """The rows of the ledger that are not photos."""
        return self.ledger if self._is_photo is None else self.ledger.filter(pc.invert(self._is_photo))

    @cached_property
    def _photo_counts(self) -> list[tuple[str, str, int]]:
        """The :func:`outcome_counts` of the photos.

        The ledger lists even a good photo as rejected, because it gives no sample. Such photos get their own outcome
        here.
        """
        counts = [] if self._is_photo is None else outcome_counts(self.ledger.filter(self._is_photo))
        return [
            (PHOTO_OUTCOME_LABEL, "", count) if reason == PHOTO_RULE else (outcome, reason, count)
            for outcome, reason, count in counts
        ]

    def _select_clip_rows(self, rows: pa.Table) -> pa.Table:
        """Return one row per video of the manifest, leaving out the rows of further samples.

        A repacked dataset has no manifest, and its record counts samples, so all its rows are returned.
        """
        return rows if self.record.repacked else manifest_rows(rows)

    def _list_blocks_by_version(self) -> dict[str, list[int]]:
        """Return the blocks of each version, if a later one has written to the dataset with other algorithms."""
        return self.record.list_blocks_by_version() if any(run.blocks for run in self.record.runs) else {}

    def as_json(self) -> dict[str, Any]:
        """Return the status as ``--json`` prints it.

        :meth:`faceloom.runtime.progress.Progress.state` describes the state that each driver reports.
        """
        counts = outcome_counts(self._select_clip_rows(self.videos))
        photos = [
            {"outcome": outcome, "because": reason, "photos": count} for outcome, reason, count in self._photo_counts
        ]
        # "training_samples" appears only if exports and training leave out some of the stored samples.
        return {
            **summarise_jobs(self._jobs),
            "clips": self._clips,
            "decided": self.clips_decided,
            "outcomes": [{"outcome": outcome, "because": reason, "clips": count} for outcome, reason, count in counts],
            **({"photos": photos} if photos else {}),
            "samples": self.samples,
            **({"training_samples": self._table.count()} if self._table and len(self._table.read_left_out()) else {}),
            "time": self.time.as_json(),
            "blocks": {"all": self.record.manifest.blocks, "committed": self.blocks},
            **self.record.model_dump(mode="json", include={"history"}),
            **({"made_by": blocks} if (blocks := self._list_blocks_by_version()) else {}),
            "drivers": [
                {"at_work": driver.at_work, "seen_s": round(driver.seen_s, 1), **asdict(driver.holder)}
                for driver in self.drivers
            ],
        }

    def lines(self) -> list[str]:
        """Return the status as lines of text, without the table of outcomes."""
        manifest = self.record.manifest
        state = summarise_jobs(self._jobs)["state"]
        lines = [f"{self.dataset}: {self._describe_progress()}, {pluralize(self.samples, 'sample')}; {state}"]
        lines += [job.describe() for job in self._jobs]
        if not self.record.complete:
            lines.append(f"blocks of videos: {self.blocks} of {manifest.blocks} saved")
            if self.record.continues:  # It lists the dataset's earlier checksums, so the dataset was complete before.
                lines.append(
                    "until all new videos are processed, readers see the dataset as it was before they were added"
                )
        if self._photo_counts:
            photo_texts = (
                f"{count} {outcome}" + (f" ({reason})" if reason else "")
                for outcome, reason, count in self._photo_counts
            )
            lines.append(f"photos: {', '.join(photo_texts)}")
        if self._table and (note := self._table.describe_training_subset()):
            lines.append(note)
        if blocks_by_version := self._list_blocks_by_version():
            counts = (f"{version} ({pluralize(len(blocks), 'block')})" for version, blocks in blocks_by_version.items())
            lines.append(f"made by: {', '.join(counts)}")

        # `history` lists the changes since the dataset was first complete, each with the signed change in the numbers
        # of samples and of replaced rows. `id` stays the same through these changes.
        if self.record.history:
            lines.append(f"id: {self.record.id}")
        for number, change in [*enumerate(self.record.history, 1)][-_MAX_LISTED_CHANGES:]:
            samples_text = (
                f", {pluralize(abs(change.samples), 'sample')} {'removed' if change.samples < 0 else 'added'}"
            )
            rows_text = (
                f", {pluralize(abs(change.replaced), 'row')} {'restored' if change.replaced < 0 else 'replaced'}"
            )
            lines.append(
                f"change {number}: {change.cause}{samples_text * bool(change.samples)}{rows_text * bool(change.replaced)}"
            )

        for driver in self.drivers:
            lines += _describe_driver(driver)
        return lines


def status_of(dataset: AnyPath) -> Status:
    """Read the status of a dataset.

    Raises:
        UserError: If the folder is not a dataset, or its ledger cannot be read.
    """
    dataset = find_dataset(dataset)

    # If an unfinished run is adding videos, `in_work` returns that run's record.
    record = DatasetRecord.load(dataset).in_work(dataset)

    # Read the dataset's main lease, its layers' leases, and that of the export if the dataset belongs to a build. An
    # observation has a lease's content (`holder`), and whether its driver appears to be running (`at_work`).
    lease_paths = [lease_path(dataset), *sorted(dataset.glob(lease_path(dataset, "*").name))]
    drivers = tuple(driver for path in lease_paths if (driver := observe_lease(path)) is not None)
    with suppress(OSError):  # The storage credentials may give access to the dataset folder only.
        if dataset.name == DATASET_FOLDER and (exporter := observe_lease(lease_path(dataset.parent / "export"))):
            drivers += (exporter,)
    jobs = _list_jobs(dataset, record, drivers)

    # In one pass over the ledger, collect the outcomes, mark the photos, and note which sources each batch contains.
    ledger_table = LedgerTable(dataset)
    survey = SourceSurvey()
    tables = []
    photo_mask_chunks = []
    for batch in ledger_table.iter_batches([*_OUTCOME_COLUMNS, *SOURCE_KEY_COLUMNS, "path"]):
        survey.add(batch)
        photo_mask_chunks += pc.and_(are_photos(batch["path"]), pc.not_equal(batch["outcome"], "kept")).chunks
        tables.append(batch.select([name for name in _OUTCOME_COLUMNS if name in batch.column_names]))
    ledger = (
        pa.concat_tables(tables, promote_options="default") if tables else SCHEMA.empty_table().select(_OUTCOME_COLUMNS)
    )
    num_blocks = len(find_committed_blocks(dataset, record.manifest.blocks))
    surveyed = ledger_table, survey.finish()
    return Status(
        dataset, record, ledger, num_blocks, drivers, surveyed, pa.chunked_array(photo_mask_chunks, pa.bool_()), jobs
    )


def _list_jobs(dataset: Path, record: DatasetRecord, drivers: tuple[LeaseObservation, ...]) -> tuple[JobStatus, ...]:
    """List the unfinished commands of a dataset and of its build's export.

    The state of a command without a job file, such as plain ``curate``, is inferred from leases and records.
    """
    jobs = {job.name: job for job in find_unfinished_jobs(dataset)}
    with suppress(OSError):  # The storage credentials may give access to the dataset folder only.
        if dataset.name == DATASET_FOLDER:
            jobs |= {job.name: job for job in find_unfinished_jobs(dataset.parent / EXPORT_FOLDER)}

    # Add the commands that hold a lease but have no job file.
    running_processes = {job.holder.process for job in jobs.values() if job.holder and job.state == "running"}
    for driver in drivers:
        if driver.at_work and driver.holder.doing in _LONG_COMMANDS and driver.holder.process not in running_processes:
            jobs[driver.holder.token] = JobStatus.from_lease(driver.holder.doing, driver)

    # Add a curation that stopped without leaving a job file.
    has_curation_job = BUILD_JOB_NAME in jobs or "curate" in {job.command for job in jobs.values()}
    if not has_curation_job and record.complete and was_left_unfinished(dataset):
        jobs[BUILD_JOB_NAME] = JobStatus(BUILD_JOB_NAME, BUILD_JOB_NAME, "stopped")
    # Load the record again, because the run may have ended since it was first read.
    if not has_curation_job and not record.complete and not DatasetRecord.load(dataset).in_work(dataset).complete:
        curate_driver = next((driver for driver in drivers if driver.holder.doing == "curate"), None)
        jobs[BUILD_JOB_NAME] = (
            JobStatus.from_lease("curate", curate_driver)
            if curate_driver
            else JobStatus(BUILD_JOB_NAME, "build or curate", "stopped")
        )

    # An incomplete layer that no job accounts for means that the command which writes it has stopped.
    for layer in layer_names(dataset):
        command = "add" if is_made_by_add(layer) else "encode"
        if layer not in jobs and not any(job.name == command for job in jobs.values()):
            path = layer_record_path(dataset, layer)
            with suppress(UserError, OSError):  # Damage is left for `verify` to report.
                if not LayerRecord.from_bytes(read_bytes(path), path, "").complete:
                    jobs[layer] = JobStatus(layer, command, "stopped")
    return tuple(jobs.values())


def _describe_driver(driver: LeaseObservation) -> list[str]:
    """Return lines that say whether a driver is running, what it is waiting for, and what progress it last reported."""
    holder = driver.holder
    last_seen_text = f"last seen {format_duration(driver.seen_s)} ago"
    if driver.at_work:
        # Subtract two times of the driver's own clock, because this machine's clock may differ.
        running_s = max(0.0, holder.renewed_at - holder.taken_at) + driver.seen_s
        headline = f"running: {holder} ({format_duration(running_s)}), {last_seen_text}"
    else:
        headline = f"its driver is no longer running: {holder}, {last_seen_text}; run the same command again to resume"
    waiting_lines = [f"  {reason}" for reason in holder.waiting if driver.at_work]
    state = read_state(holder.state)
    if state is None:  # The run has only just started, or another version wrote the state.
        return [headline, *waiting_lines]
    if not driver.at_work:
        state["clips_per_s"] = None
    clips_text = f"{format_count(state)} processed, including those not saved yet"
    saved_text = pluralize(state["blocks_committed"], "block")
    blocks_text = f"{saved_text} of videos saved by this run, {state['blocks_open']} in progress"
    return [headline, *waiting_lines, *(f"  {line}" for line in [clips_text, *describe(state), blocks_text])]
