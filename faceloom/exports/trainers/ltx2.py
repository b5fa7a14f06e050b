"""Support for LTX-2's own trainer.

The trainer first caches the latents of the clips in a list, and then trains on that cache. This module generates the
arguments, the configurations and the README's instructions for an export.

Version 1.6 reads the list and the buckets from the training configuration, in ``preprocess.py``. Versions before it take
them as arguments of ``process_dataset.py``, and reject those keys in a configuration. An export therefore has each
configuration twice, such as ``train_1.6.yaml`` and ``train.yaml``.

A clip may come with a *voice reference* (the person's speech from another clip), a *control video* (its face landmarks,
drawn) and a *mask* (black on the face). ``export.voices``, ``export.control`` and ``export.masks`` say which it has,
and ``export.voice`` is the path of one voice reference.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from textwrap import indent
from typing import Any

import yaml

from faceloom.exports.relocate_script import quote
from faceloom.exports.stills import IMAGES
from faceloom.exports.storage import get_trainer_path, read_bytes_if_exists
from faceloom.exports.targets.contents import TRAIN_YAML, ExportContents
from faceloom.exports.targets.loader import PANDAS_NA_VALUES, Loader
from faceloom.exports.targets.readme import PROMPT, describe_disk, describe_run, format_code_block, introduce_inference
from faceloom.exports.targets.rows import IMAGE_SUFFIXES
from faceloom.exports.targets.sizes import format_sizes
from faceloom.exports.targets.still_buckets import choose_buckets
from faceloom.exports.targets.target import Target
from faceloom.exports.targets.trainer import TrainerAdapter
from faceloom.exports.trainers import models
from faceloom.record_types import Size
from faceloom.storage.urls import is_remote

_LIST_NAME = "dataset.json"
_STILLS_YAML = "train_stills.yaml"
"""The file name of the second training configuration, which includes the stills and has no audio."""
_TRAIN_YAML_1_6 = "train_1.6.yaml"
_STILLS_YAML_1_6 = "train_stills_1.6.yaml"
_CACHE_FOLDER = ".precomputed"
"""The folder of the export in which the trainer caches its latents."""
_STILLS_CACHE_FOLDER = ".precomputed_stills"
"""The cache of the configuration for stills in version 1.6, which refuses a cache that was made with other inputs. It
cannot lie inside the other cache, because a folder that is not empty is refused too.
"""
_VOICE_CACHE = "reference_audio_latents"
_CONTROL_CACHE = "reference_latents"
_MASK_CACHE = "video_masks"
_VOICE_COMMENT = (
    "# Only validation samples position the reference voice as in training. Add your trigger word, and use any voice.\n"
)
_VOICES_NOTE = (
    "LTX-2's pipelines and ComfyUI position a reference voice before the clip, but its trainer positions it at the "
    "same time as the clip; to run this LoRA with a voice, use the validation samples in the training configuration"
)
_STILLS_NOTE = (
    f"LTX-2 skips stills when it trains with audio; use {_STILLS_YAML_1_6} ({_STILLS_YAML} before version 1.6) to "
    "train on stills and clips without audio"
)
_MASKS_NOTE = (
    "In half of the steps, the model sees everything except the face, and learns to inpaint it.\n"
    "The face is black in `keep_mask/`, because LTX-2 preserves the white area of a mask.\n\n"
)
_CACHE_NOTE_1_6 = (
    "Add `--overwrite` to the first command if its first run was interrupted, or if the cache was made by an earlier "
    "version, or with other buckets, weights or inputs.\n"
    "Make the changes for a smaller GPU before the first command, because the cache depends on them.\n"
    "After you edit the configuration, Faceloom no longer updates its `resolution_buckets`. Keep them equal to the "
    "value of `--resolution-buckets` below, which is always up to date.\n\n"
)
_VAE_ARGUMENTS = (
    "--video-vae-path models/ltx-2.5-video-vae.safetensors --audio-vae-path models/ltx-2.5-audio-vae.safetensors"
)
_SPLIT_WEIGHTS_NOTE = (
    "LTX-2.5 has a separate weights file for each component. With these weights, use the transformer's file as the "
    "model, and the text encoder's file instead of `models/gemma`.\n"
    f"Set `video_vae_path` and `audio_vae_path` under `model`. Before version 1.6, also append `{_VAE_ARGUMENTS}` to "
    "`process_dataset.py`.\n\n"
)
_SPLIT_WEIGHTS_INFERENCE_NOTE = (
    "With LTX-2.5, replace `--distilled-checkpoint-path` with `--transformer-path` and `--gemma-root` with "
    "`--text-encoder-path`, and append the two VAE options shown above."
)
_MEMORY_NOTE = (
    "According to the trainer's authors, these settings need 80 GB, and the low-memory settings below need 32 GB."
)
_CHANGES_BY_GPU_GB = {
    80: "nothing",
    48: "under `training_strategy`, set `quantization: int8-quanto`, `model.load_text_encoder_in_8bit: true`, "
    "`optimizer.optimizer_type: adamw8bit`, `lora.rank: 16` and `lora.alpha: 16`; before version 1.6, "
    "set `acceleration.quantization: int8-quanto`, `acceleration.load_text_encoder_in_8bit: true`, "
    "`optimization.optimizer_type: adamw8bit`, `lora.rank: 16` and `lora.alpha: 16`",
    24: "the trainer has no settings for this size",
}


class _Ltx2Adapter(TrainerAdapter):
    """The hooks for LTX-2's trainer."""

    added_configuration = _TRAIN_YAML_1_6
    buckets_by_shape = True

    def add_control(self, target: Target) -> Target:
        """Return the target with the cache folders of control videos and masks added."""
        caches = _list_caches(target.folder, _CONTROL_CACHE, _MASK_CACHE, "decoded_reference_videos")
        return replace(target, caches=(*target.caches, *caches))

    def add_voices(self, target: Target) -> Target:
        """Return the target with the column and the cache folders of voice references added."""
        caches = _list_caches(target.folder, _VOICE_CACHE, "decoded_reference_audio")
        return replace(target, columns={**target.columns, **target.optional}, caches=(*target.caches, *caches))

    def advise(self, target: Target, out: Path, sizes: Collection[Size]) -> Iterator[str]:
        """Yield the steps to start training, and the caveats for outdated buckets, voice references and stills."""
        folder = get_trainer_path(out) if is_remote(out) else out
        stills = target.list_stills(out)
        yield (
            f"with LTX-2 1.6, set the paths of the model weights in {folder / _TRAIN_YAML_1_6}, and pass only "
            "that file to preprocess.py and train.py; these commands are based on its source code, but have not "
            "been run"
        )
        yield (
            "with earlier versions, pass the arguments above to process_dataset.py; then set the paths of the "
            f"model weights in {folder / TRAIN_YAML}, and train"
        )

        # Users must edit a configuration to name their weights, after which it no longer follows the export's sizes.
        still_sizes = choose_buckets({(still.width, still.height) for still in stills}, target.multiple)
        for name in (_TRAIN_YAML_1_6, _STILLS_YAML_1_6) if stills else (_TRAIN_YAML_1_6,):
            if missing_sizes := _find_sizes_without_bucket(out / name, sizes, still_sizes):
                yield (
                    f"{folder / name} has no bucket for {format_sizes(missing_sizes)}, so LTX-2 would scale or crop those "
                    "samples; set its resolution_buckets to the value of --resolution-buckets above"
                )
        if "voice" in target.parts:
            yield _VOICES_NOTE
        if sizes and stills:
            yield _STILLS_NOTE

            # An edited file is never written again, so it may name the cache of the other.
            clips_cache, stills_cache = (
                _read_data_settings(out / name).get("preprocessed_data_root")
                for name in (_TRAIN_YAML_1_6, _STILLS_YAML_1_6)
            )
            if stills_cache and stills_cache == clips_cache:
                yield (
                    f"{folder / _STILLS_YAML_1_6} has the same cache as {_TRAIN_YAML_1_6}, which LTX-2 1.6 refuses if "
                    f"you use both; set its preprocessed_data_root to {get_trainer_path(out) / _STILLS_CACHE_FOLDER}"
                )

    def advise_on_cache(self, new_prompts: bool) -> str:
        """Return how to refresh the cache. Changed prompts need ``--overwrite``."""
        return "run preprocess.py (process_dataset.py before LTX-2 1.6) again" + ", with --overwrite" * new_prompts

    def is_control_substitute(self, path: Path) -> bool:
        """Return whether the path names an image, which the trainer accepts in place of a control video or mask."""
        return path.suffix.lower() in IMAGE_SUFFIXES


