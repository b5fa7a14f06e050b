"""diffusion-pipe. ``dataset.toml`` has folders and buckets, and ``train.toml`` names it."""

import math
import tomllib
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from faceloom.errors import UserError
from faceloom.exports._checking.configurations import TrainerVideoFolder, list_folders
from faceloom.exports._checking.listing import Listing
from faceloom.exports._relocate import Move, quote
from faceloom.exports._stills import IMAGES
from faceloom.exports._storage import get_trainer_path
from faceloom.exports._targets.contents import DATASET_TOML, TRAIN_TOML, ExportContents
from faceloom.exports._targets.frames import Lengths
from faceloom.exports._targets.loader import (
    ANY,
    AS_STILL_EFFECT,
    AT_START,
    NO_AUDIO_EFFECT,
    REPEATED_FRAMES_EFFECT,
    Loader,
)
from faceloom.exports._targets.readme import describe_disk, describe_run, format_code_block
from faceloom.exports._targets.sizes import Size, area, format_sizes
from faceloom.exports._targets.still_buckets import choose_buckets
from faceloom.exports._targets.target import Target
from faceloom.exports._targets.trainer import TrainerAdapter
from faceloom.exports._trainers import models
from faceloom.exports.rows import Fault
from faceloom.storage.location import is_remote


class _DiffusionPipe(TrainerAdapter):
    buckets_by_shape = True

    def validate_buckets(self, lengths: Lengths, sizes: Collection[Size]) -> None:
        if len(lengths) > 1 and not _find_resolution(sizes):
            raise UserError(
                f"--size {format_sizes(sizes)}: with several lengths, diffusion-pipe gives all sizes one area, and would "
                "scale these; give one size, 480p or 720p, or one length"
            )

    def advise(self, target: Target, out: Path, sizes: Collection[Size]) -> Iterator[str]:
        yield f"set the paths of the weights in {(get_trainer_path(out) if is_remote(out) else out) / TRAIN_TOML}"

    def read_configuration(self, path: Path, target: Target, asked: Lengths | None, move: Move) -> Iterator[Listing]:
        return list_folders(path, _read_folders(path, target, move), target, asked, move)


DIFFUSION_PIPE = Loader(
    broken="leaves it out",
    short="leaves it out, or puts it in a shorter bucket",
    videos=ANY.videos | {".m4v", ".mpg", ".mpeg", ".ts", ".mts", ".3gp"},
    beside=".txt",
    repeats=REPEATED_FRAMES_EFFECT,
    counts_time=True,
    images=f"{AS_STILL_EFFECT} if it has a caption and a bucket",
    skips=frozenset({".txt", ".npz", ".json", ".parquet", ".bak", ".db"}),
    all_captions="captions.json",
    settings="diffusion-pipe",
    several_lengths=True,
    _trainer=_DiffusionPipe(),
)
DIFFUSION_PIPE_AUDIO = replace(DIFFUSION_PIPE, mute=NO_AUDIO_EFFECT, short_sound="adds silence")


def _find_resolution(sizes: Collection[Size]) -> int | None:
    """A resolution from which diffusion-pipe computes exactly these ``sizes``, given their shapes; None if there is none."""

    def bucket(side: int, ratio: float) -> Size:
        width = math.sqrt(side**2 * ratio)
        return round(width / 16) * 16, round(side**2 / width / 16) * 16

    middle = round(math.sqrt(sum(map(area, sizes)) / len(sizes)))
    near = sorted(range(middle - 16, middle + 17), key=lambda side: abs(side - middle))
    return next((side for side in near if all(bucket(side, round(w / h, 3)) == (w, h) for w, h in sizes)), None)


