"""LTX-2's own trainer. ``process_dataset.py`` caches what a list names, and ``train.yaml`` names that cache."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from pathlib import Path

from faceloom.exports._relocate import quote
from faceloom.exports._stills import IMAGES
from faceloom.exports._storage import get_trainer_path
from faceloom.exports._targets.contents import TRAIN_YAML, ExportContents
from faceloom.exports._targets.loader import PANDAS_NA_VALUES, Loader
from faceloom.exports._targets.readme import PROMPT, describe_disk, describe_run, format_code_block, introduce_inference
from faceloom.exports._targets.sizes import Size, format_sizes
from faceloom.exports._targets.still_buckets import choose_buckets
from faceloom.exports._targets.target import Target
from faceloom.exports._targets.trainer import TrainerAdapter
from faceloom.exports._trainers import models
from faceloom.exports.rows import _IMAGE_SUFFIXES
from faceloom.storage.location import is_remote

_STILLS = "train_stills.yaml"
_CACHE = ".precomputed"
_VOICES = "reference_audio_latents"
_CONTROLS = "reference_latents"
_MASKS = "video_masks"
_ON_VOICES = (
    "LTX-2's pipelines and ComfyUI place a reference voice before the clip, but its trainer places it on the clip; to run "
    f"this LoRA with a voice, use the validation samples in {TRAIN_YAML}"
)
_ON_STILLS = (
    f"LTX-2 leaves stills out of a training with audio, such as {TRAIN_YAML}; {_STILLS} trains on stills and clips, "
    "without audio"
)
_ON_MASKS = (
    "In half of the steps, the model is given all but the face, and learns to fill that in.\n"
    "The face is black in `keep_mask/`, because LTX-2 keeps what is white.\n\n"
)
_VAES = "--video-vae-path models/ltx-2.5-video-vae.safetensors --audio-vae-path models/ltx-2.5-audio-vae.safetensors"
_ON_SPLIT = (
    "LTX-2.5 has a file for each part. With these, give the transformer as the model, and the text encoder's file for "
    f"`models/gemma`.\nAppend `{_VAES}` to the first command, "
    "and set `video_vae_path` and `audio_vae_path` under `model`.\n\n"
)
_ON_SPLIT_INFERENCE = (
    "With LTX-2.5, write `--transformer-path` for `--distilled-checkpoint-path` and `--text-encoder-path` for "
    "`--gemma-root`, and append the two VAEs as above."
)
_MEMORY = "The trainer claims 80 GB for these settings, and 32 GB for the leaner ones below."
_OPTIONS = {
    80: "nothing",
    48: "set `acceleration.quantization: int8-quanto`, `acceleration.load_text_encoder_in_8bit: true`, "
    "`optimization.optimizer_type: adamw8bit`, `lora.rank: 16` and `lora.alpha: 16`",
    24: "the trainer has no settings for it",
}


class _Ltx2(TrainerAdapter):
    buckets_by_shape = True

    def add_control(self, target: Target) -> Target:
        kinds = _CONTROLS, _MASKS, "decoded_reference_videos"
        return replace(target, caches=(*target.caches, *(f"{_CACHE}/{kind}/{target.folder}" for kind in kinds)))

    def add_voices(self, target: Target) -> Target:
        cache = f"{_CACHE}/{_VOICES}/{target.folder}"
        return replace(target, columns={**target.columns, **target.optional}, caches=(*target.caches, cache))

    def advise(self, target: Target, out: Path, sizes: Collection[Size]) -> Iterator[str]:
        file = (get_trainer_path(out) if is_remote(out) else out) / TRAIN_YAML
        yield f"the arguments are for process_dataset.py; then set the weights in {file}, and train"
        if "voice" in target.parts:
            yield _ON_VOICES
        if sizes and target._list_stills(out):
            yield _ON_STILLS

    def advise_on_cache(self, new_prompts: bool) -> str:
        return "run process_dataset.py again" + ", with --overwrite" * new_prompts

    def is_control_substitute(self, path: Path) -> bool:
        return path.suffix.lower() in _IMAGE_SUFFIXES


LTX2 = Loader(
    broken="stops, or leaves it out",
    short="leaves it out, or crops it to a shorter bucket of any shape",
    short_control="leaves the row out, or pairs the video with fewer frames of it",
    short_sound="adds silence",
    videos=frozenset(),
    lists=(".json", ".jsonl", ".csv"),
    beside=".txt",  # not read; with it, the export's videos/ also serves the trainers that have no list
    absent=PANDAS_NA_VALUES,
    any_rate=True,
    sideways=True,
    audio_column="audio",
    former_columns={"video": "media_path", "reference_video": "ref_media_path"},
    mute="leaves it out of a training with audio",
    ignores_start=True,
    several_lengths=True,
    _trainer=_Ltx2(),
)


def _spell_buckets(export: ExportContents) -> str:
    """A bucket for each size in each length. If a clip's own were missing, it could land in one of another shape."""
    buckets = [
        f"{format_sizes([size])}x{frames}" for size in export.sizes for frames in export.lengths if export.has_clips
    ]
    buckets += [f"{format_sizes([size])}x1" for size in choose_buckets(export.stills, export.multiple)]
    return f"--resolution-buckets '{';'.join(buckets)}'" + " --skip-audio" * (not export.has_clips)


