"""Plan running measures on a finished dataset: which columns they add, and which blocks are left to measure.

The values are stored in ``measures/NAME``, in one file per block. Stored blocks are reused only if the measure's
fingerprint is unchanged. The measure ``search`` stores a vector per sample, and its columns are saved search *phrases*.

A record without a ``declaration`` belongs to a table that the user has imported. A record *matches* a dataset if it was
made for it, perhaps before videos were added or removed, but not if the dataset was curated afresh.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from dataclasses import replace as with_fields
from pathlib import Path
from typing import Any

from faceloom.config import leaves, load
from faceloom.curation.audio.transcript import TRANSCRIPT_MEASURE
from faceloom.curation.config import (
    CurationConfig,
    keep_weight_versions,
    own_measures,
)
from faceloom.curation.measure.base import Measure
from faceloom.curation.measure.loading.own import DeclaredMeasure
from faceloom.curation.measure.stored_window import StoredSample, add_speaker_statistics
from faceloom.curation.stored_settings import continue_declaration, read_weight_versions, store_declaration
from faceloom.errors import UserError
from faceloom.features.columns.names import find_taken_columns
from faceloom.features.columns.worker import MeasureWorker
from faceloom.features.plugins import PluginPlan, make_measuring_config
from faceloom.features.replacement_job import was_replaced
from faceloom.features.settings import describe_changes, refuse_unused_overrides
from faceloom.fingerprint import fingerprint
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.shards.catalogue.tables import VOLUME_BLOCKS
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.unfinished import get_measure_job_name
from faceloom.shards.side_tables.measures import (
    MEASURES_FOLDER,
    MeasureBound,
    MeasureColumn,
    MeasureRecord,
    SearchPhrase,
    find_measure,
    format_restart_advice,
    read_blocks,
)
from faceloom.shards.side_tables.receipts import COLUMNS, read_takedown_keys, refuse_put_back
from faceloom.storage.whole_files import file_names

_SETTINGS = ("measures", "weights", "run.face", "run.measure.gpus", "run.wait_s", "storage")
"""The sections and settings of curation's configuration that have an effect on measuring."""
_FINGERPRINTED_FIELDS = ("revision", "code", "weights", "statistics", "text_columns")
"""The fields of a measure's declaration that determine its values, apart from its settings."""
_REMEDIES = {
    "DeadlineExceeded": "increase run.face.deadline_s",
    "MemoryLimitError": "increase run.face.memory_mib",
    "": "fix the measure or the machine",
}


@dataclass(frozen=True, kw_only=True)
class MeasurePlan(PluginPlan):
    """The plan for running one measure on one dataset.

    Attributes:
        record: The record that will be stored with the values.
        replace: Whether the user has asked to discard earlier values.
        changed_phrases: The changes that were passed to :meth:`with_phrases`.
    """

    record: MeasureRecord
    replace: bool
    changed_phrases: Mapping[str, SearchPhrase | None] = field(default_factory=dict)

    command = "measure"
    section = "measures"
    worker_class = MeasureWorker
    remedies = _REMEDIES

    def with_phrases(self, changes: Mapping[str, SearchPhrase | None]) -> "MeasurePlan":
        """Return a plan that also adds, replaces or removes the columns of some search phrases.

        Args:
            changes: Maps the name of a column to its new phrase, or to None to remove it.
        """
        return with_fields(self, record=self.record.with_phrases(changes), changed_phrases=changes)

    @property
    def stored_name(self) -> str:
        """The measure's name."""
        return self.record.name

    @property
    def activity(self) -> str:
        """What the progress display calls the work."""
        return f"measuring {self.name}"

    @property
    def skips_other_voices(self) -> bool:
        """Whether samples with somebody else's voice get no values. This applies to transcripts, in which those words
        would be mistaken for the person's.
        """
        return self.record.name == TRANSCRIPT_MEASURE

    def blocks_left(self) -> Iterator[tuple[int, list[StoredSample]]]:
        """Yield the number and the samples of each block that is not done, with who speaks if the measure needs that."""
        for block, samples in super().blocks_left():
            yield block, add_speaker_statistics(self.dataset, block, samples) if self.skips_other_voices else samples


def prepare_measure_plans(
    dataset: Path,
    measures: Sequence[str | Measure | type[Measure]],
    source: str | None = None,
    overrides: Sequence[str] = (),
    *,
    replace: bool = False,
) -> list[MeasurePlan]:
    """Load the settings, and return a plan for each of ``measures`` and for each measure that the settings name.

    Args:
        source: The value of ``--config``.
        overrides: The values of ``--set``.
        replace: Discard earlier values.

    Raises:
        UserError: If a setting is invalid, or if :func:`plan_measure` refuses a measure.
    """
    config = load_settings(dataset, source, overrides, "measure")
    return plan_measures(dataset, make_measuring_config(config, measures), replace=replace)