LTX2 = Loader(
    on_broken_row="stops, or skips it",
    on_short_video="skips it, or crops it to a shorter bucket of any aspect ratio",
    short_control="skips the row, or pairs the video with too few frames of it",
    short_sound="pads it with silence",
    videos=frozenset(),
    lists=(".json", ".jsonl", ".csv"),
    caption_suffix=".txt",  # This trainer ignores these files, but they let trainers without a list use videos/ too.
    absent=PANDAS_NA_VALUES,
    any_rate=True,
    sideways=True,
    audio_column="audio",
    former_columns={"video": "media_path", "reference_video": "ref_media_path"},
    on_missing_audio="skips it when training with audio",
    ignores_start=True,
    several_lengths=True,
    trainer=_Ltx2Adapter(),
)
"""How LTX-2's trainer reads its data."""


def _list_caches(media_folder: str, *kinds: str) -> list[str]:
    """Return the folders in which the trainer may cache these kinds of data for the files in one folder of the export."""
    return [f"{cache}/{kind}/{media_folder}" for cache in (_CACHE_FOLDER, _STILLS_CACHE_FOLDER) for kind in kinds]


def _format_buckets(export: ExportContents) -> str:
    """Return every combination of size and length, and the stills' sizes, in the trainer's form ``WxHxF;WxHxF``.

    If a clip's own bucket were missing, it could land in one with another aspect ratio.
    """
    buckets = [
        f"{format_sizes([size])}x{frames}" for size in export.sizes for frames in export.lengths if export.has_clips
    ]
    buckets += [f"{format_sizes([size])}x1" for size in choose_buckets(export.stills, export.multiple)]
    return ";".join(buckets)


