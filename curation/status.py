"""The state of a dataset's run, read from its files alone: from any terminal, during the run and after it."""

from contextlib import suppress
from dataclasses import asdict, dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation._time.account import TimeBreakdown, compute_time_breakdown
from faceloom.curation._time.reading import iter_stretch_batches
from faceloom.curation._time.sources import SOURCE_KEY_COLUMNS, SourceBatchIndex, SourceSurvey
from faceloom.curation.display import outcome_counts
from faceloom.curation.ledger import SCHEMA, committed, manifest_rows
from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.runtime._job import JobStatus, find_unfinished_jobs, summarise_jobs
from faceloom.runtime.lease_file import Sighting, lease_path, sighting
from faceloom.runtime.progress import describe, duration, read_state
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.replaced import ReplacedRows
from faceloom.shards._format.build_folder import DATASET_FOLDER, EXPORT_FOLDER
from faceloom.shards._format.finding import find_dataset
from faceloom.shards._format.photos import PHOTO_OUTCOME_LABEL, PHOTO_RULE, are_photos
from faceloom.shards._format.unfinished import BUILD_JOB_NAME, was_left_unfinished
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.layers import LayerRecord, layer_names, layer_record_path
from faceloom.shards.schema import ADDED_LAYERS
from faceloom.storage._whole_files import read_bytes
from faceloom.storage.location import AnyPath

_COUNTED = ["of_clip", "outcome", "rule", "error"]
_LAST_CHANGES = 5
_LONG_RUNS = ("curate", "encode", "add", "export")


@dataclass(frozen=True)
class Status:
    """What is committed, and which drivers hold a lease on the dataset, on a part of it, or on its build's export."""

    dataset: Path
    record: DatasetRecord
    ledger: pa.Table
    """All rows that are not replaced, with only the columns that are needed to count outcomes."""
    blocks: int
    """Number of committed blocks."""
    drivers: tuple[Sighting, ...]
    _surveyed: tuple[ClipTable, SourceBatchIndex] | None = field(default=None, repr=False, compare=False)
    _is_photo: pa.ChunkedArray | None = field(default=None, repr=False, compare=False)
    _jobs: tuple[JobStatus, ...] = ()
    """The commands that have not finished."""

    @property
    def clips_decided(self) -> int:
        """Number of clips of the manifest in committed blocks. Photos count too."""
        return len(self._of_manifest(self.ledger))

    @property
    def samples(self) -> int:
        """Number of kept rows."""
        return sum(count for outcome, _, count in outcome_counts(self.ledger) if outcome == "kept")

    @cached_property
    def time(self) -> TimeBreakdown:
        """Where the time of the decided footage went. It is read from the ledger on first use."""
        return compute_time_breakdown(iter_stretch_batches(self.dataset, self._surveyed))

    @cached_property
    def _table(self) -> SampleTable | None:
        """None until the run is complete, when people and copies can be known."""
        return SampleTable(self.dataset, self.record) if self.record.complete else None

    @cached_property
    def _clips(self) -> int:
        return self.record.manifest.clips - ReplacedRows(self.dataset, self.record).count_clips()

    @property
    def _videos(self) -> pa.Table:
        return self.ledger if self._is_photo is None else self.ledger.filter(pc.invert(self._is_photo))

    @cached_property
    def _photos(self) -> list[tuple[str, str, int]]:
        """Their :func:`outcome_counts`. The ledger calls even a good photo rejected, because it gives no sample."""
        counts = [] if self._is_photo is None else outcome_counts(self.ledger.filter(self._is_photo))
        return [
            (PHOTO_OUTCOME_LABEL, "", n) if because == PHOTO_RULE else (outcome, because, n)
            for outcome, because, n in counts
        ]

    def _of_manifest(self, rows: pa.Table) -> pa.Table:
        # A repacked dataset has no manifest; its record counts samples instead of clips.
        return rows if self.record.repacked else manifest_rows(rows)

    def as_json(self) -> dict[str, Any]:
        """What ``--json`` prints. :meth:`faceloom.runtime.progress.Progress.state` describes what a driver reports."""
        counts = outcome_counts(self._of_manifest(self._videos))
        photos = [{"outcome": o, "because": b, "photos": n} for o, b, n in self._photos]
        return {
            **summarise_jobs(self._jobs),
            "clips": self._clips,
            "decided": self.clips_decided,
            "outcomes": [{"outcome": o, "because": b, "clips": n} for o, b, n in counts],
            **({"photos": photos} if photos else {}),
            "samples": self.samples,
            **({"training_samples": self._table.count()} if self._table and len(self._table.read_left_out()) else {}),
            "time": self.time.as_json(),
            "blocks": {"all": self.record.manifest.blocks, "committed": self.blocks},
            **self.record.model_dump(mode="json", include={"history"}),
            "drivers": [
                {"at_work": driver.at_work, "seen_s": round(driver.seen_s, 1), **asdict(driver.holder)}
                for driver in self.drivers
            ],
        }

    def lines(self) -> list[str]:
        """The same as text, without the table of outcomes."""
        manifest = self.record.manifest
        state = summarise_jobs(self._jobs)["state"]
        listed = pluralize(self._clips, "photo", "clips and photos") if self._photos else pluralize(self._clips, "clip")
        lines = [
            f"{self.dataset}: {self.clips_decided} of {listed} decided, {pluralize(self.samples, 'sample')}; {state}"
        ]
        lines += [job.describe() for job in self._jobs]
        if not self.record.complete:
            lines.append(f"blocks: {self.blocks} of {manifest.blocks} committed")
            if self.record.continues:
                lines.append("readers see the dataset as it was before clips were added, until all are decided")
        if self._photos:
            told = (f"{n} {outcome}" + (f" ({because})" if because else "") for outcome, because, n in self._photos)
            lines.append(f"photos: {', '.join(told)}")
        if self._table and (note := self._table.describe_training_subset()):
            lines.append(note)
        if self.record.history:
            lines.append(f"id: {self.record._id}")
        for number, change in [*enumerate(self.record.history, 1)][-_LAST_CHANGES:]:
            samples = f", {pluralize(abs(change.samples), 'sample')} {'removed' if change.samples < 0 else 'added'}"
            rows = f", {pluralize(abs(change.replaced), 'row')} {'restored' if change.replaced < 0 else 'replaced'}"
            lines.append(
                f"change {number}: {change.cause}{samples * bool(change.samples)}{rows * bool(change.replaced)}"
            )
        for driver in self.drivers:
            lines += _driver(driver)
        return lines


