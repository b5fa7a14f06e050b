"""Plan adding users' own layers to a dataset, and find all problems that can be known before a worker starts.

A layer's fingerprint covers the user's code, weights and settings. The layer runs like a measure, in a pool of Ray
workers that ``run.face`` configures.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, ClassVar

from pydantic import ConfigDict

from faceloom.config import LAYERS_PART, Section, load, values
from faceloom.curation.config import CurationConfig, attach_measures, own_measures
from faceloom.curation.measure.layer import Layer
from faceloom.curation.measure.loading.own import DeclaredMeasure, configure_measure, get_measure_name
from faceloom.curation.measure.stored_window import StoredSample
from faceloom.errors import UserError
from faceloom.features.arrays.values import check_declaration, count_bytes
from faceloom.features.arrays.worker import OwnLayerWorker
from faceloom.features.plugins import PluginPlan, make_measuring_config
from faceloom.features.replacement_job import was_replaced
from faceloom.features.settings import describe_changes, refuse_unused_overrides
from faceloom.fingerprint import fingerprint
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.derivation.layer_plan import (
    RETRY_SAMPLE,
    LayerPlan,
    check_resumable,
    finished_base,
    has_blocks,
    load_earlier_layer,
)
from faceloom.shards.derivation.plan import SampleWorkers
from faceloom.shards.format.own_arrays import OWN_PREFIX
from faceloom.shards.index import DamageError, read_layer_file
from faceloom.shards.layers import LAYERS_FOLDER, OWN_LAYER_VERSION, LayerRecord, how_to_replace
from faceloom.storage.whole_files import block_numbers

LayerSpec = str | Layer | type[Layer]
"""A user's layer, as ``FILE.py:CLASS`` or ``MODULE:CLASS``, an instance or a class."""

_SETTINGS = (LAYERS_PART, "run.face", "run.measure.gpus", "run.held_mib", "run.wait_s", "storage")
"""The sections and settings that have an effect on a user's layer."""
_FINGERPRINTED_FIELDS = ("revision", "code", "weights", "arrays")
"""The fields of a layer's declaration that determine its arrays, apart from its settings."""
_COPIES_IN_WORKER = 6
"""How many times the size of a sample's arrays a worker may need to convert, encode and send them."""
_REMEDIES = {
    "": RETRY_SAMPLE,
    "DeadlineExceeded": "increase window_s in the layer's class",
    "MemoryLimitError": "increase memory_gib in the layer's class",
}


class _LayerSettings(Section):
    """The settings of users' layers, by the name of the layer. Each class validates its own."""

    model_config = ConfigDict(extra="allow")
    part: ClassVar[str] = LAYERS_PART


@dataclass(frozen=True, kw_only=True)
class OwnLayerPlan(PluginPlan, LayerPlan[StoredSample]):
    """A validated plan for adding one user's layer to a dataset.

    Attributes:
        discards: Whether what is stored under the layer's name must be deleted first.
        has_samples: Whether the committed blocks hold any sample.
    """

    discards: bool = False
    has_samples: bool = False

    command = "add"
    section = LAYERS_PART
    worker_class = OwnLayerWorker
    remedies = _REMEDIES

    @property
    def activity(self) -> str:
        """What the progress display calls the work."""
        return f"adding {self.name}"

    @property
    def sample_bytes(self) -> int:
        """The uncompressed size of one sample's arrays."""
        return count_bytes(self.declared.declaration.arrays.values())

    @property
    def workers(self) -> SampleWorkers:
        """The workers, with the layer's own time limit, and a limit on the memory of the arrays that are not written yet."""
        workers = super().workers
        pool = workers.config.model_copy(update={"deadline_s": self.declared.window_s or workers.config.deadline_s})
        return replace(workers, config=pool, fields_nbytes=self.sample_bytes, held_mib=self.config.run.held_mib)

    def with_default_gpus(self, resources: Mapping[str, float]) -> "OwnLayerPlan":
        """Return a plan with one GPU per worker if the layer uses GPUs, the cluster has some, and no setting decides."""
        run = self.config.run
        if not self.declared.uses_gpu or not resources.get("GPU") or "gpus" in run.face.model_fields_set:
            return self
        run = run.model_copy(update={"face": run.face.model_copy(update={"gpus": 1.0})})
        return replace(self, config=self.config.model_copy(update={"run": run}))


