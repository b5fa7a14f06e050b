"""The configuration of ``faceloom encode`` and ``faceloom train``, with one section per concern.

``encode`` computes the latents of a dataset's samples, and ``train`` trains on them. The settings use these terms:

- A *codec* turns frames into latents and back. It is CogVideoX's VAE, or the model-free ``pixels``.
- A *layer* of a dataset is a group of fields with its own tar files, such as the latents. A *part* is the files of one
  group of clips.
- A *cell* is one spatial position of a latent frame, and *moments* are the stored mean and, for a VAE, log-variance of
  latents.
- The *guider* is the part of the model that encodes drawings of facial landmarks.
- *Face tokens* are the embedding of the face, which replaces CogVideoX's text embedding.
- A *stage* is a phase of training with its own trained parameters. Stages are listed in the configuration, not in code.
- The *release* is SkyReels-A1's published weights and inference code.
- A *stand-in* is a small model for trying out training on CPUs. The *preview* is one that learns only how lips and eyes
  move.

In the code, a section's ``part`` is something else: the key under which a configuration file holds the settings of that
command. A field with ``exclude_if`` is omitted from the stored configuration while the condition holds, as it does for
the default. "Eq. 7" and "the paper" refer to SkyReels-A1's paper.
"""

import re
from typing import ClassVar, Literal

from pydantic import Field, field_validator, model_validator

from faceloom.config import Section
from faceloom.host.device import Device
from faceloom.runtime.workers import WorkersConfig
from faceloom.shards._reading.motion_weight import Variant
from faceloom.shards.cache import CACHE_MIB
from faceloom.shards.schema import LATENT_HEIGHT, LATENT_WIDTH

SCRATCH = "scratch"
"""The value of ``model.init`` that asks for random initial weights."""

FaceTokens = Literal[729, 81, 9, 1]
"""Number of face tokens that a model sees: all 729, or the means over squares of 3×3, 9×9 or 27×27 patches."""


class ScratchConfig(Section):
    """Sizes of a transformer without pretrained weights; used only with ``model.init: scratch``.

    Such a model is a stand-in. It shows on a small machine that training works, but it is too small to draw good pictures.
    """

    num_layers: int = Field(4, ge=1)
    """Transformer blocks."""
    num_attention_heads: int = Field(4, ge=1)
    """Attention heads per block."""
    attention_head_dim: int = Field(32, ge=16, multiple_of=16)
    """Channels per head. The rotary embedding uses a quarter of them for time and three eighths each for height and width."""
    time_embed_dim: int = Field(128, ge=1)
    """Size of the timestep embedding."""
    text_embed_dim: int = Field(128, ge=1)
    """Channels of the face projector's output tokens. The real model has 4096, the size of the T5 embeddings they replace."""
    face_tokens: FaceTokens = 729
    """Number of face tokens. With fewer than 729, each token is the mean over a square of patches. On a small latent grid,
    729 tokens would take most of the computing time."""
    guider_channels: int = Field(0, ge=0, multiple_of=4, exclude_if=lambda channels: not channels)
    """Width of a small convolutional encoder in the guider of the codec ``pixels``. 0: none. Without it, a cell sees only its
    own piece of a drawn line."""
    snr_shift: float = Field(1.0, gt=0, exclude_if=lambda shift: shift == 1.0)
    """The schedule's ``snr_shift_scale``. With more noise, the model has to use its inputs sooner."""
    preview: bool = Field(False, exclude_if=lambda preview: not preview)
    """The model of ``--config preview``, which moves the portrait's own pixels, and learns only how lips and eyes move."""
    warp: bool = Field(False, exclude_if=lambda warp: not warp)
    """With ``preview``, train the demo's warp model instead. A geometric warp moves its lips, and only the strength of that
    warp is learned, so this model cannot show whether a dataset teaches lip motion."""