def _spell_buckets(export: ExportContents) -> str:
    # It sorts the shapes of size_buckets, but not the buckets, and then picks one by the position of its shape.
    sizes = sorted(export.sizes, key=lambda size: size[0] / size[1])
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
class _Recipe:
    """A recipe for diffusion-pipe. ``trainings`` has the section ``model`` of each, by the name of its file.

    With so many ``swapped`` blocks, the trainer claims 24 GB for ``claim``.
    """

    trainings: Mapping[str, str]
    swapped: int
    claim: str
    lora_gb: float | None = None

    def __call__(self, export: ExportContents) -> Mapping[str, str]:
        """The dataset's file, and a file for each training, which names it."""
        directory = "[[directory]]\npath = {}\nnum_repeats = 1\n"
        parts = []
        if export.has_clips:
            parts += [_spell_buckets(export) + "\n", directory.format(quote(export.videos))]
        if buckets := [[*size, 1] for size in choose_buckets(export.stills, export.multiple)]:
            parts.append(directory.format(quote(export.out / IMAGES)) + f"size_buckets = {buckets}\n")
        return {DATASET_TOML: "\n".join(parts)} | {name: self._configure(export, name) for name in self.trainings}

    def guide(self, export: ExportContents) -> str:
        """A command for each training."""
        memory = f"For these clips it is unknown. With the last row, the trainer claims 24 GB for {self.claim}."
        options = {
            80: "nothing",
            48: 'set `activation_checkpointing = "unsloth"`',
            24: f"the same, with `blocks_to_swap = {self.swapped}` beside it",
        }
        resume = "Its state is saved every 30 minutes. To resume, append `--resume_from_checkpoint` to the command."
        # A state has the LoRA, and three buffers of the optimizer.
        daily = f", which add {48 * 4 * self.lora_gb:.0f} GB a day" if self.lora_gb else ""
        states = f"**The trainer never deletes its states{daily}.** Delete all folders `global_step*` but the last two."
        return (
            f"Set the paths of the weights in `{'` and `'.join(self.trainings)}`. "
            "Then, in a checkout of https://github.com/tdrussell/diffusion-pipe (tried at commit 8f83dbf):"
            + format_code_block(
                *(f"deepspeed --num_gpus=1 train.py --deepspeed --config $EXPORT/{name}" for name in self.trainings)
            )
            + f"{models.BOTH_EXPERTS_NOTE}\n\n" * (len(self.trainings) > 1)
            + describe_run(export, memory, options, resume)
            + describe_disk(export, self.lora_gb, states)
        )

    def _configure(self, export: ExportContents, name: str) -> str:
        """Each training has its own output, because the trainer resumes the latest run there."""
        # Unshifted, its times end at 0.976, below the first steps of Wan's inference.
        shift = "shift = 12\n" * (name == _HIGH and export.revision > 1)
        return f"""\
dataset = {quote(export.out / DATASET_TOML)}
output_dir = "{Path(name).stem.replace("train", "output")}"
epochs = 1000  # max_steps ends it sooner
max_steps = {export.steps}
save_every_n_steps = {export.save_steps}
checkpoint_every_n_minutes = 30
# Each bucket is cut to whole batches: GPUs × these two. Larger ones drop clips.
micro_batch_size_per_gpu = 1
gradient_accumulation_steps = 1
pipeline_stages = 1
gradient_clipping = 1.0
activation_checkpointing = true

# Set the paths to your weights.
[model]
dtype = "bfloat16"
{self.trainings[name]}{shift}
[adapter]
type = "lora"
rank = 32
dtype = "bfloat16"

[optimizer]
type = "adamw_optimi"
lr = 0.0001
"""


_HIGH = "train_high.toml"
_EXPERT = """\
type = "wan"
ckpt_path = "models/Wan2.2-T2V-A14B"
transformer_path = "models/Wan2.2-T2V-A14B/{}_noise_model"
transformer_dtype = "float8"
min_t = {}
max_t = {}
"""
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
_WAN = _Recipe(
    {TRAIN_TOML: _EXPERT.format("low", 0.0, 0.875), _HIGH: _EXPERT.format("high", 0.875, 1.0)},
    32,
    "512×512×81, with the optimizer `AdamW8bitKahan`",
    models.WAN_LORA_GB,
)
_H3 = _Recipe({TRAIN_TOML: _H3_MODEL}, 48, "its own example")


