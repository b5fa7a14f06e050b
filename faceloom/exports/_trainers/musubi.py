"""musubi-tuner. Its ``dataset.toml`` names folders or lists, and two scripts cache them before the training."""

import itertools
import json
import math
import os
import re
import tomllib
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from faceloom.exports._checking.configurations import list_valid_lengths
from faceloom.exports._checking.listing import (
    Listing,
    add_optional_columns,
    find_videos,
    list_images,
    make_fault_listing,
    make_missing_folder_fault,
)
from faceloom.exports._relocate import BRACKETS, LISTS, Move, quote
from faceloom.exports._stills import IMAGES
from faceloom.exports._storage import get_trainer_path
from faceloom.exports._targets.contents import DATASET_TOML, ExportContents, TrainerListEntry
from faceloom.exports._targets.frames import Lengths
from faceloom.exports._targets.loader import AT_START, NO_AUDIO_EFFECT, REPEATED_FRAMES_EFFECT, Loader
from faceloom.exports._targets.readme import PROMPT, describe_disk, describe_run, format_code_block, introduce_inference
from faceloom.exports._targets.sizes import Size, area, format_sizes
from faceloom.exports._targets.still_buckets import STILL_SIDE_PX
from faceloom.exports._targets.target import VIDEO_CAPTION_COLUMNS, Part, Target
from faceloom.exports._targets.trainer import BucketLists, TrainerAdapter
from faceloom.exports._trainers import models
from faceloom.exports.rows import Fault, Row, listed
from faceloom.shards.schema import HEIGHT, WIDTH

_MAX_FRAMES = 129
_SETTINGS = f"""\
[general]
resolution = [{WIDTH}, {HEIGHT}]
caption_extension = ".txt"
enable_bucket = true

[[datasets]]
video_directory = {{videos}}
cache_directory = {{cache}}
target_frames = [{{frames}}]
frame_extraction = "head"
"""


def _name_bucket(size: Size, frames: int, lengths: Lengths) -> str:
    return format_sizes([size]) + f"x{frames}" * (len(lengths) > 1)


def _name_list(size: Size, frames: int, lengths: Lengths) -> str:
    return f"musubi_{_name_bucket(size, frames, lengths)}.jsonl"


def _make_row(root: Path, target: Target, clip: TrainerListEntry) -> dict[str, object]:
    row: dict[str, object] = {"video_path": f"{root}/{target.file('video', clip.clip_id)}", "caption": clip.prompt}
    if "control" in target.parts:
        row["control_path"] = f"{root}/{target.file('control', clip.clip_id)}"
    if target.names_references:
        before = f"{root}/" if root.is_absolute() else ""  # a relative reference counts from the list
        voice = [{"type": "audio", "path": before + target.file("voice", clip.clip_id)}] * clip.voiced
        row["references"] = [{"type": "image", "path": before + target.file("reference", clip.clip_id)}, *voice]
    return row


class _Musubi(TrainerAdapter):
    bucket_lists = BucketLists(LISTS, ("video_path", "caption"), _name_list, _make_row)

    def add_control(self, target: Target) -> Target:
        return replace(target, _guide=_guide_control)

    def extend_settings(self, export: ExportContents) -> str:
        return _configure_stills(export)

    def advise(self, target: Target, out: Path, sizes: Collection[Size]) -> Iterator[str]:
        if target.names_references:
            yield "pass the arguments to both caching scripts and to the training, with the Ref2VA weights as --dit"
        if re.search(r"\[[^/]+\]", str(get_trainer_path(out))):
            yield BRACKETS
        yield from models.advise_on_fun_control(target, out)

    def advise_on_cache(self, new_prompts: bool) -> str:
        return "run both caching scripts again" + ", the one for prompts without --skip_existing" * new_prompts

    def read_configuration(self, path: Path, target: Target, asked: Lengths | None, move: Move) -> Iterator[Listing]:
        return _read_datasets(path, target, asked, move)

    def is_control_substitute(self, path: Path) -> bool:
        return path.is_dir()  # of frames


class _MusubiH3(_Musubi):
    def add_voices(self, target: Target) -> Target:
        # It takes no voice without a picture.
        columns: Mapping[str, Part] = {**target.columns, "image": "reference", "audio": "voice"}
        return replace(target, columns=columns, arguments=f"{target.arguments} --task ref2va")

    def extend_arguments(self, export: ExportContents) -> str:
        return " --one_frame" * bool(export.stills)


