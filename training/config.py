"""The configuration of ``faceloom encode`` and ``faceloom train``, with one section per concern.

``encode`` computes the latents of a dataset's samples, and ``train`` trains on them. Stages are listed in the
configuration, not in code. A *stand-in* is a small model for trying out training on CPUs. "Eq. 7" and "the paper" refer
to SkyReels-A1's paper.

A section's ``part`` is the key under which a configuration file holds the settings of that command. A field with
``exclude_if`` is omitted from the stored configuration while the condition holds, as it does for the default.
"""

import re
from typing import ClassVar, Literal

from pydantic import Field, field_validator, model_validator

from faceloom.config import Section
from faceloom.host.gpu.device import Device
from faceloom.host.messages.advice import Suggestion
from faceloom.runtime.pools.workers import WorkersConfig
from faceloom.shards.cache import CACHE_MIB
from faceloom.shards.reading.motion_weight import Variant
from faceloom.shards.schema import LATENT_HEIGHT, LATENT_WIDTH

SCRATCH = "scratch"
"""The value of ``model.init`` that asks for random initial weights."""

FaceTokens = Literal[729, 81, 9, 1]
"""Number of face tokens that a model sees: all 729, or the means over squares of 3×3, 9×9 or 27×27 patches."""


class ScratchConfig(Section):
    """Sizes of a transformer without pretrained weights; used only with ``model.init: scratch``.

    Such a model is a stand-in. It shows on a small machine that training works, but it is too small to generate good images.
    """

    num_layers: int = Field(4, ge=1)
    """Number of transformer blocks."""
    num_attention_heads: int = Field(4, ge=1)
    """Number of attention heads per block."""
    attention_head_dim: int = Field(32, ge=16, multiple_of=16)
    """Channels per head. The rotary embedding uses a quarter of them for time and three eighths each for height and width."""
    time_embed_dim: int = Field(128, ge=1)
    """Size of the timestep embedding."""
    text_embed_dim: int = Field(128, ge=1)
    """Channels of the face projector's output tokens. The full-size model has 4096, which is the size of the T5 text
    embeddings that these tokens replace."""
    face_tokens: FaceTokens = 729
    """Number of face tokens. With fewer than 729, each token is the mean over a square of patches. On a small latent grid,
    729 tokens would take most of the computing time."""
    guider_channels: int = Field(0, ge=0, multiple_of=4, exclude_if=lambda channels: not channels)
    """Width of a small convolutional encoder that is added to the landmark guider when the codec is ``pixels``. With 0
    there is no such encoder, and each latent cell sees only the part of a drawn line that falls inside it."""
    snr_shift: float = Field(1.0, gt=0, exclude_if=lambda shift: shift == 1.0)
    """The noise schedule's ``snr_shift_scale``. Higher values add more noise, which forces the model to use its
    conditioning inputs earlier in training."""
    preview: bool = Field(False, exclude_if=lambda preview: not preview)
    """Train the small model of ``--config preview``. It warps the pixels of the portrait, and learns only how the lips
    and eyes move."""
    warp: bool = Field(False, exclude_if=lambda warp: not warp)
    """With ``preview``, train the demo's warp model instead. A geometric warp moves its lips, and only the strength of that
    warp is learned, so this model cannot show whether a dataset teaches lip motion."""


