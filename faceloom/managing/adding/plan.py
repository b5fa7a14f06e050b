"""Plans what ``faceloom add`` will do, and finds all problems that can be known in advance."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from faceloom import revisions
from faceloom.config import load
from faceloom.curation._worker_memory import estimate_worker_gib, subtract_shared_memory
from faceloom.curation.config import ClipPoolConfig, CurationConfig, other_than_default, recorded_config
from faceloom.curation.preflight import flow_fingerprint, tokens_fingerprint
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.runtime.workers import fits, refuse_unreserved_gpu
from faceloom.shards._deriving.layer_plan import LayerPlan, begun, finished_base, has_parts, resumed
from faceloom.shards._format.finding import find_dataset
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.layers import LayerRecord, how_to_replace
from faceloom.shards.schema import ADDED_LAYERS, FLOW_LAYER
from faceloom.storage.location import AnyPath

_SETTINGS = ("flow", "face", "run.flow", "run.held_mib", "run.wait_s", "storage")
"""The settings of curation that apply."""
_Fit = Callable[[CurationConfig], Mapping[str, Any]]
"""Chooses default settings for the hardware, as a build does."""


@dataclass(frozen=True)
class AddPlan(LayerPlan):
    """A run that may start. ``config`` asks for what the layer holds, and for nothing else."""

    config: CurationConfig
    dataset: Path
    base: DatasetRecord
    record: LayerRecord
    done: frozenset[int]
    in_base: bool
    """Whether curation has already stored the same, so that no layer is needed."""

    source_fields = frozenset({"video.mp4", "landmarks.u16.npy", "meta.json"})

    @property
    def finished(self) -> bool:
        """Whether nothing is left to do."""
        return self.in_base or super().finished


def prepare(
    dataset: AnyPath,
    layer: str,
    source: str | None = None,
    overrides: Sequence[str] = (),
    *,
    _fit_flow: _Fit | None = None,
    _fit_pools: _Fit | None = None,
) -> AddPlan:
    """Plan ``layer`` (``flow`` or ``face-tokens``) with the settings of ``--config`` and ``--set``.

    Without a ``source``, ``overrides`` apply to the ``flow`` settings that the layer was begun with, or else the dataset.
    ``_fit_flow`` is asked only for a new flow, and ``_fit_pools`` only if workers or a GPU are needed.
    The user's settings win over both.
    Raises :class:`UserError` that names the problem and the remedy: an unfinished dataset, a missing model, or a layer that
    was begun with other settings.
    """
    dataset = find_dataset(dataset)
    if layer not in ADDED_LAYERS:
        raise UserError(
            f"cannot add {layer!r}; choose {' or '.join(ADDED_LAYERS)} or search, or make latents with: faceloom encode"
        )
    base = finished_base(dataset)
    before = begun(dataset, layer, base)
    # Not face.siglip_model: a dataset from elsewhere must not choose what is downloaded and loaded.
    recorded = recorded_config({"flow": (before or base).config.get("flow", {})})
    _refuse_idle(overrides)
    is_fixed = before is not None and has_parts(dataset, layer)
    defaults = _choose_flow(layer, source, overrides, recorded, is_fixed, _fit_flow)
    config = _load(layer, source, overrides, defaults)
    prints = flow_fingerprint(config.flow) | tokens_fingerprint(config.face)
    deciding: dict[str, Any]
    if layer == FLOW_LAYER:
        deciding = {"flow": config.flow.model_dump(mode="json", exclude={"device"})}
        made_by = prints["flow"]
    else:
        deciding = {
            "face": config.face.model_dump(mode="json", exclude={"device", "per", "open_eyes"}),
            "flow": {"threads": config.flow.threads},
            "encoder_fingerprint": prints["face_tokens"],
        }
        made_by = fingerprint(version=revisions.FACE, encoder=prints["face_tokens"], threads=config.flow.threads)
    record = LayerRecord(layer=layer, complete=False, config=deciding, fingerprint=made_by, base=base.checksum)
    # A run that was stopped before its first part, perhaps because it was too slow, may go on with other settings.
    record, done = resumed(dataset, base, before if is_fixed else None, record, how_to_replace(layer))
    borrowed = layer != FLOW_LAYER and base.config.get("face", {}).get("per") == "shot"
    in_base = before is None and not borrowed and prints.items() <= base.fingerprints.items()
    plan = AddPlan(config, dataset, base, record, done, in_base)
    if _fit_pools and (not plan.finished or "cuda" in (config.flow.device, config.face.device)):
        config = _load(layer, source, overrides, [*defaults, _fit_pools(config)])
    key, device = ("flow.device", config.flow.device) if layer == FLOW_LAYER else ("face.device", config.face.device)
    refuse_unreserved_gpu(device, config.run.flow.gpus, device_key=key, gpus_key="run.flow.gpus")
    return replace(plan, config=config)


def pool_size(config: CurationConfig, resources: Mapping[str, float]) -> int:
    """``run.flow.workers`` if it is set, else how many workers fit into a cluster with ``resources`` (Ray's totals).

    Raises :class:`UserError` that names the missing resource if none fits.
    """
    _, gib = estimate_worker_gib(config, bool(config.run.flow.gpus))
    return _compute_pool_size(
        config.run.flow, "run.flow", subtract_shared_memory(config, resources), config.flow.threads, gib
    )


def _compute_pool_size(pool: ClipPoolConfig, key: str, resources: Mapping[str, float], threads: int, gib: float) -> int:
    """The size of curation's ``pool`` when it has the cluster to itself. A worker has ``threads``, and needs ``gib``."""
    if pool.workers:
        return pool.workers
    room = {kind: fits(resources.get(kind, 0.0), amount) for kind, amount in pool.needs.items() if amount}
    for kind, workers in room.items():
        if not workers:
            raise UserError(
                f"a worker needs {pool.needs[kind]:g} {kind}, but the cluster has {resources.get(kind, 0.0):g}; lower cpus, "
                f"gpus or resources in {key}, add nodes, or set {key}.workers to wait for nodes to join"
            )
    # pool.cpus is meant for two pools that share their CPUs. Here, every worker computes all the time.
    useful = [fits(resources["CPU"], threads)]
    useful += [fits(resources["memory"], gib * 2**30)] if "memory" in resources else []
    return max(1, min(*room.values(), *useful))


def _choose_flow(
    layer: str, source: str | None, overrides: Sequence[str], recorded: CurationConfig, is_fixed: bool, fit: _Fit | None
) -> list[Mapping[str, Any]]:
    """The trees of defaults below the user's settings. ``recorded`` has the flow of the layer, or else of the dataset."""
    was = recorded.flow
    own = {key: value for key, value in other_than_default(recorded).get("flow", {}).items() if key != "device"}
    kept: list[Mapping[str, Any]] = [{"flow": own}]
    if layer != FLOW_LAYER:
        return [] if source else kept
    if was.model == "none":
        own.pop("model")
    elif not source:
        flow = _load(layer, None, overrides, kept).flow
        if (flow.scale, flow.iterations) == (was.scale, was.iterations):
            return kept
        # Whoever asks for another flow does not expect RAFT to go on skipping frames, or a build's other savings.
        exact = {"coarse": False, "model": was.model.replace("small", "large")} if was.coarse else {}
        return [*kept, {"flow": {"every": 1, **exact}}]
    elif is_fixed or flow_fingerprint(_load(layer, source, overrides, []).flow) == flow_fingerprint(was):
        return kept
    # The camera is no matter of the hardware.
    kept = [{"flow": {**({} if source else own), "subtract_camera": was.subtract_camera}}]
    return [fit(_load(layer, source, overrides, kept)), *kept] if fit else kept


def _load(
    layer: str, source: str | None, overrides: Sequence[str], defaults: Sequence[Mapping[str, Any]]
) -> CurationConfig:
    """Load the settings with the network of ``layer`` switched on, and the other one off."""
    config = load(CurationConfig, source, overrides, defaults=defaults)
    model = "none"
    encoder = "siglip"
    if layer == FLOW_LAYER:
        model = config.flow.model
        encoder = "none"
        if model == "none":  # the configuration of a build without flow
            model = load(CurationConfig, None, defaults=defaults).flow.model
    flow = config.flow.model_copy(update={"model": model})
    face = config.face.model_copy(update={"encoder": encoder})
    return config.model_copy(update={"flow": flow, "face": face})


def _refuse_idle(overrides: Sequence[str]) -> None:
    for override in overrides:
        key = override.partition("=")[0].strip()
        if not any(f"{key}.".startswith(f"{setting}.") for setting in _SETTINGS):
            raise UserError(f"--set {override} has no effect on `faceloom add`, which reads: {', '.join(_SETTINGS)}")