def plan_own_layers(
    dataset: Path, specs: Sequence[LayerSpec], source: str | None, overrides: Sequence[str], *, may_replace: bool
) -> list[OwnLayerPlan]:
    """Load the layers and their settings, and return a plan for each. This runs the user's files.

    Args:
        source: The value of ``--config``.
        overrides: The values of ``--set``.
        may_replace: Discard a stored layer of the same name, unless it is an unfinished run of the same version, or
            an interrupted run of the same command has made it.

    Raises:
        UserError: If the dataset is unfinished, a layer or a setting is invalid, or another version of a layer is stored.
    """
    base = finished_base(dataset)
    config, settings = _load_settings(source, overrides)
    layers = [configure_measure(spec, settings, Layer) for spec in specs]

    names = [get_measure_name(layer) for layer in layers]
    if repeated_names := [name for name in names if names.count(name) > 1]:
        raise UserError(f'two layers are called {repeated_names[0]}; rename one by setting name = "…" in its class')

    # A file may hold the settings of layers that other commands add, but an override would be lost silently.
    for override in overrides:
        section, _, key = override.partition("=")[0].partition(".")
        if section == LAYERS_PART and key.partition(".")[0] not in names:
            raise UserError(f"--set {override} does not refer to any of the layers being added: {', '.join(names)}")

    plans = []
    for name, layer in zip(names, layers, strict=True):
        assert isinstance(layer, Layer)
        check_declaration(layer)
        declared = DeclaredMeasure.from_measure(layer)
        arrays_gib = _COPIES_IN_WORKER * count_bytes(layer.arrays.values()) / 2**30
        declared = replace(declared, memory_gib=declared.memory_gib + arrays_gib)
        layer_config = attach_measures(config, {name: values(layer)}, [declared])
        is_replaced = may_replace and was_replaced(dataset, OWN_PREFIX + name, names)
        plan = _plan_layer(dataset, base, layer_config, may_replace=may_replace, is_replaced=is_replaced)
        plans.append(replace(plan, replaces=tuple(names) if may_replace else ()))
    return plans


def _load_settings(source: str | None, overrides: Sequence[str]) -> tuple[CurationConfig, dict[str, dict[str, Any]]]:
    """Return the settings of the workers, and the unvalidated settings of each layer by its name."""
    refuse_unused_overrides(overrides, _SETTINGS, "your own layer")
    layer_overrides = []
    other_overrides = []
    for override in overrides:
        if override.startswith(f"{LAYERS_PART}."):
            layer_overrides.append(override.removeprefix(f"{LAYERS_PART}."))
        else:
            other_overrides.append(override)

    settings = {}
    for name, tree in (load(_LayerSettings, source, layer_overrides).model_extra or {}).items():
        if not isinstance(tree, dict | None):
            raise UserError(
                f"{LAYERS_PART}.{name} must be a mapping of settings, as in {LAYERS_PART}.{name}.SETTING=VALUE"
            )
        settings[name] = tree or {}

    config = load(CurationConfig, source, other_overrides)
    workers_config = make_measuring_config(config.model_copy(update={"measures": {}}))

    # `make_measuring_config` always marks `run.face.gpus` as set, which would keep `with_default_gpus` from giving each
    # worker a GPU. Remove the mark unless the user has set the GPUs of either pool.
    if all("gpus" not in pool.model_fields_set and not pool.gpus for pool in (config.run.face, config.run.measure)):
        workers_config.run.face.model_fields_set.discard("gpus")
    return workers_config, settings


def _plan_layer(
    dataset: Path, base: DatasetRecord, config: CurationConfig, *, may_replace: bool, is_replaced: bool
) -> OwnLayerPlan:
    """Plan the layer that is attached to ``config``, and keep the blocks that earlier runs of it have committed.

    Args:
        is_replaced: Whether an interrupted run of the same command has already replaced the stored layer.
    """
    (declared,) = own_measures(config)
    declaration = declared.declaration
    layer = OWN_PREFIX + declaration.name
    layer_config = declaration.model_dump(mode="json", include={*_FINGERPRINTED_FIELDS})
    layer_config["settings"] = config.measures[declaration.name]
    record = LayerRecord(
        schema_version=OWN_LAYER_VERSION,
        layer=layer,
        complete=False,
        config=layer_config,
        fingerprint=fingerprint(**layer_config),
        base=base.checksum,
    )
    fresh_plan = OwnLayerPlan(
        dataset=dataset, base=base, done=frozenset(), record=record, config=config, declared=declared, discards=True
    )

    try:
        stored_record = load_earlier_layer(dataset, layer, base)
        if stored_record is not None and stored_record.fingerprint != record.fingerprint:
            # Nothing is lost if every sample has failed, which is usual while the code is being written.
            if may_replace or not _has_samples(dataset, stored_record):
                return fresh_plan
            section = f"{LAYERS_PART}.{declaration.name}"
            changes = describe_changes(stored_record.config, record.config, _FINGERPRINTED_FIELDS, section)
            raise UserError(
                f"{dataset} has another version of the layer {declaration.name} ({changes}); undo the change, or "
                f"{how_to_replace(layer)}"
            )
        is_kept = is_replaced and stored_record is not None and _has_samples(dataset, stored_record)
        if may_replace and not is_kept and (stored_record.complete if stored_record else has_blocks(dataset, layer)):
            return fresh_plan
        record, done_blocks = check_resumable(dataset, base, stored_record, record, how_to_replace(layer))
    except UserError:  # The stored layer may also be damaged, or belong to another dataset.
        if may_replace:
            return fresh_plan
        raise
    has_samples = _has_samples(dataset, stored_record or record)
    return replace(fresh_plan, record=record, done=done_blocks, discards=False, has_samples=has_samples)


def _has_samples(dataset: Path, record: LayerRecord) -> bool:
    """Return whether a stored layer has any sample. An unfinished one lists no tars, so its indexes are read."""
    if record.complete:
        return any(file.samples for file in record.shards)
    blocks = block_numbers(dataset / LAYERS_FOLDER / record.layer)
    try:
        return any(read_layer_file(dataset, block, record.layer).samples for block in blocks)
    except DamageError:
        return True