def _format_bucket_arguments(export: ExportContents) -> str:
    """Return the buckets as an argument of ``process_dataset.py``, and ``--skip-audio`` if there are only stills."""
    return f"--resolution-buckets '{_format_buckets(export)}'" + " --skip-audio" * (not export.has_clips)


def _read_data_settings(config: Path) -> dict[str, Any]:
    """Return the section ``data`` of a configuration of version 1.6, which is empty if the file is missing or malformed."""
    try:
        return {**yaml.safe_load(read_bytes_if_exists(config) or b"")["training_strategy"]["data"]}
    except yaml.YAMLError, KeyError, TypeError, ValueError:
        return {}


def _find_sizes_without_bucket(config: Path, clip_sizes: Collection[Size], still_sizes: Collection[Size]) -> list[Size]:
    """Return the sizes of clips and stills for which a configuration of version 1.6 has no bucket.

    The result is empty if the file is missing or malformed, because the trainer reports that itself.
    """
    try:
        buckets = _read_data_settings(config)["resolution_buckets"]
        if isinstance(buckets, str):  # The trainer accepts both this form and a list of [width, height, frames].
            buckets = [bucket.split("x") for bucket in buckets.split(";")]
        frames_and_sizes = [(int(frames), (int(width), int(height))) for width, height, frames in buckets]
    except KeyError, TypeError, ValueError:
        return []
    missing_for_clips = set(clip_sizes) - {size for frames, size in frames_and_sizes if frames > 1}
    missing_for_stills = set(still_sizes) - {size for frames, size in frames_and_sizes if frames == 1}
    return sorted(missing_for_clips | missing_for_stills)


def _render_config_files(export: ExportContents) -> Mapping[str, str]:
    """Return the text of the configurations for clips, and of those for stills if there are any, keyed by file name.

    For clips, the model generates video and audio from the prompt, and is given the first frame in half of the steps. A
    voice reference, if the export has them, is given in 90 % of the steps.

    Stills need a configuration without audio and without the first frame, because the trainer skips samples that have
    no audio, and does not learn a frame that it is given.
    """
    voice_condition = f"\n    conditions:\n      - {{type: reference, latents_dir: {_VOICE_CACHE}, probability: 0.9}}"
    control_condition = (
        f"\n      - {{type: reference, latents_dir: {_CONTROL_CACHE}, probability: 1.0}}" * export.control
    )
    mask_condition = f"\n      - {{type: mask, mask_dir: {_MASK_CACHE}, probability: 0.5}}" * export.masks
    clip_strategy = f"""
    conditions:{control_condition}{mask_condition}
      - {{type: first_frame, probability: 0.5}}
  audio:
    is_generated: true
    latents_dir: audio_latents{voice_condition * export.voices}"""
    strategy = clip_strategy * export.has_clips
    files = {TRAIN_YAML: _render_earlier_config(export, strategy, "faces")}
    if export.stills:
        files[_STILLS_YAML_1_6] = _render_config_1_6(export, "", "stills", _STILLS_CACHE_FOLDER)
        files[_STILLS_YAML] = _render_earlier_config(export, "", "stills")

    # This file is written last, because an export that has it is taken to have the others.
    files[_TRAIN_YAML_1_6] = _render_config_1_6(export, strategy, "faces", _CACHE_FOLDER)
    return files


