"""Support for the trainer ai-toolkit, whose single ``train.yaml`` configures both the data folders and the training.

This module generates that file and the README's instructions for an export, and reads existing configurations for
``--check``.

In a ``Loader``, ``on_missing_audio`` is empty unless the model is trained on audio. ``spreads`` says that the sampled
frames are spread over the whole video, and ``strides`` that every n-th frame is taken instead.
"""

import math
import os
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import yaml

from faceloom.exports.checks.configurations import TrainerVideoFolder, list_folders, list_valid_lengths
from faceloom.exports.checks.listing import Listing
from faceloom.exports.relocate_script import Move, quote
from faceloom.exports.stills import IMAGES
from faceloom.exports.storage import read_bytes_if_exists
from faceloom.exports.targets.contents import TRAIN_YAML, ExportContents
from faceloom.exports.targets.frames import Lengths
from faceloom.exports.targets.loader import AS_STILL_EFFECT, NO_AUDIO_EFFECT, NO_TEXT_EFFECT, Loader
from faceloom.exports.targets.readme import describe_disk, describe_run, format_code_block
from faceloom.exports.targets.rows import Fault
from faceloom.exports.targets.sizes import area
from faceloom.exports.targets.still_buckets import STILL_SIDE_PX
from faceloom.exports.targets.target import Target
from faceloom.exports.targets.trainer import TrainerAdapter
from faceloom.exports.trainers import models
from faceloom.record_types import Size


class _AiToolkitAdapter(TrainerAdapter):
    """The hooks for ai-toolkit."""

    configuration = TRAIN_YAML

    def advise(self, target: Target, out: Path, sizes: Collection[Size]) -> Iterator[str]:
        """Yield a note if the export has stills, but its edited ``train.yaml`` does not mention their folder."""
        if target.list_stills(out) and f"/{IMAGES}".encode() not in (read_bytes_if_exists(out / TRAIN_YAML) or b""):
            yield (
                f"you have edited {out / TRAIN_YAML}, so the stills were not added to it; add {IMAGES}/ to its datasets"
            )

    def read_configuration(self, path: Path, target: Target, asked: Lengths | None, move: Move) -> Iterator[Listing]:
        """Return the rows that ai-toolkit would read with a ``train.yaml``, and the faults of that file."""
        return list_folders(path, _read_folders(path, target), target, asked, move)


AI_TOOLKIT = Loader(
    on_broken_row="stops, or skips it",
    on_short_video="stretches it into slow motion",
    no_caption=NO_TEXT_EFFECT,
    videos=frozenset({".mp4", ".avi", ".mov", ".webm", ".mkv", ".wmv", ".m4v", ".flv"}),
    caption_suffix=".txt",
    subfolders=True,
    spreads=True,
    on_low_fps="plays it too fast, or repeats frames",
    images=AS_STILL_EFFECT,
    skips_hidden=True,
    settings="ai-toolkit",
    several_lengths=True,
    trainer=_AiToolkitAdapter(),
)
"""How ai-toolkit reads data for a model without audio."""
AI_TOOLKIT_AUDIO = replace(
    AI_TOOLKIT,
    on_missing_audio=NO_AUDIO_EFFECT,
    short_sound="stretches the audio, which puts it out of sync and lowers its pitch",
    ignores_start=True,
)
"""How ai-toolkit reads data for a model that is trained on audio."""