class ModelConfig(Section):
    """The weights that training starts from."""

    init: str = "THUDM/CogVideoX-5b-I2V"
    """The initial weights, as a folder or as the id of a model in the local Hugging Face cache. This can be
    CogVideoX-5B-I2V, the released SkyReels-A1 model, or a folder written by ``faceloom export``; the kind is detected
    from the tensors. CogVideoX-5B-I2V (from ``THUDM`` or ``zai-org``) is downloaded on first use. Pass ``scratch`` for
    random weights with the sizes in ``model.scratch``."""
    guider: str | None = None
    """The initial weights of the landmark guider, which encodes the landmark drawings. Pass the folder of an
    autoencoder, whose encoder is used, or a folder that contains ``pose_guider/``, ``guider/`` or ``vae/``. Default:
    the guider of ``model.init``, or the codec's VAE if ``model.init`` has no guider."""
    scratch: ScratchConfig = ScratchConfig()
    seed: int = 0
    """Seed for the weights that are initialised randomly: the first layer of the face projector when training starts
    from CogVideoX, a new adapter, and all weights with ``scratch``."""

    @model_validator(mode="after")
    def _check_init(self) -> "ModelConfig":
        """Reject an empty ``init``."""
        if not self.init:
            raise ValueError("init must name a folder, a model in the Hugging Face cache, or scratch")
        return self


class LoraConfig(Section):
    """A low-rank adapter (LoRA) for the transformer, which is trained instead of the model's own weights."""

    rank: int = Field(0, ge=0)
    """Rank of the adapter, or 0 for no adapter. ``--config lora`` sets this, and defines a stage that trains the
    adapter."""
    alpha: int | None = Field(None, ge=1)
    """The adapter's update is scaled by ``alpha`` / ``rank``. Default: equal to the rank."""
    targets: tuple[str, ...] = Field(("to_q", "to_k", "to_v", "to_out.0"), min_length=1)
    """Suffixes of the names of the layers to adapt. The default is the attention layers. The feed-forward layers are
    ``ff.net.0.proj`` and ``ff.net.2``."""


class CodecConfig(Section):
    """The codec, which encodes frames into latents. All settings except ``slicing`` and ``device`` affect the
    latents.
    """

    codec: Literal["pixels", "vae"] = "pixels"
    """``pixels`` stores a low-resolution copy of the video, and needs no model. ``vae`` is CogVideoX's autoencoder,
    which SkyReels-A1 uses."""
    vae_model: str = "THUDM/CogVideoX-5b-I2V"
    """A folder with the VAE, a folder with a pipeline that contains ``vae/``, or the id of a pipeline on the Hugging
    Face Hub. With an id, every node downloads the VAE on first use. ``THUDM`` and ``zai-org`` host the same
    CogVideoX-5B-I2V."""
    dtype: Literal["fp32", "bf16"] = "bf16"
    """Precision in which the VAE computes. Latents are always stored as bfloat16. If you do not set this, a new layer
    or run uses ``fp32`` on GPUs below compute capability 8.0."""
    tiling: bool = False
    """Encode overlapping tiles and blend them. This needs less memory, and changes the latents slightly."""
    slicing: bool = False
    """Encode the videos of a batch one at a time. This has no effect, because Faceloom encodes one video at a time anyway."""
    device: Device = "auto"
    """Device for the codec. ``auto`` uses a GPU if PyTorch finds one."""


Layout = Literal["contiguous49", "ref1+48"]
"""Which 49 frames are encoded. ``contiguous49``: the frames of the sample. ``ref1+48``: its reference frame, then frames 1 to
48. SkyReels-A1's inference feeds landmarks in this second way, with those of the reference frame in the style ``a1_2d``."""


class RenderConfig(Section):
    """How landmarks are drawn before they are encoded."""

    mode: Literal["self", "first", "relative", "animate"] = "self"
    """Where the landmarks are drawn. ``self`` draws them at the face's real position in each frame. ``first`` does the
    same, but uses frame 0 as the reference image, as when a portrait is animated. ``relative`` applies the face's
    motion to the sample's reference frame, and keeps that frame's head position and size. ``animate`` does the same
    with frame 0 as the reference. In the last two modes, the drawing no longer lines up with the face when the head
    moves."""
    style: Literal["a1_3d", "a1_2d", "fye"] = "a1_3d"
    """Drawing style. SkyReels-A1 uses ``a1_3d`` for the driving video and ``a1_2d`` for the portrait. ``fye`` is the
    style of Follow-Your-Emoji."""

    @property
    def starts_at_reference(self) -> bool:
        """Whether frame 0 serves as the reference, instead of the frame that curation chose."""
        return self.mode in ("first", "animate")

    @property
    def has_head_translation(self) -> bool:
        """Whether the drawn head moves across the frame, instead of keeping the reference's position and size."""
        return self.mode in ("self", "first")