def _render_validation(export: ExportContents) -> tuple[str, str]:
    """Return the YAML that says when to validate, and the YAML that says what to generate, both without indentation.

    Validation is off unless the export has voice references.
    """
    dimensions = f"video_dims: {[*export.sizes[0], export.frames]}\nframe_rate: {export.fps}"
    if not export.voice:
        return "interval: null  # add samples to turn it on", dimensions

    # Do not use a clip's prompt here. An edited file is never rewritten, so the words would survive a takedown of that
    # clip, which must remove it for good.
    samples = f"""\
samples:
  - prompt: 'A person talks to the camera. The person says: "This is how my voice sounds."'
    conditions:
      - type: reference
        audio: {quote(export.out / export.voice)}
"""
    samples += (
        "      # - {type: reference, video: control.mp4}  # add your own, with the size in video_dims\n"
        * export.control
    )
    return "interval: 250", samples + dimensions


def _render_checkpoints(export: ExportContents) -> str:
    """Return the section ``checkpoints``, which is the same in all versions."""
    return f"""\
checkpoints:
  interval: {export.save_steps}
  keep_last_n: -1  # all"""


def _render_config_1_6(export: ExportContents, strategy: str, output_name: str, cache_folder: str) -> str:
    """Return the text of one configuration for version 1.6, which serves both preprocessing and training.

    Args:
        strategy: Lines of YAML that continue the section ``training_strategy.video``.
        output_name: The start of the name of the run's folder in ``outputs/``. The version is appended, because 1.6
            refuses to resume from a folder that holds checkpoints of LTX-2 before 1.6.
        cache_folder: The folder of the export in which the trainer caches the latents for this configuration.
    """
    schedule, samples = _render_validation(export)
    return f"""\
# For LTX-2 1.6. This file is based on the source code at commit c1b4675, but has not been run.
training_strategy:
  name: flexible
  model:
    # Set these two paths to your model weights.
    model_path: models/ltx-2.safetensors
    text_encoder_path: models/gemma
  training_mode: lora
  lora:
    rank: 32
    alpha: 32
    target_modules: [to_k, to_q, to_v, to_out.0]
  data:
    dataset_file: {quote(export.out / _LIST_NAME)}
    preprocessed_data_root: {quote(export.out / cache_folder)}
    resolution_buckets: '{_format_buckets(export)}'
  video:
    is_generated: true
    latents_dir: latents{strategy}
  optimizer:
    learning_rate: 0.0001
    gradient_checkpointing: true
  validation:
{indent(_VOICE_COMMENT * bool(export.voice) + samples, "    ")}
optimization:
  steps: {export.steps}
  batch_size: 1  # clips of several sizes cannot share a batch
  mixed_precision_mode: bf16
validation:
  {schedule}
{_render_checkpoints(export)}
output_dir: outputs/{output_name}_1.6
"""


def _render_earlier_config(export: ExportContents, strategy: str, output_name: str) -> str:
    """Return the text of one training configuration for the versions before 1.6.

    Args:
        strategy: Lines of YAML that continue the section ``training_strategy.video``.
        output_name: The name of the run's folder in ``outputs/``.
    """
    schedule, samples = _render_validation(export)
    validation = f"{_VOICE_COMMENT * bool(export.voice)}{schedule}\n{samples}"
    return f"""\
model:
  # Set these two paths to your model weights.
  model_path: models/ltx-2.safetensors
  text_encoder_path: models/gemma
  training_mode: lora
lora:
  rank: 32
  alpha: 32
  target_modules: [to_k, to_q, to_v, to_out.0]
training_strategy:
  name: flexible
  video:
    is_generated: true
    latents_dir: latents{strategy}
optimization:
  learning_rate: 0.0001
  steps: {export.steps}
  batch_size: 1  # clips of several sizes cannot share a batch
  enable_gradient_checkpointing: true
acceleration:
  mixed_precision_mode: bf16
data:
  preprocessed_data_root: {quote(export.out / _CACHE_FOLDER)}
validation:
{indent(validation, "  ")}
{_render_checkpoints(export)}
output_dir: outputs/{output_name}
"""