@dataclass(frozen=True)
class _TrainingRecipe:
    """The model-specific settings of ai-toolkit. Calling it generates ``train.yaml``.

    Attributes:
        model: Lines of YAML for the section ``model``.
        train: Lines of YAML for the section ``train``.
        network: Lines of YAML for the section ``network``, which configures the LoRA.
        audio: Whether the model is trained on audio.
    """

    model: tuple[str, ...]
    train: tuple[str, ...]
    network: tuple[str, ...] = ("linear: 32", "linear_alpha: 32")
    audio: bool = True

    def __call__(self, export: ExportContents) -> Mapping[str, str]:
        """Return the text of ``train.yaml``, keyed by its file name.

        ai-toolkit never upscales, so a video with at most ``resolution`` squared pixels is trained at its own size.
        """
        network, train, model = ("\n        ".join(lines) for lines in (self.network, self.train, self.model))
        # Without this setting, the trainer stretches short clips to num_frames.
        auto_frame_count_line = "\n          auto_frame_count: true" * (len(export.lengths) > 1)

        # The resolution is the square root of the largest clip's area, rounded up.
        clips_dataset = f"""
        - folder_path: {quote(export.videos)}
          caption_ext: txt
          resolution: {math.isqrt(max(map(area, export.sizes)) - 1) + 1}
          num_frames: {export.frames}{auto_frame_count_line}
          fps: {export.fps}
          do_audio: {str(self.audio).lower()}
          cache_latents_to_disk: true"""
        stills_dataset = f"""
        - folder_path: {quote(export.out / IMAGES)}
          caption_ext: txt
          resolution: {STILL_SIDE_PX}
          num_frames: 1
          cache_latents_to_disk: true"""
        return {
            TRAIN_YAML: f"""\
job: extension
config:
  name: faces
  process:
    - type: sd_trainer
      training_folder: output
      device: cuda:0
      datasets:{clips_dataset * export.has_clips}{stills_dataset * bool(export.stills)}
      network:
        type: lora
        {network}
      save:
        dtype: bf16
        save_every: {export.save_steps}
        max_step_saves_to_keep: {export.num_checkpoints}
      train:
        batch_size: 1
        steps: {export.steps}
        lr: 0.0001
        optimizer: adamw8bit
        dtype: bf16
        noise_scheduler: flowmatch
        gradient_checkpointing: true
        cache_text_embeddings: true
        disable_sampling: true
        {train}
      model:
        quantize: true
        quantize_te: true
        low_vram: true
        {model}
"""
        }


_WAN = _TrainingRecipe(
    model=(
        "arch: wan22_14b",
        "name_or_path: ai-toolkit/Wan2.2-T2V-A14B-Diffusers-bf16",
        "model_kwargs: {train_high_noise: true, train_low_noise: true}",
    ),
    train=("timestep_type: linear", "switch_boundary_every: 10"),
    audio=False,
)
_LTX2 = _TrainingRecipe(
    model=("arch: ltx2.3", "name_or_path: Lightricks/LTX-2.3/ltx-2.3-22b-dev.safetensors"),
    train=("timestep_type: weighted",),
)
_LTX2_LORA_GB = models.LTX2_LORA_GB + 0.19
"""The size of an LTX-2 LoRA in GB. It is larger than elsewhere, because ai-toolkit also adapts the feed-forward layers."""
_H3 = _TrainingRecipe(
    model=(
        "arch: minimax_h3",
        "name_or_path: Comfy-Org/MiniMax-H3",
        "qtype: convrot8",
        "qtype_te: nvfp4",
        "assistant_lora_path: ostris/minimax_h3_training_adapter/minimax_h3_training_adapter_v1.safetensors",
    ),
    train=("timestep_type: shift", "do_guidance_loss: true", "guidance_loss_target: 3.5"),
    network=("linear: 16", "linear_alpha: 16", "network_kwargs: {ignore_if_contains: [adaln_proj]}"),
)


def _read_folders(path: Path, target: Target) -> Iterator[TrainerVideoFolder | Fault]:
    """Yield the data folders and the faults of all datasets in a ``train.yaml``.

    ``${NAME}`` is first replaced with the environment variable of that name, as the trainer does.
    """
    text = re.sub(r"\$\{([^}]+)\}", lambda match: os.environ.get(match[1], match[0]), path.read_text("utf-8"))
    for process in yaml.safe_load(text)["config"]["process"]:
        for dataset in process["datasets"]:
            yield from _read_dataset(dataset, target)