MUSUBI = Loader(
    broken="stops",
    short="leaves it out",
    short_control="repeats its last frame",
    videos=frozenset({".mp4", ".webm", ".avi", ".mkv", ".mov", ".flv", ".wmv", ".m4v", ".mpg", ".mpeg"}),
    beside=".txt",
    settings="musubi",
    several_lengths=True,
    _trainer=_Musubi(),
)
MUSUBI_H3 = replace(
    MUSUBI,
    repeats=REPEATED_FRAMES_EFFECT,
    mute=NO_AUDIO_EFFECT,
    short_sound="stops",
    audio_column="audio_path",
    references=True,
    sidecars=frozenset({".aac", ".flac", ".m4a", ".mp3", ".ogg", ".opus", ".wav"}),
    _trainer=_MusubiH3(),
)


def _configure(export: ExportContents) -> Mapping[str, str]:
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
    step = export.multiple
    cache = export.out / "cache"
    several = len(export.lengths) > 1
    for resolution in export.sizes if export.has_clips else ():
        has_all = all(area(resolution) // min(size) // step * step == max(size) for size in export.sizes)
        if not export.buckets or (has_all and not (several or export.voices or export.subfolders)):
            source = f"video_directory = {quote(export.videos)}"
            source += f"\ncontrol_directory = {quote(export.out / 'control')}" * export.control
            return {DATASET_TOML: text + dataset(resolution, export.frames, source, cache) + _configure_stills(export)}
    for size, frames in filter(export.buckets.__contains__, itertools.product(export.sizes, export.lengths)):
        bucket = _name_bucket(size, frames, export.lengths)
        name = _name_list(size, frames, export.lengths)
        text += dataset(size, frames, f"video_jsonl_file = {quote(export.out / name)}", cache / bucket)
    return {DATASET_TOML: text + _configure_stills(export)}


def _configure_stills(export: ExportContents) -> str:
    """The dataset of the stills, if there are any."""
    return bool(export.stills) * (
        f"\n[[datasets]]\nresolution = {[STILL_SIDE_PX] * 2}\nimage_directory = {quote(export.out / IMAGES)}\n"
        f"cache_directory = {quote(export.out / 'cache' / IMAGES)}\nbucket_no_upscale = true\n"
    )


def _read_datasets(path: Path, target: Target, asked: Lengths | None, move: Move) -> Iterator[Listing]:
    """The datasets of musubi-tuner's settings. Relative paths in them count from where the trainer is started."""

    def faulty(what: str, effect: str, remedy: str) -> Listing:
        return make_fault_listing(path, target, Fault(what, effect, remedy))

    try:
        settings = tomllib.loads(path.read_text("utf-8"))
        general = dict(settings.get("general", {}))
        datasets = [dict(each) for each in settings["datasets"]]
    except (ValueError, KeyError, TypeError) as error:
        yield faulty(f"is not a settings file with [[datasets]] ({error})", AT_START, "correct it")
        return
    has_videos = any("video_directory" in each or "video_jsonl_file" in each for each in datasets)
    if not has_videos and not target._list_stills(path.parent):
        yield faulty("names no videos", "trains on images only", "add video_directory to a dataset")
    caches = set()
    example = f"target_frames = [{target.usual_frames}]"
    for own in datasets:
        dataset = general | own
        folder = dataset.get("video_directory")
        table = dataset.get("video_jsonl_file")
        if folder is None and table is None:
            if "image_directory" in dataset:
                loader = replace(target.loader, beside="." + str(dataset.get("caption_extension") or "txt").lstrip("."))
                yield list_images(Path(move.follow(str(dataset["image_directory"]))), replace(target, loader=loader))
            continue
        cache = dataset.get("cache_directory", folder)
        if cache is None:
            yield faulty("cache_directory is missing", AT_START, "add it")
        elif cache in caches:
            yield faulty(f"cache_directory is {cache} twice", AT_START, "give each dataset its own")
        caches.add(cache)
        trained, rate = dataset.get("target_frames", [1]), dataset.get("source_fps", float(target.fps))
        if target.loader.repeats:
            rate = float(target.fps)  # it goes by the times of the frames
        if not (isinstance(trained, list) and trained and all(type(number) is int for number in trained)):
            yield faulty(f"target_frames is {trained}", AT_START, f"write {example}")
            continue
        if not isinstance(rate, float):
            yield faulty(f"source_fps is {rate}", AT_START, "write it with a decimal point, such as 24.0")
            continue
        if dataset.get("frame_extraction") == "full":
            most = dataset.get("max_frames")
            trained = list(list_valid_lengths(target, most if type(most) is int else _MAX_FRAMES))
        elif max(trained) == 1:
            yield faulty("target_frames is missing", "trains one frame of each video", f"add {example}")
        elif not all(target.takes(number) for number in trained):
            yield faulty(
                f"target_frames is {trained}",
                "rounds it down" if target.most is None else "rounds it down, or stops",
                f"take {target.lengths}",
            )
        else:
            trained = [number for number in trained if number > 1]  # one frame of a video is no use
        if rate < target.fps:
            what = f"source_fps is {rate:g}, less than the model's {target.fps}"
            yield faulty(what, "leaves out every video", f"convert the videos to {target.fps} and delete source_fps")
            rate = float(target.fps)
        source = Path(move.follow(str(folder or table)))
        if not source.exists():
            yield make_fault_listing(path, target, make_missing_folder_fault(source))
            continue
        lines = replace(target.loader, beside="", lists=(".jsonl",))
        reader = replace(target, columns={"video" if folder else "video_path": "video", "caption": "caption"})
        reader = reader if folder else add_optional_columns(source, replace(reader, loader=lines), ".jsonl")
        rows = find_videos(source, target) if folder else _follow_rows(listed(source, reader, ".jsonl"), move)
        if folder and target._controls and (controls := dataset.get("control_directory")):
            reader = replace(reader, columns={**reader.columns, "control_path": "control"})
            rows = _pair_controls(rows, Path(move.follow(str(controls))), target)
        if "control" in target.parts - reader.parts:
            remedy = "add control_directory" if folder else "add control_path to its rows"
            yield faulty(f"names no control videos for {source.name}", "stops", remedy)
        # From a higher rate, the trainer drops frames.
        needed = tuple(math.ceil((frames - 1) * rate / target.fps) + 1 for frames in asked or sorted(trained))
        root = Path()
        if table and not folder and not target.takes_samples:
            # The versions that have MiniMax-H3 also look beside the list.
            first = next((row.cells for row in listed(source, reader, ".jsonl") if row.cells), {})
            root = root if Path(move.follow(str(first.get("video_path")))).exists() else source.parent
        yield replace(Listing._from_lengths(rows, reader, needed, rate, root), _folder=source.parent)


def _pair_controls(rows: Iterator[Row], folder: Path, target: Target) -> Iterator[Row]:
    """The rows with what musubi-tuner finds in its ``control_directory``: the video's name with any ending, or none."""
    endings = ["", *sorted(target.loader.videos), *sorted(map(str.upper, target.loader.videos))]
    for row in rows:
        same = folder / row.name
        found = (
            next(filter(os.path.exists, map(same.with_suffix, (same.suffix, *endings))), same) if row.cells else None
        )
        yield replace(row, cells=row.cells and {**row.cells, "control_path": str(found)})


def _follow_rows(rows: Iterator[Row], move: Move) -> Iterator[Row]:
    if not move.has_moved:
        return rows
    return (replace(row, cells=json.loads(move.follow_row(json.dumps(row.cells)))) for row in rows)


@dataclass(frozen=True)
class _Memory:
    """The GiB of a Wan model in training, counted with the trainer's own model and LoRA on tensors without data.

    ``block`` has 16 bits. ``fixed`` is the other weights, and a LoRA of rank 32 with gradients and AdamW. ``work`` is the
    peak of one block's backward pass, for 832×480×81.
    """

    block: float
    fixed: float
    work: float

    def list_options(self, export: ExportContents) -> Iterator[tuple[str, float]]:
        """Options and their GiB for the largest sample, from the fastest to the leanest."""
        buckets = export.buckets or [(size, export.frames) for size in export.sizes if export.has_clips]
        tokens = max([area(size) * (frames // 4 + 1) for size, frames in buckets] + [STILL_SIDE_PX**2]) / 256
        least = self.fixed + self.work * tokens / 32_760
        inputs = _BLOCKS * tokens * _WIDTH * 2 / 2**30
        yield "", least + inputs + _BLOCKS * self.block
        options, least = "--fp8_base --fp8_scaled", least + self.block  # one block is widened for its turn
        yield options, least + inputs + _BLOCKS * self.block / 2
        options = f"{options} --gradient_checkpointing_cpu_offload"
        least = least + inputs / _BLOCKS
        yield options, least + _BLOCKS * self.block / 2
        for swapped in range(4, _BLOCKS, 4):
            yield f"{options} --blocks_to_swap {swapped}", least + (_BLOCKS + 1 - swapped) * self.block / 2

    def describe(self, export: ExportContents, name: str) -> str:
        """The README's sections for the training whose output has this ``name``."""
        options = dict(self.list_options(export))
        rows = {}
        for gb in (80, 48, 24):
            if (fit := next((each for each, gib in options.items() if gib <= _USABLE * gb), None)) is None:
                rows[gb] = "it does not fit; export with fewer `--frames` or a smaller `--size`"
            else:
                rows[gb] = f"append `{fit}` to the training ({options[fit]:.0f} GiB)" if fit else "nothing"
        memory = (
            f"As written, a training needs {options['']:.0f} GiB for the largest sample. That is computed, not measured.\n"
            "The trainer recommends 64 GB of main memory."
        )
        disk = describe_disk(export, 2 * models.WAN_LORA_GB, f"That is for 32 bits. {_ON_STATES}")
        return describe_run(export, memory, rows, _explain_resuming(export, name)) + disk


_BLOCKS = 40
_WIDTH = 5120
_USABLE = 0.87  # GiB for each GB in a GPU's name; the rest is for CUDA and fragmentation
_T2V = _Memory(0.655, 2.72, 11.0)
_CONTROL = _Memory(0.752, 3.13, 11.7)
_WHERE = "In a checkout of https://github.com/kohya-ss/musubi-tuner ({}), with the weights that its `docs/{}.md` names:"
_FOR_WAN = _WHERE.format("tried at commit 30c658c", "wan")
_ON_STATES = "The last states stay too, each as large as up to three checkpoints."
_VAE = "--vae Wan2.1_VAE.pth"
_T5 = "--t5 models_t5_umt5-xxl-enc-bf16.pth"
_CACHE_PROMPTS = f"python src/musubi_tuner/wan_cache_text_encoder_outputs.py PRINTED {_T5}"
_EXPERT = "wan2.2_t2v_{}_noise_14B_fp16.safetensors"


def _spell_run(export: ExportContents, name: str) -> str:
    return (
        f"--sdpa --gradient_checkpointing --max_train_steps {export.steps} --save_every_n_steps {export.save_steps} "
        f"--save_state --save_last_n_steps_state {export.save_steps} --output_dir lora --output_name {name}"
    )


def _spell_training(export: ExportContents, model: str, precision: str, name: str) -> str:
    return (
        f"accelerate launch --mixed_precision {precision} src/musubi_tuner/wan_train_network.py PRINTED {model} "
        "--network_module networks.lora_wan --network_dim 32 --optimizer_type adamw --learning_rate 2e-4 "
        f"--timestep_sampling shift --mixed_precision {precision} {_spell_run(export, name)}"
    )


def _explain_resuming(export: ExportContents, name: str) -> str:
    done = export.save_steps
    return (
        "To resume, name the last saved state. The trainer counts from 0 again, so give it the remaining steps and a new "
        f"folder, where the LoRA will then be.\nAfter {done} steps, append "
        f"`--resume lora/{name}-step{done:08}-state --max_train_steps {export.steps - done} --output_dir lora2`."
    )


def _guide(export: ExportContents) -> str:
    """One run can train both experts, but it holds both, or copies them to and fro."""
    width, height = export.sizes[0]
    trainings = (
        _spell_training(
            export,
            f"--task t2v-A14B --dit {_EXPERT.format(expert)} --force_v2_1_time_embedding --discrete_flow_shift 12.0 "
            f"--min_timestep {first} --max_timestep {last} --preserve_distribution_shape",
            "fp16",
            f"faces_{expert}",
        )
        for expert, first, last in (("low", 0, 875), ("high", 875, 1000))
    )
    return (
        _FOR_WAN
        + format_code_block(f"python src/musubi_tuner/wan_cache_latents.py PRINTED {_VAE}", _CACHE_PROMPTS, *trainings)
        + f"This trains text to video. {models.BOTH_EXPERTS_NOTE}\n"
        "For image to video, add `--i2v` to the first command, and train its weights with "
        "`--task i2v-A14B --discrete_flow_shift 5.0`, and with 900 in place of 875.\n"
        "Stills do not suit image to video, because the model is given the only frame.\n\n"
        + _T2V.describe(export, "faces_low")
        + "## Generating\n\nOn a small GPU, append `--fp8 --fp8_scaled --blocks_to_swap 20`."
        + format_code_block(
            f"python src/musubi_tuner/wan_generate_video.py --task t2v-A14B --dit {_EXPERT.format('low')} "
            f"--dit_high_noise {_EXPERT.format('high')} --lazy_loading --force_v2_1_time_embedding {_VAE} {_T5} "
            "--lora_weight lora/faces_low.safetensors --lora_weight_high_noise lora/faces_high.safetensors "
            f"--video_size {height} {width} --video_length {export.frames} --fps {export.fps} {PROMPT} --save_path results"
        )
    )


def _guide_control(export: ExportContents) -> str:
    """Image to video. Of Fun-Control, it has only Wan 2.1's first version."""
    width, height = export.sizes[0]
    size = f"{height + 8} {width}" if height > width else f"{height} {width + 8}"
    encoders = f"{_VAE} --clip models_clip_open-clip-xlm-roberta-large-vit-huge-14.pth"
    model = "--task i2v-14B-FC --dit Wan2.1-Fun-14B-Control/diffusion_pytorch_model.safetensors"
    return (
        _FOR_WAN
        + format_code_block(
            f"python src/musubi_tuner/wan_cache_latents.py PRINTED --i2v {encoders}",
            _CACHE_PROMPTS,
            _spell_training(export, f"{model} --discrete_flow_shift 3.0", "bf16", "faces"),
        )
        + "This trains Wan 2.1 Fun-Control. A task without `-FC` ignores the control videos.\n\n"
        + _CONTROL.describe(export, "faces")
        + f"{introduce_inference(export)}, with 8 added to the longer side, because the script rounds down:"
        + format_code_block(
            f"python src/musubi_tuner/wan_generate_video.py {model} {encoders} {_T5} "
            "--lora_weight lora/faces.safetensors --image_path control_portrait.png --control_path control.mp4 "
            f"--video_size {size} --video_length {export.frames} --fps {export.fps} {PROMPT} --save_path results"
        )
    )


def _guide_h3(export: ExportContents) -> str:
    """With voices, the arguments name the task, which has weights of its own.

    Without the guidance loss, training undoes the model's distillation: videos wash out, and stills lose their proportions.
    """
    given, weights = ("PRINTED", "ref2va") if export.voices else ("--task t2va PRINTED", "fl2va")
    memory = (
        "The peak is unknown. The trainer's docs give 48 GB for the text encoder, and 66 GB for the transformer.\n"
        "As in their example, 48 of its 50 blocks wait in main memory."
    )
    options = {
        80: "nothing; fewer `--blocks_to_swap` are faster",
        48: "append `--text_encoder_blocks_to_swap 50` to the second command",
        24: f"the same, and train with `--dit minimax_h3_{weights}_pruned_int8_convrot.safetensors`",
    }
    return (
        _WHERE.format("later than commit 4d3ddce, at which the loader was tried", "minimax_h3")
        + format_code_block(
            f"python minimax_h3_cache_latents.py {given} --video_vae minimax_h3_video_vae_fp16.safetensors "
            "--audio_vae minimax_h3_audio_vae_fp32.safetensors",
            f"python minimax_h3_cache_text_encoder_outputs.py {given} --text_encoder qwen3vl_32b_minimax_h3_bf16.safetensors "
            "--uncond_output ./uncond.safetensors",
            f"accelerate launch --mixed_precision bf16 minimax_h3_train_network.py {given} "
            f"--dit minimax_h3_{weights}_bf16.safetensors --network_module networks.lora_minimax_h3 --network_dim 16 "
            "--network_alpha 16 --optimizer_type adamw8bit --learning_rate 1e-4 --blocks_to_swap 48 "
            "--h3_guidance_loss_scale 4.0 --h3_guidance_loss_sigma_min 0.15 "
            "--h3_guidance_loss_uncond_cache ./uncond.safetensors "
            f"--mixed_precision bf16 {_spell_run(export, 'faces')}",
        )
        + describe_run(export, memory, options, _explain_resuming(export, "faces"))
        + describe_disk(export, None, _ON_STATES)
    )


_SHARED: Mapping[str, Any] = {
    "recipe": _configure,
    "arguments": "--dataset_config {out}/dataset.toml",
    "caches": ("cache",),
}
TARGETS = {
    "musubi": Target(
        loader=MUSUBI,
        fps=16,
        folder="videos",
        columns=VIDEO_CAPTION_COLUMNS,
        settings=_SETTINGS,
        **_SHARED,
        _guide=_guide,
        _control_columns={"control": "control_path"},
    ),
    "musubi:h3": replace(models.H3, loader=MUSUBI_H3, fewest=124, most=345, **_SHARED, _guide=_guide_h3),
}
