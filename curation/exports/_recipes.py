"""What tells a trainer to take an export as it is: its arguments, and its configuration files.

The buckets are the sizes of the clips, so that none is cropped, scaled or dropped. The settings of the training itself are a
start for a LoRA.
"""

import itertools
import json
import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from pathlib import Path

from faceloom.curation.exports._frames import Lengths
from faceloom.curation.exports._relocate import LISTS, quote, sign
from faceloom.curation.exports._sizes import Size, area, spelled
from faceloom.curation.exports._still_buckets import STILL_SIDE, choose_buckets
from faceloom.curation.exports._stills import IMAGES
from faceloom.curation.exports._storage import find_bytes
from faceloom.shards._format.storage import write_atomic


@dataclass(frozen=True)
class Contents:
    """What an export holds."""

    out: Path
    """As the trainer sees it."""
    videos: Path
    lengths: Lengths
    fps: int
    sizes: tuple[Size, ...]
    """At least one."""
    family: tuple[Size, ...]
    """The model's own three sizes if ``sizes`` are among them, or else ``sizes``."""
    multiple: int
    """Of the sides of the trainer's buckets."""
    voices: bool = False
    """Whether clips come with their person's voice from another clip."""
    buckets: Collection[tuple[Size, int]] = ()
    """The sizes and frames that clips have."""
    subfolders: bool = False
    stills: Collection[Size] = ()
    """The sizes that stills have."""
    has_clips: bool = True
    """False if there are only stills. Trainers stop at an empty folder of videos."""
    voice: str | None = None
    """The file of one voice, within the export."""
    control: bool = False
    masks: bool = False
    """Whether clips come with a video of their landmarks, and with a mask of the face."""

    @property
    def frames(self) -> int:
        """Of the longest clips."""
        return self.lengths[-1]


SizeArguments = Callable[[Contents], str]
Recipe = Callable[[Contents], Mapping[str, str]]
"""Gives the text of each configuration file by its name."""

DATASET, TRAIN_TOML, TRAIN_YAML = "dataset.toml", "train.toml", "train.yaml"
MUSUBI_LISTS = LISTS
LTX2_STILLS = "train_stills.yaml"
LTX2_CACHE, LTX2_VOICES = ".precomputed", "reference_audio_latents"
LTX2_CONTROLS, LTX2_MASKS = "reference_latents", "video_masks"


def write_settings(path: Path, text: str, comment: str = "# {}") -> None:
    """Write a file, unless the user has made or edited it. Its first line is a ``comment`` with the checksum that tells."""
    found, wanted = find_bytes(path), sign(text.encode(), comment)
    if found is None or wanted != found == sign(found.partition(b"\n")[2], comment):
        write_atomic(path, wanted)


def json_line(row: Mapping[str, object]) -> str:
    """A row of a list. It is one line even for ``str.splitlines``, which knows more line breaks than JSON escapes."""
    return escape_breaks(json.dumps(row, ensure_ascii=False))


def escape_breaks(text: str) -> str:
    """The same for a row that is JSON already."""
    return text.replace("\x85", "\\u0085").replace("\u2028", "\\u2028").replace("\u2029", "\\u2029")


def diffsynth_sizes(export: Contents) -> str:
    """Without a fixed size, DiffSynth-Studio keeps that of each video, up to ``max_pixels``."""
    (width, height), *others = export.sizes
    return f"--max_pixels {max(map(area, export.sizes))}" if others else f"--width {width} --height {height}"


def videox_sizes(export: Contents) -> str:
    """Its buckets scale with ``video_sample_size``, and it takes fewer frames if ``token_sample_size`` is smaller."""
    (width, height), *others = export.sizes
    if not others:
        return f"--fix_sample_size {height} {width}"
    side = export.family[-1][0]
    return f"--video_sample_size={side} --token_sample_size={side}"


def videox_image_sizes(export: Contents) -> str:
    """For the script that also trains on images: it draws each video's size from up to that of images."""
    return videox_sizes(export) + (f" --image_sample_size={export.family[-1][0]}" if export.sizes[1:] else "")


def nemo_sizes(export: Contents) -> str:
    """With the area of Wan's landscape size, NeMo's buckets include Wan's three."""
    (width, height), *others = export.sizes
    return f"--max_pixels {area(export.family[0])}" if others else f"--width {width} --height {height}"


def nemo_triplet_sizes(export: Contents) -> str:
    """It scales the one shape to this area and rounds down. One more pixel keeps a float's error from costing 16."""
    return f"--max_pixels {area(export.sizes[0]) + 1}"


def ltx2_sizes(export: Contents) -> str:
    """A bucket for each size in each length. If a clip's own were missing, it could land in one of another shape."""
    buckets = [f"{spelled([size])}x{frames}" for size in export.sizes for frames in export.lengths if export.has_clips]
    buckets += [f"{spelled([size])}x1" for size in choose_buckets(export.stills, export.multiple)]
    return f"--resolution-buckets '{';'.join(buckets)}'" + " --skip-audio" * (not export.has_clips)