def _read_folders(path: Path, target: Target, move: Move) -> Iterator[TrainerVideoFolder | Fault]:
    settings = tomllib.loads(path.read_text("utf-8"))
    if "dataset" in settings:  # the training's file
        named = Path(move.follow(settings["dataset"]))
        if not named.is_file():
            yield Fault(f"{named} does not exist, seen from {Path.cwd()}", AT_START, "write the absolute path")
            return
        settings = tomllib.loads(named.read_text("utf-8"))
    for own in settings["directory"]:
        directory = settings | own
        buckets = _read_buckets(directory, target.multiple)
        if "size_buckets" in directory and _confuses(buckets):
            remedy = (
                "list each shape once, from upright to landscape, all with one length; for several, use frame_buckets"
            )
            yield Fault("size_buckets are not in the order of their shapes", "crops videos to the wrong ones", remedy)
        elif "size_buckets" in directory and _overlooks(buckets):
            remedy = "for several lengths, write resolutions, ar_buckets and frame_buckets instead"
            yield Fault("size_buckets have a shape more than once", "never uses the last, or the shorter", remedy)
        if all(frames == 1 for *_, frames in buckets):
            remedy = f"add a bucket of {target.usual_frames} frames"
            fault = Fault("has no bucket of more than one frame", "leaves out every video", remedy)
            yield TrainerVideoFolder(Path(directory["path"]), target.loader, (1,), no_videos=fault)
            continue
        buckets = [bucket for bucket in buckets if bucket[2] > 1]
        if odd := sorted({frames for _, _, frames in buckets if not target.takes(frames)}):
            yield Fault(
                f"has buckets of {', '.join(map(str, odd))} frames", "rounds them down", f"take {target.lengths}"
            )
        loader = target.loader
        if not directory.get("skip_empty_caption", True):
            loader = replace(loader, no_caption=loader.empty_caption)
        lengths = tuple(sorted({frames for *_, frames in buckets}))
        yield TrainerVideoFolder(Path(directory["path"]), loader, lengths, partial(_nearest, buckets))


def _read_buckets(directory: Mapping[str, Any], multiple: int) -> list[tuple[int, int, int]]:
    """Width, height and frames. Of several resolutions, each of which takes every video, only the largest."""
    if "size_buckets" in directory:
        buckets = [(int(width), int(height), int(frames)) for width, height, frames in directory["size_buckets"]]
    else:
        side = max(math.sqrt(math.prod(each)) if isinstance(each, list) else each for each in directory["resolutions"])
        if not directory.get("enable_ar_bucket"):
            ratios = [1.0]
        elif given := directory.get("ar_buckets"):
            ratios = [each[0] / each[1] if isinstance(each, list) else each for each in given]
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


def _confuses(buckets: Sequence[tuple[int, int, int]]) -> bool:
    """Whether diffusion-pipe picks wrong buckets: it sorts them by length and their shapes by ratio, and pairs the two."""
    by_length = sorted(buckets, key=lambda bucket: -bucket[2])
    shapes = [round(width / height, 3) for width, height, _ in by_length]
    pairs = zip(by_length, shapes, sorted(set(shapes)), strict=False)
    return any(frames > 1 and own != paired for (_, _, frames), own, paired in pairs)


def _overlooks(buckets: Sequence[tuple[int, int, int]]) -> bool:
    """Whether diffusion-pipe never picks some bucket for videos: it looks only at as many as there are shapes."""
    return sum(frames > 1 for *_, frames in buckets) > len({round(width / height, 3) for width, height, _ in buckets})


def _nearest(buckets: Sequence[tuple[int, int, int]], size: Size, frames: int) -> Size:
    """Of the buckets that the video is long enough for, that of the nearest shape."""
    fitting = [bucket for bucket in buckets if bucket[2] <= frames] or buckets
    width, height, _ = min(fitting, key=lambda each: (abs(math.log(each[0] * size[1] / (each[1] * size[0]))), -each[2]))
    return width, height


_SHARED: Mapping[str, Any] = {
    "arguments": "--config {out}/train.toml",
    "packed_caches": ("videos/cache", f"{IMAGES}/cache"),
}
TARGETS = {
    "diffusion-pipe": replace(
        models.WAN,
        loader=DIFFUSION_PIPE,
        recipe=_WAN,
        _guide=_WAN.guide,
        **_SHARED,
    ),
    "diffusion-pipe:h3": replace(
        models.H3,
        loader=DIFFUSION_PIPE_AUDIO,
        # It rounds down to whole chunks of the VAE, and would cut off the last words of the model's own 17n + 5.
        remainder=0,
        fewest=17,
        usual=136,
        recipe=_H3,
        _guide=_H3.guide,
        **_SHARED,
    ),
}