def load_settings(dataset: Path, source: str | None, overrides: Sequence[str], command: str) -> CurationConfig:
    """Load the settings of ``--config`` and ``--set``, keeping the versions of model weights that the dataset was built
    with.

    Args:
        source: The value of ``--config``.
        command: The name of the command, for the error message.

    Raises:
        UserError: If the dataset is unfinished, or an override names a setting that measuring would ignore.
    """
    weight_versions = read_weight_versions(DatasetRecord.load_complete(dataset).config)
    # Only the measures that the user asks for are run, and not the default ones of curation.
    config = keep_weight_versions(load(CurationConfig, source, overrides, defaults=[{"measures": {}}]), weight_versions)
    refuse_unused_overrides(overrides, _SETTINGS, f"`faceloom {command}`")
    return config


def plan_measures(dataset: Path, config: CurationConfig, *, replace: bool = False) -> list[MeasurePlan]:
    """Return a plan for each measure in ``config``, which comes from :func:`make_measuring_config`.

    Args:
        replace: Discard earlier values, except those that an interrupted run of the same command has stored.

    Raises:
        UserError: If :func:`plan_measure` refuses a measure.
    """
    measures = own_measures(config)
    names = tuple(measure.declaration.name for measure in measures)
    replaces = names if replace and len(names) > 1 else ()
    plans = []
    for name, measure in zip(names, measures, strict=True):
        plan = None
        if replaces and was_replaced(dataset, get_measure_job_name(name), replaces):
            with suppress(UserError):  # The measure may have changed since, and is then replaced again.
                plan = plan_measure(dataset, config, measure, replace=False)
        plans.append(with_fields(plan or plan_measure(dataset, config, measure, replace=replace), replaces=replaces))
    return plans


def plan_measure(
    dataset: Path, config: CurationConfig, declared_measure: DeclaredMeasure, *, replace: bool
) -> MeasurePlan:
    """Plan one measure, reusing the blocks that an earlier run of it has stored.

    Args:
        replace: Discard the earlier values, unless they come from an unfinished run of the same measure, which is
            resumed.

    Raises:
        UserError: If the dataset is unfinished, has rows that were taken down, or already has a column of the same
            name. Also if stored values that are not to be replaced were made differently, or cannot be read.
    """
    base = DatasetRecord.load_complete(dataset)

    # If footage was ever taken down, check that no restored backup has brought it back. The scope None reads all rows
    # of the ledger.
    if read_takedown_keys(dataset):
        table = SampleTable(dataset, base)
        refuse_put_back(dataset, table.read([name for name in COLUMNS if name in table.schema.names], None))

    record = _make_record(declared_measure, config.measures[declared_measure.declaration.name], base)
    owner_by_column = find_taken_columns(dataset, base, record.name)
    for column in record.columns:
        if column.name in owner_by_column:
            raise UserError(
                f"the measure {record.name} would add the column {column.name}, which {owner_by_column[column.name]} "
                "has already; if the dataset was built with this measure, see `faceloom what-if`; otherwise rename "
                'the measure by setting name = "…" in its class'
            )
        owner_by_column[column.name] = "the measure itself"

    # Find the stored blocks that can be reused.
    stored_record = find_measure(dataset, record.name)
    blocks = range(base.manifest.blocks)
    stored_files = file_names(dataset / MEASURES_FOLDER / record.name)
    done_blocks = (
        set()
        if stored_record is None
        else {block for block in blocks if record.path(dataset, block).name in stored_files}
    )

    # If the stored search vectors have the same fingerprint, keep their saved phrases. If those vectors do not match
    # the dataset, compute them again, even without ``replace``.
    if stored_record is not None and record.has_vectors and stored_record.fingerprint == record.fingerprint:
        record = record.with_phrases(stored_record.phrases)
        done_blocks = done_blocks if stored_record.matches_dataset(base) else set()

    # With ``replace``, start afresh, unless this resumes an unfinished run of the same measure. Without it, refuse a
    # difference.
    if stored_record is not None and done_blocks:
        continued_record = _continue_record(record, stored_record)
        change = _describe_difference(stored_record, continued_record, base)
        if replace and (change or stored_record.complete):
            done_blocks = set()
        elif change:
            advice = format_restart_advice(record.path(dataset, 0).parent) if record.has_vectors else "add --replace"
            raise UserError(f"{dataset} has {change}; to measure all samples again, {advice}")
        done_blocks = _find_complete_blocks(dataset, base, stored_record, sorted(done_blocks))
        if done_blocks:
            record = continued_record
    return MeasurePlan(
        dataset=dataset,
        base=base,
        done=frozenset(done_blocks),
        config=config,
        declared=declared_measure,
        record=record,
        replace=replace,
    )