def name_bucket(size: Size, frames: int, lengths: Lengths) -> tuple[str, str]:
    """The names of a bucket of musubi-tuner and of its list."""
    bucket = spelled([size]) + f"x{frames}" * (len(lengths) > 1)
    return bucket, f"musubi_{bucket}.jsonl"


def musubi(export: Contents) -> Mapping[str, str]:
    """One dataset if the clips have one length, and the buckets of one resolution include all sizes.

    Otherwise each size in each length is a dataset with a list: several ``target_frames`` in one would train on the beginning
    of a long clip once for each. Videos always go to buckets of the resolution's area, whatever ``enable_bucket`` and
    ``bucket_no_upscale`` say. Only lists can name references, or videos in subfolders.
    """

    def dataset(resolution: Size, frames: int, source: str, cache: Path) -> str:
        return (
            f"\n[[datasets]]\nresolution = {list(resolution)}\n{source}\ncache_directory = {quote(cache)}\n"
            f'target_frames = [{frames}]\nframe_extraction = "head"\n'
        )

    text = '[general]\ncaption_extension = ".txt"\nbatch_size = 1\nenable_bucket = true\n'
    step, cache, several = export.multiple, export.out / "cache", len(export.lengths) > 1
    for resolution in export.sizes if export.has_clips else ():
        has_all = all(area(resolution) // min(size) // step * step == max(size) for size in export.sizes)
        if not export.buckets or (has_all and not (several or export.voices or export.subfolders)):
            source = f"video_directory = {quote(export.videos)}"
            source += f"\ncontrol_directory = {quote(export.out / 'control')}" * export.control
            return {DATASET: text + dataset(resolution, export.frames, source, cache) + musubi_stills(export)}
    for size, frames in filter(export.buckets.__contains__, itertools.product(export.sizes, export.lengths)):
        bucket, name = name_bucket(size, frames, export.lengths)
        text += dataset(size, frames, f"video_jsonl_file = {quote(export.out / name)}", cache / bucket)
    return {DATASET: text + musubi_stills(export)}


def musubi_stills(export: Contents) -> str:
    """The dataset of the stills, if there are any."""
    return bool(export.stills) * (
        f"\n[[datasets]]\nresolution = {[STILL_SIDE] * 2}\nimage_directory = {quote(export.out / IMAGES)}\n"
        f"cache_directory = {quote(export.out / 'cache' / IMAGES)}\nbucket_no_upscale = true\n"
    )


def ltx2(export: Contents) -> Mapping[str, str]:
    """Video and audio from a text, and half of the time from the first frame. A voice is nearly always given.

    Stills need a configuration with neither: the trainer skips samples without audio, and does not learn a given frame.
    """
    voice = f"\n    conditions:\n      - {{type: reference, latents_dir: {LTX2_VOICES}, probability: 0.9}}"
    control = f"\n      - {{type: reference, latents_dir: {LTX2_CONTROLS}, probability: 1.0}}" * export.control
    mask = f"\n      - {{type: mask, mask_dir: {LTX2_MASKS}, probability: 0.5}}" * export.masks
    of_clips = f"""
    conditions:{control}{mask}
      - {{type: first_frame, probability: 0.5}}
  audio:
    is_generated: true
    latents_dir: audio_latents{voice * export.voices}"""
    files = {TRAIN_YAML: _configure_ltx2(export, of_clips * export.has_clips, "faces")}
    return files | ({LTX2_STILLS: _configure_ltx2(export, "", "stills")} if export.stills else {})


def _configure_ltx2(export: Contents, strategy: str, name: str) -> str:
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
  steps: 2000
  batch_size: 1  # clips of several sizes cannot share a batch
  enable_gradient_checkpointing: true
acceleration:
  mixed_precision_mode: bf16
data:
  preprocessed_data_root: {quote(export.out / LTX2_CACHE)}
validation:
  {validation}
  video_dims: {[*export.sizes[0], export.frames]}
  frame_rate: {export.fps}
checkpoints:
  interval: 250
output_dir: outputs/{name}
"""


@dataclass(frozen=True)
class AiToolkit:
    """A recipe for ai-toolkit. ``model``, ``train`` and ``network`` are lines of YAML for these sections."""

    model: tuple[str, ...]
    train: tuple[str, ...]
    network: tuple[str, ...] = ("linear: 32", "linear_alpha: 32")
    audio: bool = True

    def __call__(self, export: Contents) -> Mapping[str, str]:
        """It never enlarges, so each video that has at most ``resolution`` squared pixels is its own bucket."""
        network, train, model = ("\n        ".join(lines) for lines in (self.network, self.train, self.model))
        # Without it, short clips are stretched to num_frames.
        own_lengths = "\n          auto_frame_count: true" * (len(export.lengths) > 1)
        clips = f"""
        - folder_path: {quote(export.videos)}
          caption_ext: txt
          resolution: {math.isqrt(max(map(area, export.sizes)) - 1) + 1}
          num_frames: {export.frames}{own_lengths}
          fps: {export.fps}
          do_audio: {str(self.audio).lower()}
          cache_latents_to_disk: true"""
        stills = f"""
        - folder_path: {quote(export.out / IMAGES)}
          caption_ext: txt
          resolution: {STILL_SIDE}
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
      datasets:{clips * export.has_clips}{stills * bool(export.stills)}
      network:
        type: lora
        {network}
      save:
        dtype: bf16
        save_every: 250
      train:
        batch_size: 1
        steps: 2000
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


AI_TOOLKIT_WAN = AiToolkit(
    model=(
        "arch: wan22_14b",
        "name_or_path: ai-toolkit/Wan2.2-T2V-A14B-Diffusers-bf16",
        "model_kwargs: {train_high_noise: true, train_low_noise: true}",
    ),
    train=("timestep_type: linear", "switch_boundary_every: 10"),
    audio=False,
)
AI_TOOLKIT_LTX2 = AiToolkit(
    model=("arch: ltx2.3", "name_or_path: Lightricks/LTX-2.3/ltx-2.3-22b-dev.safetensors"),
    train=("timestep_type: weighted",),
)
AI_TOOLKIT_H3 = AiToolkit(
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


def shared_resolution(sizes: Collection[Size]) -> int | None:
    """A resolution from which diffusion-pipe computes exactly these ``sizes``, given their shapes; None if there is none."""

    def bucket(side: int, ratio: float) -> Size:
        width = math.sqrt(side**2 * ratio)
        return round(width / 16) * 16, round(side**2 / width / 16) * 16

    middle = round(math.sqrt(sum(map(area, sizes)) / len(sizes)))
    near = sorted(range(middle - 16, middle + 17), key=lambda side: abs(side - middle))
    return next((side for side in near if all(bucket(side, round(w / h, 3)) == (w, h) for w, h in sizes)), None)


def _diffusion_pipe_buckets(export: Contents) -> str:
    # It sorts the shapes of size_buckets, but not the buckets, and then picks one by the position of its shape.
    sizes = sorted(export.sizes, key=lambda size: size[0] / size[1])
    if len(export.lengths) == 1:
        return (
            "# Keep these in order from upright to landscape, or the trainer crops clips to the wrong ones.\n"
            f"size_buckets = {[[*size, export.frames] for size in sizes]}"
        )
    return (
        "# These give the sizes of the clips. With size_buckets, the trainer would leave out the shorter clips.\n"
        f"resolutions = [{shared_resolution(sizes)}]\nenable_ar_bucket = true\n"
        f"ar_buckets = {[list(size) for size in sizes]}\nframe_buckets = {list(export.lengths)}"
    )


@dataclass(frozen=True)
class DiffusionPipe:
    """A recipe for diffusion-pipe. ``model`` is that section of its TOML."""

    model: str

    def __call__(self, export: Contents) -> Mapping[str, str]:
        """The dataset's file, and that of the training, which names it."""
        directory, parts = "[[directory]]\npath = {}\nnum_repeats = 1\n", []
        if export.has_clips:
            parts += [_diffusion_pipe_buckets(export) + "\n", directory.format(quote(export.videos))]
        if buckets := [[*size, 1] for size in choose_buckets(export.stills, export.multiple)]:
            parts.append(directory.format(quote(export.out / IMAGES)) + f"size_buckets = {buckets}\n")
        return {
            DATASET: "\n".join(parts),
            TRAIN_TOML: f"""\
dataset = {quote(export.out / DATASET)}
output_dir = "output"
epochs = 20
save_every_n_epochs = 5
# Each bucket is cut to whole batches: GPUs × these two. Larger ones drop clips.
micro_batch_size_per_gpu = 1
gradient_accumulation_steps = 1
pipeline_stages = 1
gradient_clipping = 1.0
activation_checkpointing = true

# Set the paths to your weights.
[model]
dtype = "bfloat16"
{self.model}
[adapter]
type = "lora"
rank = 32
dtype = "bfloat16"

[optimizer]
type = "adamw_optimi"
lr = 0.0001
""",
        }


DIFFUSION_PIPE_WAN = DiffusionPipe("""\
type = "wan"
ckpt_path = "models/Wan2.2-T2V-A14B"
transformer_path = "models/Wan2.2-T2V-A14B/low_noise_model"
transformer_dtype = "float8"
min_t = 0.0
max_t = 0.875
""")
DIFFUSION_PIPE_H3 = DiffusionPipe("""\
type = "minimax_h3"
diffusion_model = "models/minimax_h3_fl2va_pruned_int8_convrot.safetensors"
vae = "models/minimax_h3_video_vae_fp16.safetensors"
audio_vae = "models/minimax_h3_audio_vae_fp32.safetensors"
text_encoders = [{path = "models/qwen3vl_32b_minimax_h3_int8_convrot.safetensors", type = "minimax"}]
timestep_sample_method = "uniform"
shift = 8
cfg = 4
""")