class EncodeRunConfig(WorkersConfig):
    """The Ray workers that encode, and their memory. With the codec ``vae``, ``threads`` is part of the layer's
    fingerprint.
    """

    held_mib: int = Field(4096, ge=1)
    """Memory in MiB for latents that are being encoded or are waiting to be written. When it is full, the run finishes
    the blocks (groups of samples) that it has started before it starts another."""
    compile: bool = Field(False, exclude_if=lambda compiles: not compiles)
    """Compile the blocks of the VAE with ``torch.compile``. The first sample then takes minutes, unless an earlier run
    has cached the result. The latents differ by rounding, as they do between devices."""


class EncodeConfig(Section):
    """The settings that ``faceloom encode`` reads from ``--config`` and ``--set``."""

    part: ClassVar[str] = "encode"

    codec: CodecConfig = CodecConfig()
    landmarks: RenderConfig = RenderConfig()
    layout: Layout = "contiguous49"
    """Which 49 frames are encoded. ``contiguous49`` encodes the frames of the sample. ``ref1+48`` encodes its reference
    frame, followed by frames 1 to 48."""
    run: EncodeRunConfig = EncodeRunConfig()

    @property
    def deciding(self) -> dict[str, object]:
        """The settings that determine the latents, without those that only affect where and how fast they are computed."""
        codec = self.codec.model_dump(mode="json", exclude={"device", "slicing"})
        if self.codec.codec == "pixels":
            codec = {"codec": "pixels"}
        settings: dict[str, object] = {
            "codec": codec,
            "landmarks": self.landmarks.model_dump(mode="json"),
            "layout": self.layout,
        }
        if self.codec.codec == "vae":
            settings["run"] = {"threads": self.run.threads}
        return settings


class DataConfig(Section):
    """Which data is read, and how."""

    layer: str = "latents"
    """The dataset layer that contains the latents, as passed to ``faceloom encode --layer``."""
    layout: Layout = "contiguous49"
    """The frame layout with which the layer was encoded. By default it is read from the layer. If you set it, a layer
    with a different layout is an error."""
    face_tokens: Literal["siglip", "patches", "none"] = "siglip"
    """The encoder that must have produced the dataset's face tokens. ``patches`` are raw pixels instead of an
    embedding, for trial runs without SigLIP. The preview model uses ``none``."""
    shrink: Literal[1, 3, 5, 15] = 1
    """Downscale the latents by this factor, for machines without a GPU. The 60×90 latent grid becomes 20×30, 12×18 or
    4×6. This works only with the codec ``pixels``."""
    keep_shrunk: bool = Field(False, exclude_if=lambda keep: not keep)
    """With ``shrink``, also downscale the landmark drawings, and cache up to 1 GiB of downscaled batches in memory.
    This speeds up training if ``batch.micro`` is 1."""
    reorder: bool = Field(False, exclude_if=lambda reorder: not reorder)
    """Play each sample forwards or backwards from a random latent frame, so that a small model cannot memorise a few
    samples. This works only with the codec ``pixels``."""
    threads: int = Field(2, ge=1)
    """Number of threads per rank that read samples. Remote datasets use four times as many. One additional thread
    prepares the batches."""
    prefetch_mib: int = Field(512, ge=1)
    """Memory in MiB per rank for prefetched samples."""
    cache: str | None = None
    """Local folder in which each node caches data from remote datasets. All ranks of a node share it. Default:
    ``faceloom-<user id>/shards`` in the system's temporary folder (``TMPDIR``)."""
    cache_mib: int = Field(CACHE_MIB, ge=1)
    """Maximum size of the cache in MiB. Samples are kept for later epochs only if all tar files of their dataset
    fit."""
    max_damaged_share: float = Field(0.001, ge=0, le=1)
    """The run stops if more than this fraction of the samples is damaged. Below that, a damaged sample is logged and
    replaced by another one."""

    @property
    def grid(self) -> tuple[int, int]:
        """Height and width (h, w) of the latents that the model sees."""
        return LATENT_HEIGHT // self.shrink, LATENT_WIDTH // self.shrink

    @property
    def is_for_preview(self) -> bool:
        """Whether the data is read for the preview model, which uses no face tokens."""
        return self.face_tokens == "none"