class ModelConfig(Section):
    """The weights that training starts from."""

    init: str = "THUDM/CogVideoX-5b-I2V"
    """A folder, or the id of a model in the local Hugging Face cache: CogVideoX-5B-I2V, the release of SkyReels-A1, or a
    folder written by ``faceloom export``. Faceloom recognises which one it is by its tensors. ``scratch``: random weights, in
    the sizes of ``model.scratch``. CogVideoX-5B-I2V, of ``THUDM`` or ``zai-org``, is fetched on first use."""
    guider: str | None = None
    """Folder of the autoencoder whose encoder the landmark guider starts from, or a folder that contains ``pose_guider/``,
    ``guider/`` or ``vae/``. Default: the guider of ``model.init``, or the codec's VAE if ``model.init`` has none."""
    scratch: ScratchConfig = ScratchConfig()
    seed: int = 0
    """Seed of the weights that no checkpoint provides: the face projector's first layer when training starts from CogVideoX,
    a new adapter, and all weights with ``scratch``."""

    @model_validator(mode="after")
    def _check_init(self) -> "ModelConfig":
        """Reject an empty ``init``."""
        if not self.init:
            raise ValueError("init must name a folder, a model in the Hugging Face cache, or scratch")
        return self


class LoraConfig(Section):
    """A low-rank adapter (LoRA) in the transformer, which is trained in place of the model's own weights."""

    rank: int = Field(0, ge=0)
    """Rank of the change that the adapter makes to each layer. 0: no adapter. ``--config lora`` sets it, with a stage that
    trains the adapter."""
    alpha: int | None = Field(None, ge=1)
    """The change is multiplied by ``alpha`` / ``rank``. Default: the rank."""
    targets: tuple[str, ...] = Field(("to_q", "to_k", "to_v", "to_out.0"), min_length=1)
    """The layers to adapt, by the ends of their names. The default is attention; ``ff.net.0.proj`` and ``ff.net.2`` are the
    feed-forward layers."""


class CodecConfig(Section):
    """Which codec encodes, and how. All settings except ``slicing`` and ``device`` affect the latents."""

    codec: Literal["pixels", "vae"] = "pixels"
    """``pixels``: a thumbnail video, computed without a network. ``vae``: CogVideoX's autoencoder, as SkyReels-A1 uses it."""
    vae_model: str = "THUDM/CogVideoX-5b-I2V"
    """A folder with the VAE, a folder with a pipeline that contains ``vae/``, or the id of a pipeline on the Hugging Face
    hub, whose VAE every node fetches on first use. ``THUDM`` and ``zai-org`` name the same CogVideoX-5B-I2V."""
    dtype: Literal["fp32", "bf16"] = "bf16"
    """Precision in which the VAE computes. Latents are always stored as bfloat16. Unless you set it, a new layer or run
    takes ``fp32`` on GPUs below compute capability 8.0."""
    tiling: bool = False
    """Encode overlapping tiles and blend them. This takes less memory, and the latents differ slightly."""
    slicing: bool = False
    """Encode the videos of a batch one at a time. This has no effect, because Faceloom encodes one video at a time anyway."""
    device: Device = "auto"
    """``auto`` uses a GPU if torch finds one."""


Layout = Literal["contiguous49", "ref1+48"]
"""Which 49 frames are encoded. ``contiguous49``: the frames of the sample. ``ref1+48``: its reference frame, then frames 1 to
48. SkyReels-A1's inference feeds landmarks in this second way, with those of the reference frame in the style ``a1_2d``."""


