"""Plans the measuring of a finished dataset: what will be recorded, and which parts are left."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from dataclasses import replace as with_fields
from pathlib import Path
from typing import Any

from faceloom.config import differences, leaves, load
from faceloom.curation._audio.said import TRANSCRIPT_MEASURE
from faceloom.curation._worker_memory import estimate_worker_gib, size_face_pool
from faceloom.curation.config import (
    CurationConfig,
    MeasurePoolConfig,
    _keep_weight_versions,
    _read_weight_versions,
    own_measures,
    with_measures,
)
from faceloom.curation.measure._loading.own import DeclaredMeasure
from faceloom.curation.measure.base import Measure
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host._counting import iter_with_progress
from faceloom.managing.adding._columns.names import find_taken_columns
from faceloom.managing.adding.plan import _compute_pool_size
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._format.catalogue import VOLUME_BLOCKS
from faceloom.shards._side_tables.measures import (
    MEASURES_FOLDER,
    MeasureBound,
    MeasureColumn,
    MeasureRecord,
    SearchPhrase,
    _format_restart_advice,
    find_measure,
    read_blocks,
)
from faceloom.shards._side_tables.receipts import COLUMNS, kept_out, refuse_put_back
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import file_names

_SETTINGS = ("measures", "weights", "run.face", "run.measure.gpus", "run.wait_s", "storage")
"""The settings of curation that apply."""
_DECIDING = ("revision", "code", "weights", "statistics", "text_columns")


@dataclass(frozen=True)
class MeasurePlan:
    """One measure on one dataset. ``left`` are the parts that are still to be measured."""

    dataset: Path
    base: DatasetRecord
    config: CurationConfig
    own: DeclaredMeasure
    replace: bool
    record: MeasureRecord
    left: tuple[int, ...]
    changed_phrases: Mapping[str, SearchPhrase | None] = field(default_factory=dict)

    def with_phrases(self, changes: Mapping[str, SearchPhrase | None]) -> "MeasurePlan":
        """The plan that also changes these columns; see :meth:`MeasureRecord.with_phrases`."""
        return with_fields(self, record=self.record.with_phrases(changes), changed_phrases=changes)

    @property
    def samples(self) -> int:
        """Number of samples in the dataset."""
        return sum(file.samples for file in self.base.shards)

    @property
    def samples_left(self) -> int:
        """Number of samples that are still to be measured."""
        left = set(self.left)
        return sum(file.samples for file in self.base.shards if file.part in left)

    @property
    def skips_other_voices(self) -> bool:
        """Whether samples with another voice get no values: their words would be taken for the person's."""
        return self.record.name == TRANSCRIPT_MEASURE

    def pool_size(self, resources: Mapping[str, float]) -> int:
        """How many workers fit into a cluster with ``resources``. Raises :class:`UserError` if none does."""
        return _compute_pool_size(
            size_face_pool(self.config), "run.face", resources, 1, estimate_worker_gib(self.config, False)[0]
        )


def prepare_measure_plans(
    dataset: Path,
    measures: Sequence[str | Measure | type[Measure]],
    source: str | None = None,
    overrides: Sequence[str] = (),
    *,
    replace: bool = False,
) -> list[MeasurePlan]:
    """A plan for each measure, with the settings of ``--config`` and ``--set``. Raises like :func:`plan_measure`."""
    before = find_measure(dataset, "transcript") if "transcript" in measures else None
    if before and before.declaration and before.declaration["settings"].get("keep_signs"):  # a build has chosen it
        overrides = ["measures.transcript.keep_signs=true", *overrides]
    config = load_settings(dataset, source, overrides, "measure")
    return plan_measures(dataset, make_measuring_config(config, measures), replace=replace)


def load_settings(dataset: Path, source: str | None, overrides: Sequence[str], command: str) -> CurationConfig:
    """Read ``--config`` and ``--set``. Raises :class:`UserError` for a setting that measuring would ignore."""
    begun = _read_weight_versions(DatasetRecord.load_complete(dataset).config)
    config = _keep_weight_versions(load(CurationConfig, source, overrides), begun)
    for override in overrides:
        if not any(f"{override.partition('=')[0].strip()}.".startswith(f"{setting}.") for setting in _SETTINGS):
            raise UserError(
                f"--set {override} has no effect on `faceloom {command}`, which reads: {', '.join(_SETTINGS)}"
            )
    return config


def make_measuring_config(
    config: CurationConfig, measures: Sequence[str | Measure | type[Measure]] = ()
) -> CurationConfig:
    """The settings of ``config`` that apply, with its measures and these. Raises :class:`UserError` if one is not valid."""
    # Here, the face pool does nothing but measure, so it takes the place of the measure pool.
    face = config.run.face.model_copy(update={"gpus": config.run.face.gpus or config.run.measure.gpus})
    run = config.run.model_copy(update={"face": face, "measure": MeasurePoolConfig()})
    # Only these, so that no network of curation counts towards a worker's memory.
    applying = CurationConfig(measures=config.measures, weights=config.weights, run=run, storage=config.storage)
    return with_measures(applying, measures)


