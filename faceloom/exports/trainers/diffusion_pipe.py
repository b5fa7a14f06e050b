"""Support for the trainer diffusion-pipe, whose ``dataset.toml`` lists folders and buckets, and whose ``train.toml``
refers to that file.

This module generates both files and the README's instructions for an export, and reads existing configurations for
``--check``.

A target accepts lengths of ``step * n + remainder`` frames from ``min_frames`` on.
"""

import math
import tomllib
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from faceloom.errors import UserError
from faceloom.exports.checks.configurations import TrainerVideoFolder, list_folders
from faceloom.exports.checks.listing import Listing
from faceloom.exports.relocate_script import Move, quote
from faceloom.exports.stills import IMAGES
from faceloom.exports.storage import get_trainer_path
from faceloom.exports.targets.contents import DATASET_TOML, TRAIN_TOML, ExportContents
from faceloom.exports.targets.frames import Lengths
from faceloom.exports.targets.loader import (
    ANY,
    AS_STILL_EFFECT,
    AT_START,
    NO_AUDIO_EFFECT,
    REPEATED_FRAMES_EFFECT,
    Loader,
)
from faceloom.exports.targets.readme import describe_disk, describe_run, format_code_block
from faceloom.exports.targets.rows import Fault
from faceloom.exports.targets.sizes import area, format_sizes
from faceloom.exports.targets.still_buckets import choose_buckets
from faceloom.exports.targets.target import Target
from faceloom.exports.targets.trainer import TrainerAdapter
from faceloom.exports.trainers import models
from faceloom.record_types import Size
from faceloom.storage.urls import is_remote


class _DiffusionPipeAdapter(TrainerAdapter):
    """The hooks for diffusion-pipe."""

    buckets_by_shape = True

    def validate_buckets(self, lengths: Lengths, sizes: Collection[Size]) -> None:
        """Raise :class:`UserError` if there are several lengths, and no single ``resolutions`` value reproduces all
        sizes.
        """
        if len(lengths) > 1 and not _find_resolution(sizes):
            raise UserError(
                f"--size {format_sizes(sizes)}: with several lengths, diffusion-pipe scales all sizes to the same "
                "area, which would change these; pass a single size, 480p or 720p, or use a single length"
            )

    def advise(self, target: Target, out: Path, sizes: Collection[Size]) -> Iterator[str]:
        """Yield a reminder to set the paths of the weights in ``train.toml``."""
        yield f"set the paths of the model weights in {(get_trainer_path(out) if is_remote(out) else out) / TRAIN_TOML}"

    def read_configuration(self, path: Path, target: Target, asked: Lengths | None, move: Move) -> Iterator[Listing]:
        """Return the rows that diffusion-pipe would read with a dataset or training configuration, and the faults of
        that file.
        """
        return list_folders(path, _read_folders(path, target, move), target, asked, move)


DIFFUSION_PIPE = Loader(
    on_broken_row="skips it",
    on_short_video="skips it, or puts it in a shorter bucket",
    videos=ANY.videos | {".m4v", ".mpg", ".mpeg", ".ts", ".mts", ".3gp"},
    caption_suffix=".txt",
    on_low_fps=REPEATED_FRAMES_EFFECT,
    counts_time=True,
    images=f"{AS_STILL_EFFECT} if it has a caption and a bucket",
    skips=frozenset({".txt", ".npz", ".json", ".parquet", ".bak", ".db"}),
    all_captions="captions.json",
    settings="diffusion-pipe",
    several_lengths=True,
    trainer=_DiffusionPipeAdapter(),
)
"""How diffusion-pipe reads data for a model without audio."""
DIFFUSION_PIPE_AUDIO = replace(DIFFUSION_PIPE, on_missing_audio=NO_AUDIO_EFFECT, short_sound="pads it with silence")
"""How diffusion-pipe reads data for a model that is trained on audio."""


def _find_resolution(sizes: Collection[Size]) -> int | None:
    """Return a resolution from which diffusion-pipe derives exactly these sizes, given their aspect ratios, or None if
    none is found.

    A resolution is the side of a square with the buckets' area.
    """

    def compute_bucket_size(side: int, ratio: float) -> Size:
        width = math.sqrt(side**2 * ratio)
        return round(width / 16) * 16, round(side**2 / width / 16) * 16

    # Try the sides within 16 px of the mean area's, nearest first. Like the trainer, round aspect ratios to three
    # decimals, and sides to multiples of 16.
    mean_side = round(math.sqrt(sum(map(area, sizes)) / len(sizes)))
    candidate_sides = sorted(range(mean_side - 16, mean_side + 17), key=lambda side: abs(side - mean_side))
    return next(
        (
            side
            for side in candidate_sides
            if all(compute_bucket_size(side, round(w / h, 3)) == (w, h) for w, h in sizes)
        ),
        None,
    )