class RenderConfig(Section):
    """How landmarks are drawn before they are encoded."""

    mode: Literal["self", "first", "relative", "animate"] = "self"
    """``self``: each frame's face where it is. ``first``: the same with frame 0 as the reference, as when a portrait is
    animated. ``relative``: the motion of the face applied to the sample's own reference frame, whose head position and size
    are kept. ``animate``: the same with frame 0 as the reference. The last two draw beside a face that moves."""
    style: Literal["a1_3d", "a1_2d", "fye"] = "a1_3d"
    """Drawing style. ``a1_3d``: SkyReels-A1's for the driving video. ``a1_2d``: its style for the portrait. ``fye``: the
    style of Follow-Your-Emoji."""

    @property
    def _starts_at_reference(self) -> bool:
        """Whether frame 0 serves as the reference, instead of the frame that curation chose."""
        return self.mode in ("first", "animate")

    @property
    def _has_head_translation(self) -> bool:
        """Whether the drawn head moves across the frame, instead of keeping the reference's position and size."""
        return self.mode in ("self", "first")


class EncodeRunConfig(WorkersConfig):
    """Workers of the run on Ray, and their memory. With the codec ``vae``, ``threads`` is part of the layer's fingerprint."""

    held_mib: int = Field(4096, ge=1)
    """Memory for latents that are being encoded or wait to be written. When it is full, the run finishes the parts it has
    started before it starts another."""


class EncodeConfig(Section):
    """What ``faceloom encode`` reads from ``--config`` and ``--set``."""

    part: ClassVar[str] = "encode"

    codec: CodecConfig = CodecConfig()
    landmarks: RenderConfig = RenderConfig()
    layout: Layout = "contiguous49"
    """Which 49 frames are encoded. ``contiguous49``: the frames of the sample. ``ref1+48``: its reference frame, then frames
    1 to 48."""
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
    """Which data are read, and how."""

    layer: str = "latents"
    """The layer that holds the latents, as given to ``faceloom encode --layer``."""
    layout: Layout = "contiguous49"
    """The layout that the layer was encoded with. If you do not set it, it is read from the layer; if you do, any other is
    refused."""
    face_tokens: Literal["siglip", "patches", "none"] = "siglip"
    """The encoder that the face tokens must come from. ``patches`` are pixels instead of an embedding, for trials without
    SigLIP. ``none`` is for the preview."""
    shrink: Literal[1, 3, 5, 15] = 1
    """Make the latent cells this many times as wide and high, for machines without a GPU. Works only with the codec
    ``pixels``. The 60×90 cells become 20×30, 12×18 or 4×6."""
    keep_shrunk: bool = Field(False, exclude_if=lambda keep: not keep)
    """With ``shrink``: shrink the drawings too, and keep up to 1 GiB of shrunk batches in memory. This pays if
    ``batch.micro`` is 1."""
    reorder: bool = Field(False, exclude_if=lambda reorder: not reorder)
    """Play each sample from a random latent frame, forwards or backwards, so that a stand-in cannot learn a few clips by
    heart. Works only with the codec ``pixels``."""
    threads: int = Field(2, ge=1)
    """Threads that read samples, per rank; four times as many for remote datasets. One more prepares the batches."""
    prefetch_mib: int = Field(512, ge=1)
    """Memory for samples that are read ahead, per rank."""
    cache: str | None = None
    """Folder on a disk of each node for what it has fetched of remote datasets. All ranks of the node share it. By
    default ``faceloom-<user id>/shards`` in the system's folder for temporary files (``TMPDIR``)."""
    cache_mib: int = Field(CACHE_MIB, ge=1)
    """Size in MiB that this folder may reach. Samples are kept for later epochs if all tars of their dataset would fit."""
    max_damaged_share: float = Field(0.001, ge=0, le=1)
    """A damaged sample is logged and replaced by another. If more than this share of the samples is damaged, the run ends."""

    @property
    def grid(self) -> tuple[int, int]:
        """Height and width (h, w) of the latents that the model sees."""
        return LATENT_HEIGHT // self.shrink, LATENT_WIDTH // self.shrink

    @property
    def _is_for_preview(self) -> bool:
        """Whether the data is read for the preview model, which uses no face tokens."""
        return self.face_tokens == "none"