class ReferenceConfig(Section):
    """The reference image, which is the portrait to be animated."""

    frame: Literal["stored", "first", "random_in_clip"] = "stored"
    """Which frame is the reference. ``stored`` is the frame whose latents are stored in the layer: a random frame that
    curation chose, or frame 0 in the landmark modes ``first`` and ``animate``. ``first`` is frame 0. ``random_in_clip``
    draws a new frame each time the sample is read. The last two decode the sample's video during training. The
    reference is always one of the sample's own 49 frames."""
    noise: bool = False
    """Add Gaussian noise to the pixels before encoding, with ln σ ~ N(−3, 0.5) for values in [−1, 1], as CogVideoX's
    image-to-video fine-tuning does. The image is then encoded during training. SkyReels-A1's inference uses a clean image."""
    dropout: float = Field(0.05, ge=0, le=1)
    """Fraction of the samples whose reference latent is set to zero. CogVideoX's image-to-video fine-tuning uses
    0.05."""

    @property
    def of_pixels(self) -> bool:
        """Whether references are encoded during training instead of read from the layer."""
        return self.noise or self.frame != "stored"


class WeightConfig(Section):
    """The face-aware loss weight (SkyReels-A1 Eq. 7); see :func:`faceloom.shards.reading.motion_weight.motion_weight`."""

    variant: Literal[Variant, "landmarks"] = "norm"
    """How optical flow is normalised before Eq. 7 turns it into a loss weight. ``norm`` divides it by its 99.5th
    percentile in the sample, and ``norm_frame`` by the maximum of each latent frame. ``literal`` applies Eq. 7 as
    printed, without normalisation, so every weight is 1. ``delta`` is ``norm`` with δ = 1, and ``face`` is ``delta``
    restricted to the face. ``landmarks`` needs no flow: it weights the mouth and eyes 20 times as much as the rest, and
    ignores black bars."""
    delta: float | None = Field(None, gt=0, le=1)
    """δ of Eq. 7: weights range from 1 to 1 + δ. Default: 0.5 as in the paper, but 1 for the variants ``delta`` and ``face``.
    """

    @model_validator(mode="after")
    def _check_delta(self) -> "WeightConfig":
        """Reject a ``delta`` for the variant ``landmarks``, which does not use it."""
        if self.variant == "landmarks" and self.delta is not None:
            raise ValueError("weight.delta has no effect with the variant landmarks; remove it")
        return self