def _configure(export: ExportContents) -> Mapping[str, str]:
    """Video and audio from a text, and half of the time from the first frame. A voice is nearly always given.

    Stills need a configuration with neither: the trainer skips samples without audio, and does not learn a given frame.
    """
    voice = f"\n    conditions:\n      - {{type: reference, latents_dir: {_VOICES}, probability: 0.9}}"
    control = f"\n      - {{type: reference, latents_dir: {_CONTROLS}, probability: 1.0}}" * export.control
    mask = f"\n      - {{type: mask, mask_dir: {_MASKS}, probability: 0.5}}" * export.masks
    of_clips = f"""
    conditions:{control}{mask}
      - {{type: first_frame, probability: 0.5}}
  audio:
    is_generated: true
    latents_dir: audio_latents{voice * export.voices}"""
    files = {TRAIN_YAML: _configure_training(export, of_clips * export.has_clips, "faces")}
    return files | ({_STILLS: _configure_training(export, "", "stills")} if export.stills else {})


def _configure_training(export: ExportContents, strategy: str, name: str) -> str:
    validation = "interval: null  # add samples to turn it on"
    if export.voice:
        # No clip's prompt: in an edited file, its words would outlast a takedown.
        validation = f"""\
# Only these samples place a voice as the training does. Add your trigger word, and any voice.
  interval: 250
  samples:
    - prompt: 'A person talks to the camera. The person says: "This is how my voice sounds."'
      conditions:
        - type: reference
          audio: {quote(export.out / export.voice)}"""
        validation += "\n        # - {type: reference, video: control.mp4}  # add yours, in video_dims" * export.control
    return f"""\
model:
  # Set these two to your weights.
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
  preprocessed_data_root: {quote(export.out / _CACHE)}
validation:
  {validation}
  video_dims: {[*export.sizes[0], export.frames]}
  frame_rate: {export.fps}
checkpoints:
  interval: {export.save_steps}
  keep_last_n: {"-1  # all" if export.revision > 1 else 10}
output_dir: outputs/{name}
"""


def _guide(export: ExportContents) -> str:
    """Its command names the configuration that trains on everything."""
    name = _STILLS if export.stills else TRAIN_YAML
    folder = f"outputs/{'stills' if export.stills else 'faces'}/checkpoints"
    resume = (
        f"To resume, set `model.load_checkpoint: {folder}`, and run `train.py` again. Only the optimizer starts anew."
    )
    return (
        f"Set the paths of the weights in `{name}`. Then, in `packages/ltx-trainer` of https://github.com/Lightricks/LTX-2 "
        "(tried at commit 400fd31):"
        + format_code_block(
            "python scripts/process_dataset.py PRINTED --model-path models/ltx-2.safetensors "
            "--text-encoder-path models/gemma",
            f"python scripts/train.py $EXPORT/{name}",
        )
        + _ON_SPLIT
        + f"{_ON_STILLS}.\n\n" * bool(export.stills and export.has_clips)
        + _ON_MASKS * export.masks
        + f"{_ON_VOICES}.\n\n" * export.voices
        + describe_run(export, _MEMORY, _OPTIONS, resume)
        + describe_disk(export, models.LTX2_LORA_GB)
        + (_guide_inference(export) + _ON_SPLIT_INFERENCE) * export.control
    )


def _guide_inference(export: ExportContents) -> str:
    width, height = export.sizes[0]
    return f"{introduce_inference(export)}, which the pipeline's second stage doubles in size:" + format_code_block(
        "python -m ltx_pipelines.ic_lora --distilled-checkpoint-path models/ltx-2-distilled.safetensors "
        "--spatial-upsampler-path models/ltx-2-spatial-upscaler.safetensors --gemma-root models/gemma "
        f"--lora outputs/faces/checkpoints/lora_weights_step_{export.steps:05}.safetensors 1.0 "
        "--image control_portrait.png 0 1.0 "
        f"--video-conditioning control.mp4 1.0 --width {2 * width} --height {2 * height} --num-frames {export.frames} "
        f"--frame-rate {export.fps} {PROMPT} --output-path result.mp4"
    )


TARGETS = {
    "ltx2": replace(
        models.LTX2,
        loader=LTX2,
        listing="dataset.json",
        optional={"reference_audio": "voice"},
        arguments="{out}/dataset.json",
        size_arguments=_spell_buckets,
        recipe=_configure,
        caches=tuple(
            f"{_CACHE}/{kind}/{folder}"
            for folder in ("videos", IMAGES)
            for kind in ("latents", "audio_latents", "conditions", "decoded_videos")
        ),
        _guide=_guide,
        # It thresholds a mask in cells of 32 px, and most lips are too small for that.
        _control_columns={"control": "reference_video", "keep_mask": "video_mask"},
    ),
}