class ReferenceConfig(Section):
    """The reference image: the picture to be animated."""

    frame: Literal["stored", "first", "random_in_clip"] = "stored"
    """``stored``: the frame whose moments the layer holds; curation chose it at random, but in the landmark modes ``first``
    and ``animate`` it is frame 0. ``first``: frame 0.
    ``random_in_clip``: a new random frame each time the sample is seen. The last two decode the sample's video
    during training. A sample holds only its 49 frames, so the reference cannot come from elsewhere in the track."""
    noise: bool = False
    """Add Gaussian noise to the pixels before encoding, with ln σ ~ N(−3, 0.5) for values in [−1, 1], as CogVideoX's
    image-to-video fine-tuning does. The image is then encoded during training. SkyReels-A1's inference uses a clean image."""
    dropout: float = Field(0.05, ge=0, le=1)
    """Share of samples whose reference latent is set to zero. 0.05 is the value of CogVideoX's image-to-video fine-tuning."""

    @property
    def of_pixels(self) -> bool:
        """Whether references are encoded during training instead of read from the layer."""
        return self.noise or self.frame != "stored"


class WeightConfig(Section):
    """The face-aware loss weight (SkyReels-A1 Eq. 7); see :func:`faceloom.shards._reading.motion_weight.motion_weight`."""

    variant: Literal[Variant, "landmarks"] = "norm"
    """How optical flow is scaled before Eq. 7 turns it into a weight. ``norm``: by its 99.5th percentile in the clip.
    ``norm_frame``: by the maximum of each latent frame. ``literal``: not at all, as Eq. 7 is printed; every weight is then 1.
    ``delta``: as ``norm``, with δ = 1. ``face``: as ``delta``, but only on the face. ``landmarks`` needs no flow: mouth and
    eyes count 20 times as much as the rest, and black bars not at all."""
    delta: float | None = Field(None, gt=0, le=1)
    """δ of Eq. 7: weights range from 1 to 1 + δ. Default: 0.5 as in the paper, but 1 for the variants ``delta`` and ``face``.
    """

    @model_validator(mode="after")
    def _check_delta(self) -> "WeightConfig":
        """Reject a ``delta`` for the variant ``landmarks``, which does not use it."""
        if self.variant == "landmarks" and self.delta is not None:
            raise ValueError("the variant landmarks has no delta; leave it out")
        return self


class ParallelConfig(Section):
    """The processes of a run, and options that save memory or time in each of them."""

    replicas: int = Field(1, ge=1)
    """Number of groups of ranks that each hold a whole model; only for stages with the strategy ``fsdp``. 1 spreads one model
    over all ranks. Set it to the number of nodes to keep the traffic between shards inside each node (HSDP)."""
    activation_checkpointing: bool | Literal["selective", "auto"] = True
    """Keep only the inputs of each block for the backward pass, and recompute the rest. Steps take a third longer and need a
    fraction of the memory. ``selective`` also keeps the output of attention, which halves what the blocks recompute.
    With ``auto``, each stage keeps what fits its GPUs, attention first. The weights are the same under every choice."""
    memory_share: float = Field(0.85, ge=0, le=1, exclude_if=lambda share: share == 0.85)
    """Share of the free GPU memory that ``auto`` fills; the rest is for NCCL, workspaces and fragmentation."""
    compile: bool = False
    """Compile each block with ``torch.compile``. The first step then takes minutes, and later steps are faster."""
    init_timeout_s: float = Field(300.0, gt=0)
    """Seconds that the ranks wait for each other at the start."""
    wait_s: float = Field(3600.0, gt=0)
    """With ``--ray``: seconds that the run waits for room in the cluster, at the start and after it lost a node."""
    step_timeout_s: float = Field(600.0, gt=0)
    """Seconds that a rank may take for a micro-batch. After that, the run ends and the message names the rank."""