class ParallelConfig(Section):
    """The processes of a run, and options that save memory or time in each of them."""

    replicas: int = Field(1, ge=1)
    """Number of groups of ranks that each hold a full copy of the model. It applies only to stages with the strategy
    ``fsdp``. With 1, the model is sharded over all ranks. Set it to the number of nodes to shard only within each node
    (HSDP)."""
    activation_checkpointing: bool | Literal["selective", "auto"] = True
    """Keep only the inputs of each block for the backward pass, and recompute the rest. Steps take a third longer and
    need much less memory. ``selective`` also keeps the attention output, which halves the recomputation in the blocks.
    With ``auto``, each stage keeps as many activations as fit on its GPUs, starting with attention. This setting does
    not affect the trained weights."""
    memory_share: float = Field(0.85, ge=0, le=1, exclude_if=lambda share: share == 0.85)
    """Fraction of the free GPU memory that ``activation_checkpointing=auto`` may fill. The rest is reserved for NCCL,
    workspaces and fragmentation."""
    compile: bool = False
    """Compile the blocks of the transformer and of the landmark guider with ``torch.compile``, and use fused AdamW. The
    first step then takes minutes, unless an earlier run has cached the result. The weights differ by rounding."""
    init_timeout_s: float = Field(300.0, gt=0)
    """Seconds that the ranks wait for each other at the start."""
    wait_s: float = Field(3600.0, gt=0)
    """With ``--ray``, how many seconds the run waits for free resources in the cluster, both at the start and after
    losing a node."""
    step_timeout_s: float = Field(600.0, gt=0)
    """Timeout in seconds for one micro-batch. If a rank exceeds it, the run ends with an error that names the rank."""


class CheckpointConfig(Section):
    """When checkpoints are written, and how many are kept."""

    every: int = Field(200, ge=1)
    """Optimizer steps between checkpoints."""
    every_s: float = Field(1800.0, gt=0, exclude_if=lambda seconds: seconds == 1800.0)
    """Also save a checkpoint once this many seconds have passed since the last one. Such a checkpoint does not count
    towards ``keep``, and is replaced by the next one. The same applies to the checkpoint that is saved when a run is
    stopped."""
    keep: int = Field(3, ge=2)
    """Number of recent checkpoints to keep, in addition to every one that ended a stage. The minimum is 2, so that one
    remains if the other is corrupted."""
    asynchronous: bool = True
    """Write checkpoints in the background while training continues. This needs as much host memory as the checkpoint's
    size."""


class MetricsConfig(Section):
    """Where a run reports its metrics. They always go to ``metrics.jsonl`` and the terminal as well."""

    every: int = Field(10, ge=1)
    """Steps between reports. A report covers all steps since the last one. The last step of a stage is always reported."""
    every_s: float = Field(60.0, gt=0, exclude_if=lambda seconds: seconds == 60.0)
    """Also report as soon as the steps since the last report have taken this many seconds."""
    tensorboard: bool = True
    """Write event files for ``tensorboard --logdir RUN/tensorboard``."""
    wandb: str | None = None
    """Also report to this Weights & Biases project. This needs the package ``wandb``, which is not installed by
    default."""


class ValidationConfig(Section):
    """What is measured on held-out samples, before the first step and at regular intervals."""

    every: int = Field(200, ge=1)
    """Steps between validations. The run also validates before its first step, once early in each stage, and at the end
    of each stage."""
    samples: int = Field(16, ge=1)
    """Number of held-out samples on which the loss is measured. The first ones are used, or all if there are fewer.
    If at least 12 people are held out, the ``uses_*`` ratios are measured on one sample per person instead, for this many
    people but no fewer than 12."""
    timesteps: tuple[int, ...] = (100, 300, 500, 700, 900)
    """Timesteps at which the loss is measured, from 0 (no noise) to 999 (only noise). The noise is the same every time."""
    videos: int = Field(2, ge=0)
    """Number of held-out samples that are also generated from noise, saved side by side with the real video, and
    scored. One additional video is driven by another person. Set this to 0 to generate no videos."""
    video_steps: int = Field(10, ge=1, le=1000)
    """DDIM steps per video. SkyReels-A1's inference code uses 10."""
    guidance: float = Field(3.0, ge=1)
    """Classifier-free guidance scale for the face tokens in validation videos. 1 turns guidance off. SkyReels-A1's
    inference code uses 3."""

    @field_validator("timesteps")
    @classmethod
    def _check_timesteps(cls, timesteps: tuple[int, ...]) -> tuple[int, ...]:
        """Require at least one timestep, all distinct and from 0 to 999."""
        if not timesteps or min(timesteps) < 0 or max(timesteps) > 999 or len(set(timesteps)) < len(timesteps):
            raise ValueError(f"must be different numbers from 0 to 999, not {list(timesteps)}")
        return timesteps