def _format_bucket_settings(export: ExportContents) -> str:
    """Return the lines of ``dataset.toml`` that give the clips a bucket for each size and length."""
    # The trainer sorts the aspect ratios of size_buckets, but not the buckets, and then picks a bucket by the index of
    # its ratio. So the buckets must already be in that order.
    sizes = sorted(export.sizes, key=lambda size: size[0] / size[1])

    # The comments below must not be reworded: an export's file counts as edited if it differs from this text.
    if len(export.lengths) == 1:
        return (
            "# Keep these in order from upright to landscape, or the trainer crops clips to the wrong ones.\n"
            f"size_buckets = {[[*size, export.frames] for size in sizes]}"
        )
    return (
        "# These give the sizes of the clips. With size_buckets, the trainer would leave out the shorter clips.\n"
        f"resolutions = [{_find_resolution(sizes)}]\nenable_ar_bucket = true\n"
        f"ar_buckets = {[list(size) for size in sizes]}\nframe_buckets = {list(export.lengths)}"
    )


@dataclass(frozen=True)
class _TrainingRecipe:
    """The model-specific settings of diffusion-pipe. Calling it generates the configuration files.

    Attributes:
        trainings: Maps the file name of each training configuration to the text of its section ``[model]``.
        swapped: The value of ``blocks_to_swap`` with which the trainer's authors claim that 24 GB of GPU memory suffice.
        claim: The setup for which they claim that.
        lora_gb: The size of one LoRA in GB, or None if it is unknown.
    """

    trainings: Mapping[str, str]
    swapped: int
    claim: str
    lora_gb: float | None = None

    def __call__(self, export: ExportContents) -> Mapping[str, str]:
        """Return the text of ``dataset.toml`` and of each training configuration, keyed by file name."""
        directory_template = "[[directory]]\npath = {}\nnum_repeats = 1\n"
        sections = []
        if export.has_clips:
            sections += [_format_bucket_settings(export) + "\n", directory_template.format(quote(export.videos))]
        if buckets := [[*size, 1] for size in choose_buckets(export.stills, export.multiple)]:
            sections.append(directory_template.format(quote(export.out / IMAGES)) + f"size_buckets = {buckets}\n")
        return {DATASET_TOML: "\n".join(sections)} | {
            name: self._render_training_config(export, name) for name in self.trainings
        }

    def guide(self, export: ExportContents) -> str:
        """Return the README's instructions, with one command for each training configuration."""
        memory_note = (
            "The memory requirement for these clips is unknown. According to the trainer's authors, the settings in "
            f"the last row need 24 GB for {self.claim}."
        )
        changes_by_gpu_gb = {
            80: "nothing",
            48: 'set `activation_checkpointing = "unsloth"`',
            24: f"the same as for 48 GB, and also set `blocks_to_swap = {self.swapped}`",
        }
        resume_note = (
            "The trainer saves its state every 30 minutes. To resume, append `--resume_from_checkpoint` to the command."
        )
        # A state is saved 48 times a day. It holds the LoRA and three optimiser buffers of the same size.
        daily_growth_text = f", which add {48 * 4 * self.lora_gb:.0f} GB per day" if self.lora_gb else ""
        states_warning = (
            f"**The trainer never deletes its saved states{daily_growth_text}.** Delete all `global_step*` folders "
            "except the last two."
        )
        return (
            (
                f"Set the paths of the model weights in `{'` and `'.join(self.trainings)}`. Then run the "
                "following in a checkout of https://github.com/tdrussell/diffusion-pipe (tried at commit "
                "8f83dbf):"
            )
            + format_code_block(
                *(f"deepspeed --num_gpus=1 train.py --deepspeed --config $EXPORT/{name}" for name in self.trainings)
            )
            + f"{models.BOTH_EXPERTS_NOTE}\n\n" * (len(self.trainings) > 1)
            + describe_run(export, memory_note, changes_by_gpu_gb, resume_note)
            + describe_disk(export, self.lora_gb, states_warning)
        )

    def _render_training_config(self, export: ExportContents, name: str) -> str:
        """Return the text of the training configuration with this file name.

        Each one has its own output folder, because the trainer resumes the latest run in that folder.
        """
        # Without a shift, the high-noise expert's timesteps end at 0.976, below the first steps of Wan's inference.
        shift_line = "shift = 12\n" * (name == _HIGH_NOISE_TOML)
        return f"""\
dataset = {quote(export.out / DATASET_TOML)}
output_dir = "{Path(name).stem.replace("train", "output")}"
epochs = 1000  # max_steps ends the run earlier
max_steps = {export.steps}
save_every_n_steps = {export.save_steps}
checkpoint_every_n_minutes = 30
# The batch size is the number of GPUs times these two values.
# The trainer skips the clips of a bucket that do not fill a whole batch.
micro_batch_size_per_gpu = 1
gradient_accumulation_steps = 1
pipeline_stages = 1
gradient_clipping = 1.0
activation_checkpointing = true

# Set the paths to your model weights.
[model]
dtype = "bfloat16"
{self.trainings[name]}{shift_line}
[adapter]
type = "lora"
rank = 32
dtype = "bfloat16"

[optimizer]
type = "adamw_optimi"
lr = 0.0001
"""