def _find_complete_blocks(dataset: Path, base: DatasetRecord, record: MeasureRecord, blocks: Sequence[int]) -> set[int]:
    """Return those of ``blocks`` that have a stored row for each sample. A repair may have added samples to the others.

    Raise :class:`UserError` if one of the files cannot be read.
    """
    starts = range(0, len(blocks), VOLUME_BLOCKS)
    complete_blocks = set[int]()
    for start in iter_with_progress(starts, len(starts), "volume"):
        batch_blocks = blocks[start : start + VOLUME_BLOCKS]
        tables = zip(batch_blocks, read_blocks(dataset, record, batch_blocks), strict=True)
        complete_blocks.update(block for block, rows in tables if len(rows) >= base.shards[block].samples)
    return complete_blocks


def _make_record(declared_measure: DeclaredMeasure, settings: Mapping[str, Any], base: DatasetRecord) -> MeasureRecord:
    """Create the record of a measure, with its columns, its fingerprint, and the limits for which ``settings`` has a
    value.
    """
    declared = declared_measure.declaration
    setting_values = leaves(settings)
    declaration = store_declaration(declared, settings)

    columns = [
        MeasureColumn(name=declared.column_name(name), kind="number", unit=unit, meaning=meaning)
        for name, (unit, meaning) in sorted(declared.statistics.items())  # Sort, as the fingerprint ignores order.
    ]
    columns += [
        MeasureColumn(name=name, kind="text", meaning=meaning)
        for name, meaning in declared.text_column_meanings.items()
    ]
    columns.append(
        MeasureColumn(name=declared.column_name("failure"), kind="text", meaning="why the sample could not be measured")
    )

    limits = [
        MeasureBound(
            rule=declared.column_name(limit.rule),
            column=declared.column_name(limit.statistic),
            at_most=limit.at_most is not None,
            value=float(setting_values[limit.setting]),
            absolute=limit.absolute,
        )
        for limit in declared.limits
        if setting_values.get(limit.setting) is not None
    ]
    return MeasureRecord(
        name=declared.name,
        columns=tuple(columns),
        base=base.checksum,
        declaration=declaration,
        fingerprint=fingerprint(**_select_fingerprinted_fields(declaration)),
        limits=tuple(limits),
    )


def _continue_record(record: MeasureRecord, stored_record: MeasureRecord) -> MeasureRecord:
    """Return ``record`` as it is stored when its values are added to those of ``stored_record``.

    A declaration has constants that mark the version of an algorithm. Those that the stored record lacks are left
    out, so that the fingerprints still match, and its values are not passed off as those of the current algorithm.
    """
    if record.declaration is None or stored_record.declaration is None:
        return record
    declaration = continue_declaration(record.declaration, stored_record.declaration)
    return record.model_copy(
        update={"declaration": declaration, "fingerprint": fingerprint(**_select_fingerprinted_fields(declaration))}
    )


def _select_fingerprinted_fields(declaration: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of a measure's declaration on which its values depend. That excludes its limits and their
    thresholds.
    """
    settings = {
        key: value for key, value in leaves(declaration["settings"]).items() if key not in declaration["thresholds"]
    }
    return {name: declaration[name] for name in _FINGERPRINTED_FIELDS if name in declaration} | {"settings": settings}


def _describe_difference(before: MeasureRecord, now: MeasureRecord, base: DatasetRecord) -> str | None:
    """Return a phrase that says why stored values differ from those that a new run would give, or None if they do not.

    Args:
        before: The stored record of the measure.
        now: The record that a new run would store.
        base: The dataset's record.
    """
    if before.declaration is None or now.declaration is None:
        return f"a table under the name {now.name}"
    if before.fingerprint != now.fingerprint:
        stored_fields = _select_fingerprinted_fields(before.declaration)
        new_fields = _select_fingerprinted_fields(now.declaration)
        changes = describe_changes(stored_fields, new_fields, _FINGERPRINTED_FIELDS, f"measures.{now.name}")
        return f"values of another version of the measure {now.name} ({changes})"
    return (
        None
        if before.matches_dataset(base)
        else f"values of {now.name} that were measured before the dataset was rebuilt"
    )