def status_of(dataset: AnyPath) -> Status:
    """Read the status of ``dataset``. Raises :class:`UserError` if it is not a dataset, or if its ledger cannot be read."""
    dataset = find_dataset(dataset)
    record = DatasetRecord.load(dataset).in_work(dataset)
    leases = [lease_path(dataset), *sorted(dataset.glob(lease_path(dataset, "*").name))]
    drivers = tuple(found for path in leases if (found := sighting(path)) is not None)
    with suppress(OSError):  # a key may open only the dataset
        if dataset.name == DATASET_FOLDER and (exporter := sighting(lease_path(dataset.parent / "export"))):
            drivers += (exporter,)
    jobs = _list_jobs(dataset, record, drivers)
    clip_table = ClipTable(dataset)
    survey = SourceSurvey()
    tables = []
    photos = []
    for batch in clip_table.iter_batches([*_COUNTED, *SOURCE_KEY_COLUMNS, "path"]):
        survey.add(batch)
        photos += pc.and_(are_photos(batch["path"]), pc.not_equal(batch["outcome"], "kept")).chunks
        tables.append(batch.select([name for name in _COUNTED if name in batch.column_names]))
    ledger = pa.concat_tables(tables, promote_options="default") if tables else SCHEMA.empty_table().select(_COUNTED)
    blocks = len(committed(dataset, record.manifest.blocks))
    surveyed = clip_table, survey.finish()
    return Status(dataset, record, ledger, blocks, drivers, surveyed, pa.chunked_array(photos, pa.bool_()), jobs)


def _list_jobs(dataset: Path, record: DatasetRecord, drivers: tuple[Sighting, ...]) -> tuple[JobStatus, ...]:
    """Plain ``curate`` and earlier releases record no job, so their leases and records tell."""
    jobs = {job.name: job for job in find_unfinished_jobs(dataset)}
    with suppress(OSError):  # a key may open only the dataset
        if dataset.name == DATASET_FOLDER:
            jobs |= {job.name: job for job in find_unfinished_jobs(dataset.parent / EXPORT_FOLDER)}
    running = {job.holder.process for job in jobs.values() if job.holder and job.state == "running"}
    for driver in drivers:
        if driver.at_work and driver.holder.doing in _LONG_RUNS and driver.holder.process not in running:
            jobs[driver.holder.token] = JobStatus.from_lease(driver.holder.doing, driver)
    is_told = BUILD_JOB_NAME in jobs or "curate" in {job.command for job in jobs.values()}
    if not is_told and record.complete and was_left_unfinished(dataset):
        jobs[BUILD_JOB_NAME] = JobStatus(BUILD_JOB_NAME, BUILD_JOB_NAME, "stopped")
    # The run may have ended since its record was read.
    if not is_told and not record.complete and not DatasetRecord.load(dataset).in_work(dataset).complete:
        gone = next((driver for driver in drivers if driver.holder.doing == "curate"), None)
        jobs[BUILD_JOB_NAME] = (
            JobStatus.from_lease("curate", gone) if gone else JobStatus(BUILD_JOB_NAME, "build or curate", "stopped")
        )
    for layer in layer_names(dataset):
        command = "add" if layer in ADDED_LAYERS else "encode"
        if layer not in jobs and not any(job.name == command for job in jobs.values()):
            path = layer_record_path(dataset, layer)
            with suppress(UserError, OSError):  # `verify` reports damage
                if not LayerRecord.from_bytes(read_bytes(path), path, "").complete:
                    jobs[layer] = JobStatus(layer, command, "stopped")
    return tuple(jobs.values())


def _driver(driver: Sighting) -> list[str]:
    holder = driver.holder
    seen = f"last seen {duration(driver.seen_s)} ago"
    if driver.at_work:
        # By the driver's clock alone, because ours may differ.
        running_s = max(0.0, holder.renewed_at - holder.taken_at) + driver.seen_s
        first = f"running: {holder} ({duration(running_s)}), {seen}"
    else:
        first = f"its driver is gone: {holder}, {seen}; the same command resumes it"
    waiting = [f"  {reason}" for reason in holder.waiting if driver.at_work]
    state = read_state(holder.state)
    if state is None:  # the run has only just started, or another version wrote the state
        return [first, *waiting]
    if not driver.at_work:
        state["clips_per_s"] = None
    decided = f"{state['decided']} of {pluralize(state['clips'], 'clip')} decided, including those of open blocks"
    blocks = f"{pluralize(state['blocks_committed'], 'block')} committed by this run, {state['blocks_open']} open"
    return [first, *waiting, *(f"  {line}" for line in [decided, *describe(state), blocks])]