class CheckpointConfig(Section):
    """When checkpoints are written, and how many are kept."""

    every: int = Field(200, ge=1)
    """Optimizer steps between checkpoints."""
    every_s: float = Field(1800.0, gt=0, exclude_if=lambda seconds: seconds == 1800.0)
    """Also save after a step that ends this many seconds or more after the last checkpoint. Such a checkpoint does not count
    towards ``keep``, and the next one replaces it. The same holds for the checkpoint of a stop."""
    keep: int = Field(3, ge=2)
    """How many of the newest checkpoints are kept, besides the last of each stage. At least 2, so that one is left if the
    disk damages the other."""
    asynchronous: bool = True
    """Continue training while the checkpoint is written from a copy in host memory, which is as large as the checkpoint."""


class MetricsConfig(Section):
    """Where a run reports its metrics, besides ``metrics.jsonl`` and the terminal, which always get them."""

    every: int = Field(10, ge=1)
    """Steps between reports. A report covers all steps since the last one. The last step of a stage is always reported."""
    every_s: float = Field(60.0, gt=0, exclude_if=lambda seconds: seconds == 60.0)
    """Also report as soon as the steps since the last report have taken this many seconds."""
    tensorboard: bool = True
    """Write event files for ``tensorboard --logdir RUN/tensorboard``."""
    wandb: str | None = None
    """Also report to this project at Weights & Biases. Needs the package ``wandb``, which is not installed by default."""


class ValidationConfig(Section):
    """What is measured on held-out clips, before the first step and at regular intervals."""

    every: int = Field(200, ge=1)
    """Steps between validations. The run also validates before its first step, and early and at the end of each stage."""
    samples: int = Field(16, ge=1)
    """Number of held-out clips whose loss is measured, starting with the first. If there are fewer, all are used."""
    timesteps: tuple[int, ...] = (100, 300, 500, 700, 900)
    """Timesteps at which the loss is measured, from 0 (no noise) to 999 (only noise). The noise is the same every time."""
    videos: int = Field(2, ge=0)
    """Number of held-out clips that are also generated from noise, written next to the true clips, and scored.
    One more video is driven by another person. 0: none."""
    video_steps: int = Field(10, ge=1, le=1000)
    """DDIM steps per video. SkyReels-A1's inference code uses 10."""
    guidance: float = Field(3.0, ge=1)
    """Classifier-free guidance of the face in videos. 1 turns it off. SkyReels-A1's inference code uses 3."""

    @field_validator("timesteps")
    @classmethod
    def _check_timesteps(cls, timesteps: tuple[int, ...]) -> tuple[int, ...]:
        """Require at least one timestep, all distinct and from 0 to 999."""
        if not timesteps or min(timesteps) < 0 or max(timesteps) > 999 or len(set(timesteps)) < len(timesteps):
            raise ValueError(f"must be different numbers from 0 to 999, not {list(timesteps)}")
        return timesteps


class EmaConfig(Section):
    """An exponential moving average of the trained parameters, kept in addition to them."""

    decay: float = Field(0.0, ge=0, lt=1)
    """Share of the old average that each step keeps, such as 0.9999. 0 keeps no average. Validation uses the average, and the
    next stage starts from it."""


