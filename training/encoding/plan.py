"""Plan what ``faceloom encode`` will do, and find the problems that can be known in advance.

The command works block by block. The new layer's record holds its settings and their fingerprint, which must be
unchanged to resume an interrupted run.

The landmark *mode* says whether the face is drawn where it is or retargeted onto the reference, and which frame is the
reference. A setting is in ``model_fields_set`` if it was set explicitly.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from faceloom import revisions
from faceloom.config import differences
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host.gpu.old_gpus import list_old_gpu_names
from faceloom.landmarks.backend import backend_fingerprint, load_backend
from faceloom.landmarks.config import BackendName
from faceloom.runtime.pools.workers import pool_size as size_of
from faceloom.runtime.pools.workers import refuse_unreserved_gpu
from faceloom.shards.derivation.layer_plan import (
    RETRY_SAMPLE,
    LayerPlan,
    check_resumable,
    finished_base,
    load_earlier_layer,
)
from faceloom.shards.derivation.plan import SampleWorkers
from faceloom.shards.derivation.samples import BaseSample, iter_base_samples
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.layers import LayerRecord
from faceloom.shards.schema import LATENT_FRAMES, LATENT_HEIGHT, LATENT_WIDTH, LATENTS_LAYER, LAYER_NAME
from faceloom.storage.location import AnyPath
from faceloom.training.config import EncodeConfig, EncodeRunConfig
from faceloom.training.encoding.codec import load_codec
from faceloom.training.encoding.encoder import SOURCE_FIELDS, SampleEncoder
from faceloom.training.encoding.latents import CHANNELS
from faceloom.training.encoding.migrations import keep_former_defaults
from faceloom.training.encoding.vae import VaeCodec, describe_missing_vae

_UNKNOWN_FINGERPRINT = "unknown until the missing models are available"
"""The text that a plan shows in place of a fingerprint that depends on a missing model."""


@dataclass(frozen=True, kw_only=True)
class EncodePlan(LayerPlan[BaseSample]):
    """A checked encoding run: its settings, its input, and what is already done.

    Attributes:
        backend: The landmark backend for which the dataset was recorded.
    """

    config: EncodeConfig
    backend: BackendName
    codec_fingerprint: str
    sample_nbytes: int
    """The size of one sample's latents, in bytes."""
    missing_models: tuple[str, ...] = ()
    """A message for each missing model, with how to get it. Only a plan that is made for display can have any."""

    command = "encode"

    @property
    def activity(self) -> str:
        """What the progress display calls the work."""
        return "encoding"

    @property
    def workers(self) -> SampleWorkers:
        """The workers, which the section ``run`` configures."""
        run = self.config.run
        return SampleWorkers(
            name="encoder",
            worker_class=SampleEncoder,
            arguments=(str(self.dataset.absolute()), self.config, self.backend, self.codec_fingerprint),
            config=run,
            count=partial(pool_size, run),
            remedies={"": RETRY_SAMPLE, "DeadlineExceeded": "raise run.deadline_s"},
            uses_gpu=self.config.codec.codec == "vae",
            wait_s=run.wait_s,
            fields_nbytes=self.sample_nbytes,
            held_mib=run.held_mib,
        )

    def blocks_left(self) -> Iterator[tuple[int, list[BaseSample]]]:
        """Yield the number and the samples of each block that is not done."""
        return iter_base_samples(self.dataset, self.base, self.left, SOURCE_FIELDS)

    def fetch_models(self) -> None:
        """Download the model of the landmark backend. The VAE is already there, because planning needs its fingerprint."""
        load_backend(self.backend, str(self.dataset))


def prepare(config: EncodeConfig, dataset: AnyPath, layer: str = LATENTS_LAYER) -> EncodePlan:
    """Check the dataset, the codec and the models, and plan the encoding of the blocks that ``layer`` still lacks.

    Raises:
        UserError: If the dataset is unfinished, a model is missing, or a layer of this name was encoded with other
            settings. The message names the problem and the remedy.
    """
    return prepare_encode_plan(config, dataset, layer, is_shown=False)