def plan_measures(dataset: Path, config: CurationConfig, *, replace: bool = False) -> list[MeasurePlan]:
    """A plan for each measure of a :func:`make_measuring_config`. Raises like :func:`plan_measure`."""
    return [plan_measure(dataset, config, own, replace=replace) for own in own_measures(config)]


def plan_measure(dataset: Path, config: CurationConfig, own: DeclaredMeasure, *, replace: bool) -> MeasurePlan:
    """Plan one measure. With ``replace``, earlier values are dropped, unless they are of an unfinished run of the same.

    Raises :class:`UserError` if the dataset is unfinished, if a column's name is taken, or if the stored values were made
    differently.
    """
    base = DatasetRecord.load_complete(dataset)
    if kept_out(dataset):
        table = SampleTable(dataset, base)
        refuse_put_back(dataset, table.read([name for name in COLUMNS if name in table.schema.names], None))
    record = _record(own, config.measures[own.declaration.name], base)
    taken = find_taken_columns(dataset, base, record.name)
    for column in record.columns:
        if column.name in taken:
            raise UserError(
                f"the measure {record.name} would add {column.name}, which {taken[column.name]} has already; if the dataset "
                'was curated with this measure, see `faceloom what-if`; else give the class another name: name = "…"'
            )
        taken[column.name] = "the measure itself"
    before = find_measure(dataset, record.name)
    parts = range(base.manifest.blocks)
    there = file_names(dataset / MEASURES_FOLDER / record.name)
    done = set() if before is None else {part for part in parts if record.path(dataset, part).name in there}
    if before is not None and record.has_vectors and before.fingerprint == record.fingerprint:
        record = record.with_phrases(before.phrases)
        done = done if before.matches_dataset(base) else set()
    if before is not None and done:
        change = _change(before, record, base)
        if replace and (change or before.complete):
            done = set()
        elif change:
            how = _format_restart_advice(record.path(dataset, 0).parent) if record.has_vectors else "add --replace"
            raise UserError(f"{dataset} has {change}; to measure all samples again, {how}")
        done = _find_whole_parts(dataset, base, before, sorted(done))
    return MeasurePlan(dataset, base, config, own, replace, record, tuple(part for part in parts if part not in done))


def _find_whole_parts(dataset: Path, base: DatasetRecord, record: MeasureRecord, parts: Sequence[int]) -> set[int]:
    """Those of ``parts`` to which no repair has added samples. Raises :class:`UserError` unless all can be read."""
    starts = range(0, len(parts), VOLUME_BLOCKS)
    whole = set[int]()
    for start in iter_with_progress(starts, len(starts), "volume"):
        some = parts[start : start + VOLUME_BLOCKS]
        tables = zip(some, read_blocks(dataset, record, some), strict=True)
        whole.update(part for part, rows in tables if len(rows) >= base.shards[part].samples)
    return whole


def _record(own: DeclaredMeasure, settings: Mapping[str, Any], base: DatasetRecord) -> MeasureRecord:
    declared = own.declaration
    values = leaves(settings)
    declaration = declared.model_dump(mode="json") | {"settings": settings}
    columns = [
        MeasureColumn(name=declared.column_name(name), kind="number", unit=unit, meaning=meaning)
        for name, (unit, meaning) in sorted(declared.statistics.items())  # the fingerprint has no order either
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
            value=float(values[limit.setting]),
            absolute=limit.absolute,
        )
        for limit in declared.limits
        if values.get(limit.setting) is not None
    ]
    return MeasureRecord(
        name=declared.name,
        columns=tuple(columns),
        base=base.checksum,
        declaration=declaration,
        fingerprint=fingerprint(**_deciding(declaration)),
        limits=tuple(limits),
    )


def _deciding(declaration: Mapping[str, Any]) -> dict[str, Any]:
    """What the values depend on: not the limits, and not the settings that these read."""
    settings = {
        key: value for key, value in leaves(declaration["settings"]).items() if key not in declaration["thresholds"]
    }
    return {name: declaration[name] for name in _DECIDING if name in declaration} | {"settings": settings}


def _change(before: MeasureRecord, now: MeasureRecord, base: DatasetRecord) -> str | None:
    """Why the values of ``before`` are not those that ``now`` would give."""
    if before.declaration is None or now.declaration is None:
        return f"a table under the name {now.name}"
    if before.fingerprint != now.fingerprint:
        was = _deciding(before.declaration)
        given = _deciding(now.declaration)
        changes = [f"its {name} changed" for name in _DECIDING if was.get(name) != given.get(name)]
        changes += differences(was["settings"], given["settings"], f"measures.{now.name}")
        return f"values of another version of the measure {now.name} ({'; '.join(changes)})"
    return None if before.matches_dataset(base) else f"values of {now.name} from before it was curated again"