_HIGH_NOISE_TOML = "train_high.toml"
"""The file name of the training configuration for Wan 2.2's high-noise expert."""
_WAN_EXPERT_MODEL = """\
type = "wan"
ckpt_path = "models/Wan2.2-T2V-A14B"
transformer_path = "models/Wan2.2-T2V-A14B/{}_noise_model"
transformer_dtype = "float8"
min_t = {}
max_t = {}
"""
"""A template of the section ``[model]``, to be filled with the expert's name and its lowest and highest timestep."""
_H3_MODEL = """\
type = "minimax_h3"
diffusion_model = "models/minimax_h3_fl2va_pruned_int8_convrot.safetensors"
vae = "models/minimax_h3_video_vae_fp16.safetensors"
audio_vae = "models/minimax_h3_audio_vae_fp32.safetensors"
text_encoders = [{path = "models/qwen3vl_32b_minimax_h3_int8_convrot.safetensors", type = "minimax"}]
timestep_sample_method = "uniform"
shift = 8
cfg = 4
"""
_WAN = _TrainingRecipe(
    {
        TRAIN_TOML: _WAN_EXPERT_MODEL.format("low", 0.0, 0.875),
        _HIGH_NOISE_TOML: _WAN_EXPERT_MODEL.format("high", 0.875, 1.0),
    },
    32,
    "512×512×81, with the optimizer `AdamW8bitKahan`",
    models.WAN_LORA_GB,
)
_H3 = _TrainingRecipe({TRAIN_TOML: _H3_MODEL}, 48, "their own example")


def _read_folders(path: Path, target: Target, move: Move) -> Iterator[TrainerVideoFolder | Fault]:
    """Yield the data folders and the faults of a dataset configuration, or of the one that a training configuration
    refers to.
    """
    settings = tomllib.loads(path.read_text("utf-8"))
    if "dataset" in settings:  # This is a training configuration.
        dataset_path = Path(move.follow(settings["dataset"]))
        if not dataset_path.is_file():
            yield Fault(
                f"{dataset_path} does not exist (the current folder is {Path.cwd()})", AT_START, "use an absolute path"
            )
            return
        settings = tomllib.loads(dataset_path.read_text("utf-8"))

    for directory_settings in settings["directory"]:
        directory = settings | directory_settings
        buckets = _read_buckets(directory, target.multiple)
        if "size_buckets" in directory and _picks_wrong_buckets(buckets):
            remedy = (
                "list each aspect ratio once, from portrait to landscape, all with the same length; for several "
                "lengths, use frame_buckets"
            )
            yield Fault("size_buckets are not sorted by aspect ratio", "crops videos to the wrong buckets", remedy)
        elif "size_buckets" in directory and _ignores_some_buckets(buckets):
            remedy = "for several lengths, set resolutions, ar_buckets and frame_buckets instead"
            yield Fault(
                "size_buckets list an aspect ratio more than once", "never uses the last or the shorter buckets", remedy
            )

        # Buckets of one frame are for images. If there are no others, the fault is reported only if the folder turns
        # out to hold videos.
        if all(frames == 1 for *_, frames in buckets):
            remedy = f"add a bucket of {target.usual_frames} frames"
            fault = Fault("has no bucket of more than one frame", "skips every video", remedy)
            yield TrainerVideoFolder(Path(directory["path"]), target.loader, (1,), no_videos=fault)
            continue

        buckets = [bucket for bucket in buckets if bucket[2] > 1]
        if invalid_lengths := sorted({frames for _, _, frames in buckets if not target.accepts_frames(frames)}):
            yield Fault(
                f"has buckets of {', '.join(map(str, invalid_lengths))} frames",
                "rounds them down",
                f"use {target.lengths}",
            )
        loader = target.loader

        # With this setting off, a missing caption has the same effect as an empty one.
        if not directory.get("skip_empty_caption", True):
            loader = replace(loader, no_caption=loader.empty_caption)
        lengths = tuple(sorted({frames for *_, frames in buckets}))
        yield TrainerVideoFolder(Path(directory["path"]), loader, lengths, partial(_find_nearest_bucket_size, buckets))


