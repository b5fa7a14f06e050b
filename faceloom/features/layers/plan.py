"""Plan adding optical flow or face tokens to a dataset, and find all problems that can be known before it starts.

The work is done by a pool of Ray workers, which ``run.flow`` configures.

Flow is computed by RAFT. *Curation* is the run that made the base from footage, and a *build* is curation with settings
that are chosen for the hardware. To save time, a build may let RAFT see only every few frames (``flow.every``), use its
small model, and refine the flow less (``flow.coarse``).
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from faceloom import revisions
from faceloom.config import load
from faceloom.curation.config import CurationConfig, other_than_default
from faceloom.curation.face_tokens.encoder import fetch_encoder
from faceloom.curation.planning.fingerprints import flow_fingerprint, tokens_fingerprint
from faceloom.curation.planning.model_files import flow_weights
from faceloom.curation.planning.worker_memory import estimate_worker_gib, subtract_shared_memory
from faceloom.curation.stored_settings import recorded_config, store_section
from faceloom.errors import UserError
from faceloom.features.layers.worker import AddWorker
from faceloom.features.pools import compute_pool_size
from faceloom.features.settings import refuse_unused_overrides
from faceloom.fingerprint import fingerprint
from faceloom.runtime.pools.workers import refuse_unreserved_gpu
from faceloom.shards.derivation.layer_plan import (
    RETRY_SAMPLE,
    LayerPlan,
    check_resumable,
    finished_base,
    has_blocks,
    load_earlier_layer,
)
from faceloom.shards.derivation.plan import SampleWorkers
from faceloom.shards.derivation.samples import BaseSample, iter_base_samples
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.layers import LayerRecord, how_to_replace
from faceloom.shards.schema import ADDED_LAYERS, FLOW_LAYER
from faceloom.storage.location import AnyPath
from faceloom.storage.transfers import StorageConfig
from faceloom.weights.node_models import bring_to_node

_SETTINGS = ("flow", "face", "run.flow", "run.held_mib", "run.wait_s", "storage")
"""The sections and settings of curation's configuration that have an effect on ``faceloom add``."""
_SOURCE_FIELDS = frozenset({"video.mp4", "landmarks.u16.npy", "meta.json"})
"""The fields of a base sample that the workers read."""
_SAMPLE_NBYTES = 2 * 2**20
"""An upper estimate of one sample's result. Its face tokens take 1.6 MiB, and its flow takes less."""
_REMEDIES = {
    "": RETRY_SAMPLE,
    "DeadlineExceeded": "increase run.flow.deadline_s",
    "MemoryLimitError": "increase run.flow.memory_mib",
}
_HardwareFitter = Callable[[CurationConfig], Mapping[str, Any]]
"""A function that chooses default settings for the hardware, as a build does."""


@dataclass(frozen=True, kw_only=True)
class AddPlan(LayerPlan[BaseSample]):
    """A validated plan for adding optical flow or face tokens to a dataset.

    Attributes:
        config: The settings, in which only the model of this layer is switched on.
        in_base: Whether curation has already stored the same data in the base, so that no layer is needed.
    """

    config: CurationConfig
    in_base: bool

    command = "add"

    @property
    def finished(self) -> bool:
        """Whether nothing is left to do."""
        return self.in_base or super().finished

    @property
    def activity(self) -> str:
        """What the progress display calls the work."""
        return f"adding {self.record.layer}"

    @property
    def storage(self) -> StorageConfig:
        """The settings for retrying remote transfers."""
        return self.config.storage

    @property
    def workers(self) -> SampleWorkers:
        """The workers, which ``run.flow`` configures for both kinds of layer, as it does during curation."""
        run = self.config.run
        return SampleWorkers(
            name=self.record.layer,
            worker_class=AddWorker,
            arguments=(str(self.dataset.absolute()), self.config, self.record.config.get("encoder_fingerprint")),
            config=run.flow,
            count=partial(pool_size, self.config),
            remedies=_REMEDIES,
            uses_gpu=True,
            wait_s=run.wait_s,
            memory_mib=run.flow.memory_mib,
            recycle_after=run.flow.recycle_clips,
            fields_nbytes=_SAMPLE_NBYTES,
            held_mib=run.held_mib,
        )

    def blocks_left(self) -> Iterator[tuple[int, list[BaseSample]]]:
        """Yield the number and the samples of each block that is not done."""
        return iter_base_samples(self.dataset, self.base, self.left, _SOURCE_FIELDS)

    def fetch_models(self) -> None:
        """Download RAFT or SigLIP, whichever the settings switch on."""
        bring_to_node(flow_weights(self.config))
        fetch_encoder(self.config.face)