class EmaConfig(Section):
    """An exponential moving average (EMA) of the trained parameters, which is stored in addition to them."""

    decay: float = Field(0.0, ge=0, lt=1)
    """Decay rate of the moving average per step, such as 0.9999, or 0 for no average. Validation uses the averaged
    weights, and the next stage starts from them."""


class StageConfig(Section):
    """One stage: what it trains, for how long, and on which input."""

    name: str = Field(pattern=r"[a-z][a-z0-9_]*")
    """Name of the stage in reports and in ``--set stages.NAME.steps=…``."""
    steps: int = Field(ge=1)
    """Number of optimizer steps."""
    lr: float = Field(gt=0)
    """Learning rate after the ``warmup_steps``. It stays constant until the last ``decay_share`` of the steps."""
    warmup_steps: int = Field(0, ge=0)
    """Steps at the start during which the learning rate rises linearly."""
    decay_share: float = Field(0.0, ge=0, le=1)
    """Fraction of the steps, at the end of the stage, during which the learning rate falls linearly towards 0. The
    paper mentions no decay."""
    trainable: tuple[str, ...] = Field(min_length=1)
    """Regular expressions. A parameter is trained if one of them matches the beginning of its name."""
    landmarks: Literal["cached", "rendered"] = "cached"
    """``cached`` reads the landmark latents from the dataset's layer. ``rendered`` draws the landmarks during training,
    and encodes them with the landmark guider. A stage that trains the guider needs ``rendered``."""
    face_dropout: float = Field(0.1, ge=0, le=1)
    """Fraction of the samples whose face tokens are set to zero, for classifier-free guidance."""
    landmark_dropout: float = Field(0.0, ge=0, le=1)
    """Fraction of the samples whose landmark latents are set to zero."""
    strategy: Literal["ddp", "fsdp"] = "ddp"
    """With ``ddp``, every GPU holds the whole model, which suits stages that train only a small part of it. With
    ``fsdp``, the parameters, gradients and optimizer state are sharded over the GPUs."""

    @field_validator("trainable")
    @classmethod
    def _check_patterns(cls, patterns: tuple[str, ...]) -> tuple[str, ...]:
        """Reject a pattern that is not a valid regular expression."""
        for pattern in patterns:
            try:
                re.compile(pattern)
            except re.error as error:
                raise ValueError(f"{pattern!r} is not a regular expression: {error}") from None
        return patterns

    def trains(self, parameter: str) -> bool:
        """Return whether this stage trains the parameter with the given name."""
        return any(re.match(pattern, parameter) for pattern in self.trainable)


class BatchConfig(Section):
    """The global batch size, and the micro-batch size of each rank."""

    size: int = Field(512, ge=1)
    """Samples per optimizer step, over all ranks."""
    micro: int = Field(1, ge=1)
    """Number of samples that a rank processes at a time. Gradients are accumulated until the step is complete."""


class OptimizerConfig(Section):
    """The settings of the AdamW optimizer."""

    betas: tuple[float, float] = (0.9, 0.95)
    """Decay rates of the moving averages of the gradients and of their squares."""
    eps: float = Field(1e-8, gt=0)
    """Term added to the denominator for numerical stability."""
    weight_decay: float = Field(1e-4, ge=0)
    """Weight decay. Each step shrinks the weights by this fraction times the learning rate."""
    clip_grad_norm: float = Field(1.0, gt=0)
    """Maximum gradient norm. Larger gradients are scaled down to it."""
    muon: bool = Field(False, exclude_if=lambda muon: not muon)
    """Use the Muon optimizer for matrices with up to 65,536 entries. This is meant for small models, and does not work
    with the strategy ``fsdp``."""