def _read_dataset(dataset: Mapping[str, Any], target: Target) -> Iterator[TrainerVideoFolder | Fault]:
    """Yield the faults of one entry of ``datasets``, and then its folder with the loader behaviour that the entry
    selects.
    """
    frames = int(dataset.get("num_frames", 1))
    fps = dataset.get("fps", 24)
    loader = replace(target.loader, caption_suffix="." + dataset.get("caption_ext", "txt").removeprefix("."))
    folder = Path(dataset.get("dataset_path") or dataset["folder_path"])
    lengths: Lengths = (frames,)

    # With `auto_frame_count`, each video is trained at its own length. Otherwise `num_frames` decides, and a dataset of
    # one frame is read as images only.
    if dataset.get("auto_frame_count"):
        lengths = list_valid_lengths(target)
        loader = replace(loader, spreads=False, on_low_fps="repeats frames")
    elif frames <= 1:
        fault = Fault(
            "num_frames is missing or 1", "ignores the videos in this folder", f"add num_frames: {target.usual_frames}"
        )
        yield TrainerVideoFolder(folder, loader, (1,), no_videos=fault)
        return
    elif not target.accepts_frames(frames):
        yield Fault(f"num_frames is {frames}", "trains on fewer frames, or stops", f"use {target.lengths}")

    if loader.spreads and not dataset.get("shrink_video_to_frames", True):
        loader = replace(loader, spreads=False, on_low_fps="", strides=True)

    # The dataset's `fps` is checked only if the model is trained on audio, or if the frames are not spread over the
    # whole video.
    if fps != target.fps and (loader.on_missing_audio or not loader.spreads):
        yield Fault(f"fps is {fps}", "learns the wrong speed", f"set fps: {target.fps}")
    if loader.on_missing_audio and not dataset.get("do_audio"):
        yield Fault("do_audio is off", "trains without audio", "add do_audio: true")
        loader = replace(loader, on_missing_audio="")
    if not dataset.get("buckets", True):
        yield Fault("buckets is off", "stops at the first video", "delete that setting")
    yield TrainerVideoFolder(folder, loader, lengths)


def _compose_guide(lora_gb: float | None, export: ExportContents, *, has_audio: bool = True) -> str:
    """Return the README's training instructions.

    Args:
        lora_gb: The size of one checkpoint in GB, or None if it is unknown.
        has_audio: Whether the model is trained on audio.
    """
    audio_setup = (
        "The TorchCodec in ai-toolkit's `requirements.txt` is built for an older PyTorch than the trainer's, and the "
        "audio cannot be read without it. Install the version that the trainer's own manager uses:"
        + format_code_block("pip install torchcodec==0.15.0")
    )
    memory_note = (
        "The memory requirement is unknown, because the trainer's documentation has no figure for video. "
        f"`{TRAIN_YAML}` already quantises the weights.\n"
        "If they still do not fit, add the following settings under `model` to offload some of them to main memory."
    )
    changes_by_gpu_gb = {
        80: "nothing",
        48: "`layer_offloading: true` and `layer_offloading_transformer_percent: 0.5`",
        24: "`layer_offloading: true`; long clips may still not fit",
    }
    return (
        audio_setup * has_audio
        + "Run this command in a checkout of https://github.com/ostris/ai-toolkit (tried at commit 27a03a9):"
        + format_code_block("python run.py PRINTED")
        + describe_run(export, memory_note, changes_by_gpu_gb, "To resume, run the same command again.")
        + describe_disk(export, lora_gb, "If you raise `steps`, raise `max_step_saves_to_keep` too.")
    )


_SHARED_TARGET_FIELDS: Mapping[str, Any] = {
    "arguments": "{out}/train.yaml",
    "caches": tuple(f"{folder}/{kind}" for folder in ("videos", IMAGES) for kind in ("_latent_cache", "_t_e_cache")),
}
# `caches` are the export's folders in which the trainer caches latents and text embeddings, and `recipe` generates its
# configuration. Wan's checkpoints count twice, because one run trains both of its experts.
TARGETS = {
    "ai-toolkit": replace(
        models.WAN,
        loader=AI_TOOLKIT,
        recipe=_WAN,
        guide=partial(_compose_guide, 2 * models.WAN_LORA_GB, has_audio=False),
        **_SHARED_TARGET_FIELDS,
    ),
    "ai-toolkit:ltx2": replace(
        models.LTX2,
        loader=AI_TOOLKIT_AUDIO,
        recipe=_LTX2,
        guide=partial(_compose_guide, _LTX2_LORA_GB),
        **_SHARED_TARGET_FIELDS,
    ),
    "ai-toolkit:h3": replace(
        models.H3, loader=AI_TOOLKIT_AUDIO, recipe=_H3, guide=partial(_compose_guide, None), **_SHARED_TARGET_FIELDS
    ),
}
"""This trainer's targets, keyed by the name that ``--for`` accepts."""