def prepare(
    dataset: AnyPath,
    layer: str,
    source: str | None = None,
    overrides: Sequence[str] = (),
    *,
    fit_flow: _HardwareFitter | None = None,
    fit_pools: _HardwareFitter | None = None,
) -> AddPlan:
    """Plan adding a layer to a dataset, or resuming it.

    Args:
        layer: ``flow`` or ``face-tokens``.
        source: The value of ``--config``. Without it, the overrides apply to the ``flow`` settings that the layer was
            begun with, or else to the dataset's.
        overrides: The values of ``--set``.
        fit_flow: Chooses flow settings for the hardware. It is called only for a new flow.
        fit_pools: Chooses worker settings for the hardware. It is called only if workers or a GPU are needed. The
            user's settings take precedence over the results of both functions.

    Raises:
        UserError: With the problem and its remedy, for example if the dataset is unfinished, a model is missing, or the
            layer was begun with other settings.
    """
    dataset = find_dataset(dataset)
    if layer not in ADDED_LAYERS:
        raise UserError(
            f"cannot add {layer!r}; choose {' or '.join(ADDED_LAYERS)} or search, or pass your own layer as "
            "FILE.py:CLASS; to add latents, use faceloom encode"
        )

    base = finished_base(dataset)
    existing_layer = load_earlier_layer(dataset, layer, base)
    # Inherit only the flow settings, and not face.siglip_model. A dataset from elsewhere must not choose what is
    # downloaded and loaded.
    recorded_settings = recorded_config({"flow": (existing_layer or base).config.get("flow", {})})
    refuse_unused_overrides(overrides, _SETTINGS, "`faceloom add`")

    # `existing_layer` is the record that an earlier run has left, or None. Its settings are fixed once a block is
    # committed.
    is_fixed = existing_layer is not None and has_blocks(dataset, layer)
    defaults = _choose_flow_defaults(layer, source, overrides, recorded_settings, is_fixed, fit_flow)
    config = _load_layer_config(layer, source, overrides, defaults)

    # The layer's record holds only the settings that determine its content.
    fingerprints = flow_fingerprint(config.flow) | tokens_fingerprint(config.face)
    layer_config: dict[str, Any]
    if layer == FLOW_LAYER:
        layer_config = {"flow": store_section("flow", config.flow, exclude={"device"})}
        layer_fingerprint = fingerprints["flow"]
    else:
        # `per` has no effect here: each sample gets its own tokens, from the frame that it already has.
        # `flow.threads` is torch's number of threads in the worker, which also runs the face encoder.
        layer_config = {
            "face": config.face.model_dump(mode="json", exclude={"device", "per"}),
            "flow": {"threads": config.flow.threads},
            "encoder_fingerprint": fingerprints["face_tokens"],
        }
        layer_fingerprint = fingerprint(
            version=revisions.FACE, encoder=fingerprints["face_tokens"], threads=config.flow.threads
        )
    record = LayerRecord(
        layer=layer, complete=False, config=layer_config, fingerprint=layer_fingerprint, base=base.checksum
    )
    # A run that was stopped before its first block, perhaps because it was too slow, may continue with other settings.
    record, done_blocks = check_resumable(
        dataset, base, existing_layer if is_fixed else None, record, how_to_replace(layer)
    )

    # Face tokens in the base do not count if the samples of a shot share them.
    base_shares_tokens = layer != FLOW_LAYER and base.config.get("face", {}).get("per") == "shot"

    # The base has the same data if its fingerprints include the one for these settings.
    in_base = existing_layer is None and not base_shares_tokens and fingerprints.items() <= base.fingerprints.items()
    plan = AddPlan(dataset=dataset, base=base, done=done_blocks, record=record, config=config, in_base=in_base)

    if fit_pools and (not plan.finished or "cuda" in (config.flow.device, config.face.device)):
        config = _load_layer_config(layer, source, overrides, [*defaults, fit_pools(config)])
    device_key, device = (
        ("flow.device", config.flow.device) if layer == FLOW_LAYER else ("face.device", config.face.device)
    )
    refuse_unreserved_gpu(device, config.run.flow.gpus, device_key=device_key, gpus_key="run.flow.gpus")
    return replace(plan, config=config)