def prepare_encode_plan(config: EncodeConfig, dataset: AnyPath, layer: str, *, is_shown: bool) -> EncodePlan:
    """Check the dataset, the codec and the models, and plan the encoding of the blocks that ``layer`` still lacks.

    Args:
        is_shown: Whether the plan is only for display. Missing models are then listed in the plan instead of raising
            :class:`UserError`.
    """
    dataset = find_dataset(dataset)
    check_layer_name(layer)
    base = finished_base(dataset)
    refuse_unreserved_gpu(config.codec.device, config.run.gpus, device_key="codec.device", gpus_key="run.gpus")
    backend: BackendName = base.config.get("landmarks", {}).get("backend", "mediapipe")

    # Continue with the settings of the run that began the layer, if there was one. For a new layer, prefer float32 on
    # GPUs below compute capability 8.0, where bfloat16 takes many times the memory.
    earlier_record = load_earlier_layer(dataset, layer, base)
    if earlier_record is not None:
        config = as_begun(config, earlier_record.config)
    elif config.run.gpus and config.codec.device != "cpu" and list_old_gpu_names():
        config = _prefer_float32(config)
    missing_models = []
    if is_shown and (missing_vae := describe_missing_vae(config.codec)):
        missing_models.append(missing_vae)
        codec_fingerprint = _UNKNOWN_FINGERPRINT
        moment_channels = VaeCodec.moment_channels
    else:
        # Load the codec on the CPU, because the process that runs the command reserves no GPU and may have none.
        codec = load_codec(config.codec.model_copy(update={"device": "cpu"}))
        codec_fingerprint = codec.fingerprint
        moment_channels = codec.moment_channels
    try:
        landmarks_fingerprint = backend_fingerprint(backend, f"{dataset} (landmarks.backend)")
    except UserError as error:
        if not is_shown:
            raise
        missing_models.append(str(error))
        landmarks_fingerprint = _UNKNOWN_FINGERPRINT

    # ``deciding`` holds the settings that determine the latents. For the VAE, its ``run`` has the number of threads, on
    # which the last bits depend. ``revisions.LATENTS`` is the version of the code that draws and encodes.
    record = LayerRecord(
        layer=layer,
        complete=False,
        config=config.deciding | {"codec_fingerprint": codec_fingerprint},
        fingerprint=fingerprint(
            version=revisions.LATENTS,
            codec=codec_fingerprint,
            landmarks=config.landmarks.model_dump(mode="json"),
            layout=config.layout,
            backend=landmarks_fingerprint,
            run=config.deciding.get("run"),
        ),
        base=base.checksum,
    )
    if missing_models:
        record = record.model_copy(update={"fingerprint": _presume_fingerprint(record, earlier_record)})

    # Find the blocks that are done. If they were made with other settings, this raises an error with the remedy.
    remedy = f"encode into a layer with another name, with --layer {LATENTS_LAYER}-NAME"
    record, done_blocks = check_resumable(dataset, base, earlier_record, record, remedy)

    # A sample has the moments of the video, the latents of the landmarks, and the moments of one reference frame. Each
    # value takes two bytes.
    values_per_cell = (moment_channels + CHANNELS) * LATENT_FRAMES + moment_channels
    return EncodePlan(
        config=config,
        dataset=dataset,
        base=base,
        record=record,
        backend=backend,
        codec_fingerprint=codec_fingerprint,
        sample_nbytes=2 * values_per_cell * LATENT_HEIGHT * LATENT_WIDTH,
        done=done_blocks,
        missing_models=tuple(missing_models),
    )


def as_begun(config: EncodeConfig, tree: Mapping[str, Any]) -> EncodeConfig:
    """Return ``config`` with the settings that a layer keeps from the run that began it.

    These are the float32 that is chosen for an old GPU, and those of :func:`keep_former_defaults`. Values that the
    user has set take priority.

    Args:
        tree: The configuration in the layer's record.
    """
    if tree.get("codec", {}).get("dtype") == "fp32":
        config = _prefer_float32(config)
    return keep_former_defaults(config, tree)


def pool_size(run: EncodeRunConfig, resources: Mapping[str, float]) -> int:
    """Return how many encoding workers fit into a cluster; see :func:`faceloom.runtime.pools.workers.pool_size`."""
    return size_of(run, resources, worker="an encoder", section="run")


def _presume_fingerprint(record: LayerRecord, earlier_record: LayerRecord | None) -> str:
    """Guess the fingerprint of a layer when missing models prevent computing it.

    This is the fingerprint in the earlier record if only the missing models could differ from it. Otherwise it is
    :data:`_UNKNOWN_FINGERPRINT`.
    """
    if earlier_record is None:
        return _UNKNOWN_FINGERPRINT
    ignored_keys: tuple[str, ...] = ("codec.vae_model:",)  # the same weights may lie elsewhere
    if record.config["codec_fingerprint"] == _UNKNOWN_FINGERPRINT:
        ignored_keys += ("codec_fingerprint:",)

    # ``differences`` describes each changed setting in a line that starts with its dotted key and a colon.
    is_same = all(change.startswith(ignored_keys) for change in differences(earlier_record.config, record.config))
    return earlier_record.fingerprint if is_same else _UNKNOWN_FINGERPRINT


def _prefer_float32(config: EncodeConfig) -> EncodeConfig:
    """Return ``config`` with the VAE in float32, unless the codec is not the VAE or the user has set ``codec.dtype``."""
    if config.codec.codec != "vae" or "dtype" in config.codec.model_fields_set:
        return config
    return config.model_copy(update={"codec": config.codec.model_copy(update={"dtype": "fp32"})})


def check_layer_name(layer: str) -> None:
    """Raise :class:`UserError` unless ``layer`` is a valid layer name of the form ``latents`` or ``latents-NAME``."""
    if not LAYER_NAME.fullmatch(layer) or layer.partition("-")[0] != LATENTS_LAYER:
        raise UserError(
            f"--layer {layer!r}: a layer of latents must be named {LATENTS_LAYER}, or {LATENTS_LAYER}-NAME, where NAME "
            "consists of a-z, 0-9, _ and -"
        )