def _compose_guide(export: ExportContents) -> str:
    """Return the README's instructions. If there are stills, the command uses the configuration that includes them."""
    config_name = _STILLS_YAML_1_6 if export.stills else _TRAIN_YAML_1_6
    earlier_config_name = _STILLS_YAML if export.stills else TRAIN_YAML
    output_folder = f"outputs/{'stills' if export.stills else 'faces'}"
    resume_note = (
        f"To resume, set `checkpoints.load_checkpoint: {output_folder}_1.6/checkpoints`, and run `train.py` again. "
        "Only the optimizer state is reset.\n"
        f"Before version 1.6, set `model.load_checkpoint: {output_folder}/checkpoints`. Version 1.6 cannot resume a "
        "run of an earlier version."
    )
    return (
        (
            "In a checkout of https://github.com/Lightricks/LTX-2, run `uv sync`, and activate the `.venv` that it "
            "creates. Then run the commands for your version in `packages/ltx-trainer`.\n\n"
            "**Version 1.6** (read at commit c1b4675, but not run). Set the paths of the model weights in "
            f"`{config_name}`, and then run:"
        )
        + format_code_block(
            f"python scripts/preprocess.py $EXPORT/{config_name}", f"python scripts/train.py $EXPORT/{config_name}"
        )
        + _CACHE_NOTE_1_6
        + (
            "**Earlier versions** (tried at commit 400fd31). Set the paths of the model weights in "
            f"`{earlier_config_name}`, and then run:"
        )
        + format_code_block(
            "python scripts/process_dataset.py PRINTED --model-path models/ltx-2.safetensors "
            "--text-encoder-path models/gemma",
            f"python scripts/train.py $EXPORT/{earlier_config_name}",
        )
        + _SPLIT_WEIGHTS_NOTE
        + f"{_STILLS_NOTE}.\n\n" * bool(export.stills and export.has_clips)
        + _MASKS_NOTE * export.masks
        + f"{_VOICES_NOTE}.\n\n" * export.voices
        + describe_run(export, _MEMORY_NOTE, _CHANGES_BY_GPU_GB, resume_note)
        + describe_disk(export, models.LTX2_LORA_GB)
        + (_compose_inference_guide(export) + _SPLIT_WEIGHTS_INFERENCE_NOTE) * export.control
    )


def _compose_inference_guide(export: ExportContents) -> str:
    """Return the README's section on animating a portrait with a control video."""
    width, height = export.sizes[0]
    command = format_code_block(
        "python -m ltx_pipelines.ic_lora --distilled-checkpoint-path models/ltx-2-distilled.safetensors "
        "--spatial-upsampler-path models/ltx-2-spatial-upscaler.safetensors --gemma-root models/gemma "
        f"--lora outputs/faces_1.6/checkpoints/step_{export.steps:05}/weights.safetensors 1.0 "
        "--image control_portrait.png 0 1.0 "
        f"--video-conditioning control.mp4 1.0 --width {2 * width} --height {2 * height} --num-frames {export.frames} "
        f"--frame-rate {export.fps} {PROMPT} --output-path result.mp4"
    )
    return (
        f"{introduce_inference(export)}, run this command. The pipeline's second stage doubles the width and "
        f"height:{command}Before version 1.6, the LoRA is saved as "
        f"`outputs/faces/checkpoints/lora_weights_step_{export.steps:05}.safetensors`.\n"
    )


TARGETS = {
    "ltx2": replace(
        models.LTX2,
        loader=LTX2,
        listing=_LIST_NAME,
        optional={"reference_audio": "voice"},
        arguments=f"{{out}}/{_LIST_NAME}",
        size_arguments=_format_bucket_arguments,
        recipe=_render_config_files,
        caches=tuple(
            cache
            for folder in ("videos", IMAGES)
            for cache in _list_caches(
                folder, "latents", "audio_latents", "conditions", "decoded_videos", "decoded_audio"
            )
        ),
        guide=_compose_guide,
        # There is no lip mask, because the trainer thresholds masks in cells of 32 px, and most lips are too small for
        # that.
        control_columns={"control": "reference_video", "keep_mask": "video_mask"},
    ),
}
"""This trainer's target, keyed by the name that ``--for`` accepts."""
