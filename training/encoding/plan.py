"""Plans what ``faceloom encode`` will do, and finds all problems that can be known in advance."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from faceloom import revisions
from faceloom.config import differences
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host._old_gpus import list_old_gpu_names
from faceloom.landmarks.backend import BackendName, backend_fingerprint
from faceloom.runtime.workers import pool_size as size_of
from faceloom.runtime.workers import refuse_unreserved_gpu
from faceloom.shards._deriving.layer_plan import LayerPlan, begun, finished_base, resumed
from faceloom.shards._deriving.layer_plan import layer_files as layer_files  # its former place
from faceloom.shards._format.finding import find_dataset
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.layers import LayerRecord
from faceloom.shards.schema import LATENT_FRAMES, LATENT_HEIGHT, LATENT_WIDTH, LATENTS_LAYER, LAYER_NAME
from faceloom.storage.location import AnyPath
from faceloom.training.config import EncodeConfig, EncodeRunConfig, Layout
from faceloom.training.encoding.codec import load_codec
from faceloom.training.encoding.encoder import SOURCE_FIELDS
from faceloom.training.encoding.latents import CHANNELS
from faceloom.training.encoding.vae import VaeCodec, _describe_missing_vae

_UNKNOWN = "not known without the missing models"


@dataclass(frozen=True)
class EncodePlan(LayerPlan):
    """A run that may start: what it encodes from which base layer, and what is already done."""

    config: EncodeConfig
    dataset: Path
    base: DatasetRecord
    record: LayerRecord
    backend: BackendName
    codec_fingerprint: str
    sample_nbytes: int
    """Size of the latents of one sample."""
    done: frozenset[int]
    _lacking: tuple[str, ...] = ()
    """The models that a plan that is only shown did not find, each with how to get it."""

    source_fields = SOURCE_FIELDS


def prepare(config: EncodeConfig, dataset: AnyPath, layer: str = LATENTS_LAYER) -> EncodePlan:
    """Check the base layer, the codec and the models, and compare them with what ``dataset`` already holds of ``layer``.

    Raises :class:`UserError` that names the problem and the remedy: an unfinished dataset, a missing model, or a layer of
    that name that was encoded with other settings.
    """
    return _prepare_encode_plan(config, dataset, layer, is_shown=False)


def _prepare_encode_plan(config: EncodeConfig, dataset: AnyPath, layer: str, *, is_shown: bool) -> EncodePlan:
    """As :func:`prepare`. A plan that only ``is_shown`` lists missing models instead of refusing them."""
    dataset = find_dataset(dataset)
    _check_layer_name(layer)
    base = finished_base(dataset)
    refuse_unreserved_gpu(config.codec.device, config.run.gpus, device_key="codec.device", gpus_key="run.gpus")
    backend: BackendName = base.config.get("landmarks", {}).get("backend", "mediapipe")
    before = begun(dataset, layer, base)
    if before is not None:
        config = as_begun(config, before.config)
    elif config.run.gpus and config.codec.device != "cpu" and list_old_gpu_names():
        config = _prefer_float32(config)
    lacking = []
    if is_shown and (absent := _describe_missing_vae(config.codec)):
        lacking.append(absent)
        codec_fingerprint = _UNKNOWN
        moment_channels = VaeCodec.moment_channels
    else:
        # On the CPU, because the driver reserves no GPU and may have none.
        codec = load_codec(config.codec.model_copy(update={"device": "cpu"}))
        codec_fingerprint = codec.fingerprint
        moment_channels = codec.moment_channels
    try:
        drawn_by = backend_fingerprint(backend, f"{dataset} (landmarks.backend)")
    except UserError as error:
        if not is_shown:
            raise
        lacking.append(str(error))
        drawn_by = _UNKNOWN
    record = LayerRecord(
        layer=layer,
        complete=False,
        config=config.deciding | {"codec_fingerprint": codec_fingerprint},
        fingerprint=fingerprint(
            version=revisions.LATENTS,
            codec=codec_fingerprint,
            landmarks=config.landmarks.model_dump(mode="json"),
            layout=config.layout,
            backend=drawn_by,
            run=config.deciding.get("run"),
        ),
        base=base.checksum,
    )
    if lacking:
        record = record.model_copy(update={"fingerprint": _presume_fingerprint(record, before)})
    remedy = f"encode into a layer with another name, with --layer {LATENTS_LAYER}-NAME"
    record, done = resumed(dataset, base, before, record, remedy)
    cells = (moment_channels + CHANNELS) * LATENT_FRAMES + moment_channels
    return EncodePlan(
        config=config,
        dataset=dataset,
        base=base,
        record=record,
        backend=backend,
        codec_fingerprint=codec_fingerprint,
        sample_nbytes=2 * cells * LATENT_HEIGHT * LATENT_WIDTH,
        done=done,
        _lacking=tuple(lacking),
    )


def as_begun(config: EncodeConfig, tree: Mapping[str, Any]) -> EncodeConfig:
    """``config`` for going on with the layer whose record has the configuration ``tree``.

    Layers that an earlier release made with the packaged configuration ``skyreels_a1`` have the layout ``contiguous49``, and
    with ``lora`` the mode ``self`` or ``animate``. They keep both, unless the user has set others. So does a layer keep
    the float32 of an old GPU.
    """
    if tree.get("codec", {}).get("dtype") == "fp32":
        config = _prefer_float32(config)
    mode = tree.get("landmarks", {}).get("mode")
    if "mode" not in config.landmarks.model_fields_set and mode in ("self", "first", "animate"):
        config = config.model_copy(update={"landmarks": config.landmarks.model_copy(update={"mode": mode})})
    released: Layout = "contiguous49"
    if "layout" in config.model_fields_set or tree.get("layout") != released:
        return config
    return config.model_copy(update={"layout": released})


def pool_size(run: EncodeRunConfig, resources: Mapping[str, float]) -> int:
    """Number of encoders that fit into a cluster with ``resources``; see :func:`faceloom.runtime.workers.pool_size`."""
    return size_of(run, resources, worker="an encoder", section="run")


def _presume_fingerprint(record: LayerRecord, before: LayerRecord | None) -> str:
    """That of the begun layer, if nothing but the missing models could differ from it."""
    if before is None:
        return _UNKNOWN
    unchecked: tuple[str, ...] = ("codec.vae_model:",)  # the same weights may lie elsewhere
    if record.config["codec_fingerprint"] == _UNKNOWN:
        unchecked += ("codec_fingerprint:",)
    is_same = all(change.startswith(unchecked) for change in differences(before.config, record.config))
    return before.fingerprint if is_same else _UNKNOWN


def _prefer_float32(config: EncodeConfig) -> EncodeConfig:
    if config.codec.codec != "vae" or "dtype" in config.codec.model_fields_set:
        return config
    return config.model_copy(update={"codec": config.codec.model_copy(update={"dtype": "fp32"})})


def _check_layer_name(layer: str) -> None:
    if not LAYER_NAME.fullmatch(layer) or layer.partition("-")[0] != LATENTS_LAYER:
        raise UserError(
            f"--layer {layer!r}: a layer of latents must be named {LATENTS_LAYER}, or {LATENTS_LAYER}-NAME, where NAME "
            "consists of a-z, 0-9, _ and -"
        )