class StageConfig(Section):
    """One stage: what it trains, for how long, and on which input."""

    name: str = Field(pattern=r"[a-z][a-z0-9_]*")
    """Name of the stage in reports and in ``--set stages.NAME.steps=…``."""
    steps: int = Field(ge=1)
    """Optimizer steps."""
    lr: float = Field(gt=0)
    """Learning rate after the ``warmup_steps``. It stays constant until the last ``decay_share`` of the steps."""
    warmup_steps: int = Field(0, ge=0)
    """Steps at the start during which the learning rate rises linearly."""
    decay_share: float = Field(0.0, ge=0, le=1)
    """Share of the steps, at the end, during which the learning rate falls linearly towards 0. The paper names no decay."""
    trainable: tuple[str, ...] = Field(min_length=1)
    """Regular expressions. A parameter is trained if one of them matches the beginning of its name."""
    landmarks: Literal["cached", "rendered"] = "cached"
    """``cached``: landmark latents from the dataset's layer. ``rendered``: drawings that the landmark guider encodes during
    training. A stage that trains the guider needs ``rendered``."""
    face_dropout: float = Field(0.1, ge=0, le=1)
    """Share of samples whose face tokens are set to zero, for classifier-free guidance."""
    landmark_dropout: float = Field(0.0, ge=0, le=1)
    """Share of samples whose landmark latents are set to zero."""
    strategy: Literal["ddp", "fsdp"] = "ddp"
    """``ddp``: every GPU holds the whole model; for stages that train a small part of it. ``fsdp``: parameters, gradients and
    optimizer state are sharded over the GPUs."""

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
    """How many samples an optimizer step takes, and how many a rank processes at a time."""

    size: int = Field(512, ge=1)
    """Samples per optimizer step, over all ranks."""
    micro: int = Field(1, ge=1)
    """Samples that a rank processes at a time. Their gradients are added up until the step is complete."""


class OptimizerConfig(Section):
    """AdamW."""

    betas: tuple[float, float] = (0.9, 0.95)
    """Decay rates of the moving averages of the gradients and of their squares."""
    eps: float = Field(1e-8, gt=0)
    """Keeps the step finite where gradients vanish."""
    weight_decay: float = Field(1e-4, ge=0)
    """Each step reduces the weights by this share times the learning rate."""
    clip_grad_norm: float = Field(1.0, gt=0)
    """Largest norm of the gradient. Larger gradients are scaled down to it."""
    muon: bool = Field(False, exclude_if=lambda muon: not muon)
    """Train matrices of up to 65,536 entries with Muon. For stand-in models, and not with the strategy ``fsdp``."""


class TrainConfig(Section):
    """What ``faceloom train`` reads from ``--config`` and ``--set``."""

    part: ClassVar[str] = "train"

    seed: int = 0
    """Seed of the order of the samples, and of everything that is drawn at random for them."""
    dtype: Literal["fp32", "bf16"] = "bf16"
    """Precision in which the model computes. Trained parameters, summed gradients, loss and noise are always float32.
    Unless you set it, a new run takes ``fp32`` on GPUs below compute capability 8.0, such as the T4 and V100."""
    model: ModelConfig = ModelConfig()
    lora: LoraConfig = Field(LoraConfig(), exclude_if=lambda lora: not lora.rank)
    codec: CodecConfig = CodecConfig(codec="vae")
    """The codec that the latents were encoded with; any other is refused."""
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
            raise ValueError("data.reorder works only with the codec pixels; turn it off")
        if self.optimizer.muon and any(stage.strategy == "fsdp" for stage in self.stages):
            raise ValueError("optimizer.muon needs whole matrices; turn it off, or give every stage the strategy ddp")
        return self

    @model_validator(mode="after")
    def _check_preview(self) -> "TrainConfig":
        """Require all the settings that the preview needs, if either the model or the data is set up for it."""
        requirements = {
            "model.scratch.preview=true": self.model.scratch.preview,
            "data.face_tokens=none": self.data._is_for_preview,
            "codec.codec=pixels": self.codec.codec == "pixels",
            "weight.variant=landmarks": self.weight.variant == "landmarks",
            "whole samples in their order": self.data.shrink == 1 and not (self.data.reorder or self.data.keep_shrunk),
            "the stored reference without noise": not self.reference.of_pixels,
            "rendered landmarks without dropout": all(
                stage.landmarks == "rendered" and not stage.landmark_dropout for stage in self.stages
            ),
        }
        is_preview = self.model.scratch.preview or self.model.scratch.warp or self.data._is_for_preview
        if is_preview and not all(requirements.values()):
            unmet_requirements = ", ".join(requirement for requirement, is_met in requirements.items() if not is_met)
            raise ValueError(f"the preview needs {unmet_requirements}, as in --config preview")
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