def pool_size(config: CurationConfig, resources: Mapping[str, float]) -> int:
    """Return ``run.flow.workers`` if it is set, and otherwise the number of workers that fit into the cluster.

    Args:
        resources: The cluster's totals, as Ray reports them.

    Raises:
        UserError: If no worker fits. The message names the missing resource.
    """
    _, worker_gib = estimate_worker_gib(config, bool(config.run.flow.gpus))
    return compute_pool_size(
        config.run.flow, "run.flow", subtract_shared_memory(config, resources), config.flow.threads, worker_gib
    )


def _choose_flow_defaults(
    layer: str,
    source: str | None,
    overrides: Sequence[str],
    recorded: CurationConfig,
    is_fixed: bool,
    fit_to_hardware: _HardwareFitter | None,
) -> list[Mapping[str, Any]]:
    """Return the default flow settings that apply below the user's, as a list of nested mappings for :func:`load`.

    The recorded settings are kept where the user asks for the same flow. A new flow is fitted to the hardware if the
    dataset has none yet, or if ``--config`` asks for another.

    Args:
        source: The value of ``--config``.
        recorded: Holds the flow settings of the layer if it was begun, and otherwise those of the dataset.
        is_fixed: Whether the layer has committed blocks, so that its settings can no longer change.
    """
    recorded_flow = recorded.flow
    non_default_settings = {
        key: value for key, value in other_than_default(recorded).get("flow", {}).items() if key != "device"
    }
    defaults: list[Mapping[str, Any]] = [{"flow": non_default_settings}]
    if layer != FLOW_LAYER:
        return [] if source else defaults

    # If no flow is recorded, drop the model "none", and go on to a new flow. Without `--config`, start from the
    # recorded flow. With it, the recorded flow applies if the layer is fixed, or if the file asks for the same.
    if recorded_flow.model == "none":
        non_default_settings.pop("model")
    elif not source:
        requested_flow = _load_layer_config(layer, None, overrides, defaults).flow
        if (requested_flow.scale, requested_flow.iterations) == (recorded_flow.scale, recorded_flow.iterations):
            return defaults
        # Whoever asks for another scale or number of iterations does not expect RAFT to go on skipping frames, or to
        # keep a build's other savings.
        exact_settings = (
            {"coarse": False, "model": recorded_flow.model.replace("small", "large")} if recorded_flow.coarse else {}
        )
        return [*defaults, {"flow": {"every": 1, **exact_settings}}]
    else:
        camera_setting = {"flow": {"subtract_camera": recorded_flow.subtract_camera}}
        requested_flow = _load_layer_config(layer, source, overrides, [camera_setting]).flow
        if is_fixed or flow_fingerprint(requested_flow) == flow_fingerprint(recorded_flow):
            return defaults

    # This is a new flow. Keep `subtract_camera`, which has nothing to do with the hardware.
    defaults = [
        {"flow": {**({} if source else non_default_settings), "subtract_camera": recorded_flow.subtract_camera}}
    ]
    return (
        [fit_to_hardware(_load_layer_config(layer, source, overrides, defaults)), *defaults]
        if fit_to_hardware
        else defaults
    )


def _load_layer_config(
    layer: str, source: str | None, overrides: Sequence[str], defaults: Sequence[Mapping[str, Any]]
) -> CurationConfig:
    """Load the settings, with the model of ``layer`` (flow or face encoder) switched on and the other one switched off."""
    config = load(CurationConfig, source, overrides, defaults=[{"measures": {}}, *defaults])
    model = "none"
    encoder = "siglip"
    if layer == FLOW_LAYER:
        model = config.flow.model
        encoder = "none"
        if model == "none":  # This is the configuration of a build without flow.
            model = load(CurationConfig, None, defaults=defaults).flow.model
    flow = config.flow.model_copy(update={"model": model})
    face = config.face.model_copy(update={"encoder": encoder})
    return config.model_copy(update={"flow": flow, "face": face})