def _read_buckets(directory: Mapping[str, Any], multiple: int) -> list[tuple[int, int, int]]:
    """Return the width, height and frame count of each bucket that a directory's settings define.

    Of several resolutions only the largest is used, because the trainer uses every video at each of them.

    Raises:
        ValueError: If a bucket's width, height or frame count is less than 1.
    """
    if "size_buckets" in directory:
        buckets = [(int(width), int(height), int(frames)) for width, height, frames in directory["size_buckets"]]
    else:
        side = max(
            math.sqrt(math.prod(resolution)) if isinstance(resolution, list) else resolution
            for resolution in directory["resolutions"]
        )
        if not directory.get("enable_ar_bucket"):
            ratios = [1.0]
        elif ar_buckets := directory.get("ar_buckets"):
            ratios = [aspect[0] / aspect[1] if isinstance(aspect, list) else aspect for aspect in ar_buckets]
        else:
            ratios = np.geomspace(directory["min_ar"], directory["max_ar"], directory["num_ar_buckets"]).tolist()
        buckets = [
            (
                round(side * ratio**0.5 / multiple) * multiple,
                round(side / ratio**0.5 / multiple) * multiple,
                int(frames),
            )
            for ratio in ratios
            for frames in directory.get("frame_buckets", [1])
        ]
    if any(min(bucket) < 1 for bucket in buckets):
        raise ValueError("a bucket is empty")
    return buckets


def _picks_wrong_buckets(buckets: Sequence[tuple[int, int, int]]) -> bool:
    """Return whether diffusion-pipe would put videos into the wrong ``size_buckets``.

    It sorts the buckets by length and their distinct aspect ratios by value, and then pairs the two lists by index.
    """
    longest_first = sorted(buckets, key=lambda bucket: -bucket[2])
    ratios = [round(width / height, 3) for width, height, _ in longest_first]
    pairs = zip(longest_first, ratios, sorted(set(ratios)), strict=False)
    return any(frames > 1 and ratio != paired_ratio for (_, _, frames), ratio, paired_ratio in pairs)


def _ignores_some_buckets(buckets: Sequence[tuple[int, int, int]]) -> bool:
    """Return whether diffusion-pipe would never use some video bucket, since it considers only as many as there are
    aspect ratios.
    """
    return sum(frames > 1 for *_, frames in buckets) > len({round(width / height, 3) for width, height, _ in buckets})


def _find_nearest_bucket_size(buckets: Sequence[tuple[int, int, int]], size: Size, frames: int) -> Size:
    """Return the size of the bucket with the nearest aspect ratio, among those for which the video has enough frames.

    If the video is too short for all buckets, all are considered. A tie goes to the longer bucket.
    """
    candidates = [bucket for bucket in buckets if bucket[2] <= frames] or buckets
    width, height, _ = min(
        candidates, key=lambda bucket: (abs(math.log(bucket[0] * size[1] / (bucket[1] * size[0]))), -bucket[2])
    )
    return width, height


_SHARED_TARGET_FIELDS: Mapping[str, Any] = {
    "arguments": "--config {out}/train.toml",
    "packed_caches": ("videos/cache", f"{IMAGES}/cache"),
}
TARGETS = {
    "diffusion-pipe": replace(
        models.WAN,
        loader=DIFFUSION_PIPE,
        recipe=_WAN,
        guide=_WAN.guide,
        **_SHARED_TARGET_FIELDS,
    ),
    "diffusion-pipe:h3": replace(
        models.H3,
        loader=DIFFUSION_PIPE_AUDIO,
        # The trainer rounds down to whole VAE chunks, so it would drop the last words of the model's native 17n + 5
        # frames.
        remainder=0,
        min_frames=17,
        typical_frames=136,
        recipe=_H3,
        guide=_H3.guide,
        **_SHARED_TARGET_FIELDS,
    ),
}
"""This trainer's targets, keyed by the name that ``--for`` accepts."""