class TrainConfig(Section):
    """The settings that ``faceloom train`` reads from ``--config`` and ``--set``."""

    part: ClassVar[str] = "train"

    seed: int = 0
    """Seed for the order of the samples, and for their noise, timesteps and dropout."""
    dtype: Literal["fp32", "bf16"] = "bf16"
    """Precision in which the model computes. Trained parameters, accumulated gradients, the loss and the noise are
    always float32. If you do not set this, a new run uses ``fp32`` on GPUs below compute capability 8.0, such as the T4
    and V100."""
    model: ModelConfig = ModelConfig()
    lora: LoraConfig = Field(LoraConfig(), exclude_if=lambda lora: not lora.rank)
    codec: CodecConfig = CodecConfig(codec="vae")
    """The codec with which the latents were encoded. A layer that was encoded with a different codec is an error."""
    data: DataConfig = DataConfig()
    reference: ReferenceConfig = ReferenceConfig()
    weight: WeightConfig = WeightConfig()
    stages: tuple[StageConfig, ...] = Field(min_length=1)
    batch: BatchConfig = BatchConfig()
    optimizer: OptimizerConfig = OptimizerConfig()
    parallel: ParallelConfig = ParallelConfig()
    checkpoint: CheckpointConfig = CheckpointConfig()
    metrics: MetricsConfig = MetricsConfig()
    validation: ValidationConfig = ValidationConfig()
    ema: EmaConfig = EmaConfig()

    @model_validator(mode="after")
    def _check_compatible_settings(self) -> "TrainConfig":
        """Reject duplicate stage names, ``data.reorder`` without the codec ``pixels``, and Muon together with FSDP."""
        names = [stage.name for stage in self.stages]
        if len(set(names)) < len(names):
            raise ValueError(f"two stages have the same name: {', '.join(names)}")
        if self.data.reorder and self.codec.codec != "pixels":
            raise ValueError("data.reorder works only with codec.codec=pixels; turn it off")
        if self.optimizer.muon and any(stage.strategy == "fsdp" for stage in self.stages):
            raise ValueError(
                "optimizer.muon does not work with sharded parameters; turn it off, or use the strategy ddp in every stage"
            )
        return self

    @model_validator(mode="after")
    def _check_preview(self) -> "TrainConfig":
        """Require all the settings that the preview needs, if either the model or the data is set up for it."""
        requirements = {
            "model.scratch.preview=true": self.model.scratch.preview,
            "data.face_tokens=none": self.data.is_for_preview,
            "codec.codec=pixels": self.codec.codec == "pixels",
            "weight.variant=landmarks": self.weight.variant == "landmarks",
            "data.shrink=1 without data.reorder or data.keep_shrunk": self.data.shrink == 1
            and not (self.data.reorder or self.data.keep_shrunk),
            "the stored reference without noise": not self.reference.of_pixels,
            "rendered landmarks without dropout": all(
                stage.landmarks == "rendered" and not stage.landmark_dropout for stage in self.stages
            ),
        }
        is_preview = self.model.scratch.preview or self.model.scratch.warp or self.data.is_for_preview
        if is_preview and not all(requirements.values()):
            unmet_requirements = ", ".join(requirement for requirement, is_met in requirements.items() if not is_met)
            raise ValueError(f"the preview needs {unmet_requirements}, as in: {Suggestion.TRAIN_PREVIEW.format()}")
        return self

    @property
    def deciding(self) -> dict[str, object]:
        """The settings that determine the trained weights, without those that only affect execution and monitoring."""
        return self.model_dump(
            mode="json",
            exclude={
                "codec": {"device", "slicing"},
                "data": {"threads", "prefetch_mib", "cache", "cache_mib"},
                "batch": {"micro"},
                "parallel": True,
                "checkpoint": True,
                "metrics": True,
                "validation": True,
            },
        )
