"""Support for the trainer musubi-tuner.

Its ``dataset.toml`` names folders of videos or lists of clips, which two scripts cache before training starts. This
module generates that file, the lists and the README's instructions for an export, and reads existing configurations for
``--check``.

A target's ``parts`` are the kinds of data that each clip has, such as ``control`` (a video of its face landmarks).
``names_references`` says that each row lists *references*: an image of the person, and their voice from another clip if
``clip.voiced``. ``loader.on_low_fps`` is the text for too low a frame rate, and is set only for MiniMax-H3.
"""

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

from faceloom.exports.checks.configurations import list_valid_lengths
from faceloom.exports.checks.listing import (
    Listing,
    add_optional_columns,
    find_videos,
    list_images,
    make_fault_listing,
    make_missing_folder_fault,
)
from faceloom.exports.relocate_script import BRACKETS, LISTS, Move, quote
from faceloom.exports.stills import IMAGES
from faceloom.exports.storage import get_trainer_path
from faceloom.exports.targets.contents import DATASET_TOML, ExportContents, TrainerListEntry
from faceloom.exports.targets.frames import Lengths
from faceloom.exports.targets.loader import AT_START, NO_AUDIO_EFFECT, REPEATED_FRAMES_EFFECT, Loader
from faceloom.exports.targets.readme import PROMPT, describe_disk, describe_run, format_code_block, introduce_inference
from faceloom.exports.targets.rows import Fault, Row, iter_list_rows
from faceloom.exports.targets.sizes import area, format_sizes
from faceloom.exports.targets.still_buckets import STILL_SIDE_PX
from faceloom.exports.targets.target import VIDEO_CAPTION_COLUMNS, ClipPart, Target
from faceloom.exports.targets.trainer import BucketLists, TrainerAdapter
from faceloom.exports.trainers import models
from faceloom.record_types import Size
from faceloom.shards.schema import HEIGHT, WIDTH

_DEFAULT_MAX_FRAMES = 129
"""The limit for ``frame_extraction = "full"`` if a dataset does not set ``max_frames``."""
_SAMPLE_SIZE_TOML = f"""\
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
"""A template of ``dataset.toml`` for 720×480 clips of one length."""


def _name_bucket(size: Size, frames: int, lengths: Lengths) -> str:
    """Return a bucket's name, such as ``832x480``, or ``832x480x81`` if the export has several lengths."""
    return format_sizes([size]) + f"x{frames}" * (len(lengths) > 1)


def _name_list(size: Size, frames: int, lengths: Lengths) -> str:
    """Return the file name of the list of a bucket's clips."""
    return f"musubi_{_name_bucket(size, frames, lengths)}.jsonl"


def _make_row(root: Path, target: Target, clip: TrainerListEntry) -> dict[str, object]:
    """Return a clip's row in its bucket's list. ``root`` is the export's path as the trainer sees it."""
    row: dict[str, object] = {"video_path": f"{root}/{target.file('video', clip.clip_id)}", "caption": clip.prompt}
    if "control" in target.parts:
        row["control_path"] = f"{root}/{target.file('control', clip.clip_id)}"
    if target.names_references:
        # A relative reference is resolved from the list's folder.
        path_prefix = f"{root}/" if root.is_absolute() else ""
        voice_references = [{"type": "audio", "path": path_prefix + target.file("voice", clip.clip_id)}] * clip.voiced
        row["references"] = [
            {"type": "image", "path": path_prefix + target.file("reference", clip.clip_id)},
            *voice_references,
        ]
    return row


class _MusubiAdapter(TrainerAdapter):
    """The hooks for musubi-tuner."""

    bucket_lists = BucketLists(LISTS, ("video_path", "caption"), _name_list, _make_row)

    def add_control(self, target: Target) -> Target:
        """Return the target with the README's instructions for Wan Fun-Control."""
        return replace(target, guide=_compose_control_guide)

    def extend_settings(self, export: ExportContents) -> str:
        """Return the dataset of the stills for ``dataset.toml``, or an empty string if there are none."""
        return _format_stills_dataset(export)

    def advise(self, target: Target, out: Path, sizes: Collection[Size]) -> Iterator[str]:
        """Yield the notes for an export with references, with square brackets in its path, or with control videos."""
        if target.names_references:
            yield (
                "pass the arguments to both caching scripts and to the training script, with the Ref2VA weights as "
                "--dit"
            )
        if re.search(r"\[[^/]+\]", str(get_trainer_path(out))):
            yield BRACKETS
        yield from models.advise_on_fun_control(target, out)

    def advise_on_cache(self, new_prompts: bool) -> str:
        """Return how to refresh the cache. Changed prompts must be cached without ``--skip_existing``."""
        return "run both caching scripts again" + ", and run the one for prompts without --skip_existing" * new_prompts

    def read_configuration(self, path: Path, target: Target, asked: Lengths | None, move: Move) -> Iterator[Listing]:
        """Return the rows that musubi-tuner would read with a ``dataset.toml``, and the faults of that file."""
        return _read_datasets(path, target, asked, move)

    def is_control_substitute(self, path: Path) -> bool:
        """Return whether the path is a folder, which the trainer reads as the frames of a control video."""
        return path.is_dir()


class _MusubiH3Adapter(_MusubiAdapter):
    """The hooks for musubi-tuner with MiniMax-H3."""

    def add_voices(self, target: Target) -> Target:
        """Return the target for the task ``ref2va``, in which clips have a reference image and a voice reference."""
        # The trainer accepts a voice only together with an image.
        columns: Mapping[str, ClipPart] = {**target.columns, "image": "reference", "audio": "voice"}
        return replace(target, columns=columns, arguments=f"{target.arguments} --task ref2va")

    def extend_arguments(self, export: ExportContents) -> str:
        """Return the argument ``--one_frame`` if the export has stills, and otherwise an empty string."""
        return " --one_frame" * bool(export.stills)


MUSUBI = Loader(
    on_broken_row="stops",
    on_short_video="skips it",
    short_control="repeats its last frame",
    videos=frozenset({".mp4", ".webm", ".avi", ".mkv", ".mov", ".flv", ".wmv", ".m4v", ".mpg", ".mpeg"}),
    caption_suffix=".txt",
    settings="musubi",
    several_lengths=True,
    trainer=_MusubiAdapter(),
)
"""How musubi-tuner reads data for Wan."""
MUSUBI_H3 = replace(
    MUSUBI,
    on_low_fps=REPEATED_FRAMES_EFFECT,
    on_missing_audio=NO_AUDIO_EFFECT,
    short_sound="stops",
    audio_column="audio_path",
    references=True,
    sidecars=frozenset({".aac", ".flac", ".m4a", ".mp3", ".ogg", ".opus", ".wav"}),
    trainer=_MusubiH3Adapter(),
)
"""How musubi-tuner reads data for MiniMax-H3."""


def _render_config_files(export: ExportContents) -> Mapping[str, str]:
    """Return the text of ``dataset.toml``, keyed by its file name.

    The clips form a single dataset if they have one length, and the buckets of one resolution include all their sizes.
    They also do if ``export.buckets`` is empty, as it is when the export records neither sizes nor lengths and has no
    subfolders. Otherwise each combination of size and length is a dataset with its own list, for these reasons:

    - With several ``target_frames`` in one dataset, the trainer would use the beginning of a long clip once for each.
    - Videos are always scaled to the resolution's area, whatever ``enable_bucket`` and ``bucket_no_upscale`` say.

    Lists are also used if there are voice references or subfolders, because only lists can name those.
    """

    def format_dataset(resolution: Size, frames: int, source: str, cache: Path) -> str:
        return (
            f"\n[[datasets]]\nresolution = {list(resolution)}\n{source}\ncache_directory = {quote(cache)}\n"
            f'target_frames = [{frames}]\nframe_extraction = "head"\n'
        )

    text = '[general]\ncaption_extension = ".txt"\nbatch_size = 1\nenable_bucket = true\n'
    multiple = export.multiple
    cache = export.out / "cache"
    has_several_lengths = len(export.lengths) > 1

    # Look for a size that can be the resolution of a single dataset. It covers another size if its area, divided by
    # that size's shorter side and rounded down to a multiple, gives the longer side.
    for resolution in export.sizes if export.has_clips else ():
        covers_all_sizes = all(
            area(resolution) // min(size) // multiple * multiple == max(size) for size in export.sizes
        )
        if not export.buckets or (covers_all_sizes and not (has_several_lengths or export.voices or export.subfolders)):
            source = f"video_directory = {quote(export.videos)}"
            source += f"\ncontrol_directory = {quote(export.out / 'control')}" * export.control
            return {
                DATASET_TOML: text
                + format_dataset(resolution, export.frames, source, cache)
                + _format_stills_dataset(export)
            }

    for size, frames in filter(export.buckets.__contains__, itertools.product(export.sizes, export.lengths)):
        bucket = _name_bucket(size, frames, export.lengths)
        list_name = _name_list(size, frames, export.lengths)
        text += format_dataset(size, frames, f"video_jsonl_file = {quote(export.out / list_name)}", cache / bucket)
    return {DATASET_TOML: text + _format_stills_dataset(export)}


def _format_stills_dataset(export: ExportContents) -> str:
    """Return the ``[[datasets]]`` entry for the stills, or an empty string if there are none."""
    return bool(export.stills) * (
        f"\n[[datasets]]\nresolution = {[STILL_SIDE_PX] * 2}\nimage_directory = {quote(export.out / IMAGES)}\n"
        f"cache_directory = {quote(export.out / 'cache' / IMAGES)}\nbucket_no_upscale = true\n"
    )


def _read_datasets(path: Path, target: Target, requested_lengths: Lengths | None, move: Move) -> Iterator[Listing]:
    """Yield the rows of each dataset in a musubi-tuner configuration, and the faults of the configuration itself.

    Relative paths in it are resolved from the current directory, as the trainer resolves them from where it is started.
    A file that cannot be parsed yields only that fault. A dataset with neither videos nor an ``image_directory`` is
    skipped.

    Args:
        requested_lengths: The length from ``--frames``, which overrides the configuration, or None.
        move: Translates the configuration's paths if the export has been moved.
    """

    def report_fault(problem: str, effect: str, remedy: str) -> Listing:
        return make_fault_listing(path, target, Fault(problem, effect, remedy))

    try:
        settings = tomllib.loads(path.read_text("utf-8"))
        general = dict(settings.get("general", {}))
        datasets = [dict(dataset) for dataset in settings["datasets"]]
    except (ValueError, KeyError, TypeError) as error:
        yield report_fault(f"is not a valid configuration file with [[datasets]] ({error})", AT_START, "correct it")
        return

    # An export that has only stills is meant to have no videos.
    has_videos = any("video_directory" in dataset or "video_jsonl_file" in dataset for dataset in datasets)
    if not has_videos and not target.list_stills(path.parent):
        yield report_fault("lists no videos", "trains on images only", "add video_directory to a dataset")

    seen_caches = set()
    for dataset_settings in datasets:
        dataset = general | dataset_settings
        folder = dataset.get("video_directory")
        if folder is None and dataset.get("video_jsonl_file") is None:
            if "image_directory" in dataset:
                yield _list_image_dataset(dataset, target, move)
            continue

        cache = dataset.get("cache_directory", folder)
        if cache is None:
            yield report_fault("cache_directory is missing", AT_START, "add it")
        elif cache in seen_caches:
            yield report_fault(
                f"two datasets have the cache_directory {cache}", AT_START, "use a separate one for each dataset"
            )
        seen_caches.add(cache)

        yield from _read_video_dataset(path, dataset, target, requested_lengths, move)


def _list_image_dataset(dataset: Mapping[str, Any], target: Target, move: Move) -> Listing:
    """List the images in a dataset's ``image_directory``, whose captions are in files with its ``caption_extension``."""
    loader = replace(target.loader, caption_suffix="." + str(dataset.get("caption_extension") or "txt").lstrip("."))
    return list_images(Path(move.follow(str(dataset["image_directory"]))), replace(target, loader=loader))


def _read_video_dataset(
    path: Path, dataset: Mapping[str, Any], target: Target, requested_lengths: Lengths | None, move: Move
) -> Iterator[Listing]:
    """Yield the faults of one ``[[datasets]]`` entry with videos, and then its rows.

    The rows are skipped if ``target_frames`` or ``source_fps`` has the wrong type, or if the folder or list is missing.

    Args:
        path: The configuration file, for which the faults are reported.
        dataset: The entry's settings, merged with those of ``[general]``.
        requested_lengths: The length from ``--frames``, which overrides the configuration, or None.
    """
    # Check the lengths and the frame rate.
    target_frames = dataset.get("target_frames", [1])
    source_fps = dataset.get("source_fps", float(target.fps))
    if target.loader.on_low_fps:
        source_fps = float(target.fps)  # This loader resamples by the frames' timestamps.
    if (type_fault := _find_type_fault(target_frames, source_fps, target)) is not None:
        yield make_fault_listing(path, target, type_fault)
        return
    lengths, length_fault = _resolve_lengths(dataset, target_frames, target)
    if length_fault is not None:
        yield make_fault_listing(path, target, length_fault)
    if source_fps < target.fps:
        problem = f"source_fps is {source_fps:g}, less than the model's {target.fps}"
        remedy = f"convert the videos to {target.fps} fps and delete source_fps"
        yield make_fault_listing(path, target, Fault(problem, "skips every video", remedy))
        source_fps = float(target.fps)

    # Find the videos and their control videos.
    folder = dataset.get("video_directory")
    list_file = dataset.get("video_jsonl_file")
    source = Path(move.follow(str(folder or list_file)))
    if not source.exists():
        yield make_fault_listing(path, target, make_missing_folder_fault(source))
        return
    if folder:
        rows, reading_target = _read_folder_rows(source, dataset.get("control_directory"), target, move)
    else:
        rows, reading_target = _read_list_rows(source, target, move)

    # `reading_target` has the columns that the rows really have, so this finds control videos that are expected but
    # missing.
    if "control" in target.parts - reading_target.parts:
        remedy = "add control_directory" if folder else "add control_path to its rows"
        yield make_fault_listing(path, target, Fault(f"lists no control videos for {source.name}", "stops", remedy))

    # The trainer drops frames from a video with a higher frame rate, so such a video needs more of them.
    source_lengths = tuple(
        math.ceil((frames - 1) * source_fps / target.fps) + 1 for frames in requested_lengths or sorted(lengths)
    )

    # `root` is the folder from which the rows' paths are resolved. Of this trainer's targets, `takes_samples` is False
    # only for MiniMax-H3.
    root = Path()
    if list_file and not folder and not target.takes_samples:
        # The trainer's versions that support MiniMax-H3 also resolve paths from the list's folder.
        root = _find_list_root(source, reading_target, move)
    yield replace(Listing.from_lengths(rows, reading_target, source_lengths, source_fps, root), folder=source.parent)


def _find_type_fault(target_frames: object, source_fps: object, target: Target) -> Fault | None:
    """Return a fault if ``target_frames`` is not a non-empty list of integers, or ``source_fps`` is not a float."""
    if not (isinstance(target_frames, list) and target_frames and all(type(length) is int for length in target_frames)):
        return Fault(f"target_frames is {target_frames}", AT_START, f"set {_format_usual_frames(target)}")
    if not isinstance(source_fps, float):
        return Fault(f"source_fps is {source_fps}", AT_START, "write it with a decimal point, such as 24.0")
    return None


def _resolve_lengths(
    dataset: Mapping[str, Any], target_frames: list[int], target: Target
) -> tuple[list[int], Fault | None]:
    """Return the frame counts against which a dataset's videos are checked, and any fault of its ``target_frames``.

    With ``frame_extraction = "full"``, that setting is ignored, and the model's lengths up to ``max_frames`` are used.
    """
    if dataset.get("frame_extraction") == "full":
        max_frames = dataset.get("max_frames")
        return list(list_valid_lengths(target, max_frames if type(max_frames) is int else _DEFAULT_MAX_FRAMES)), None
    if max(target_frames) == 1:
        remedy = f"add {_format_usual_frames(target)}"
        return target_frames, Fault("target_frames is missing", "trains on only one frame of each video", remedy)
    if not all(target.accepts_frames(length) for length in target_frames):
        effect = "rounds it down" if target.max_frames is None else "rounds it down, or stops"
        return target_frames, Fault(f"target_frames is {target_frames}", effect, f"use {target.lengths}")
    # A single frame of a video is of no use.
    return [length for length in target_frames if length > 1], None


def _format_usual_frames(target: Target) -> str:
    """Return the line of ``dataset.toml`` that sets the model's usual length."""
    return f"target_frames = [{target.usual_frames}]"


def _read_folder_rows(folder: Path, control_folder: object, target: Target, move: Move) -> tuple[Iterator[Row], Target]:
    """Return the rows of a ``video_directory``, and the target with the columns that they have.

    Args:
        control_folder: The dataset's ``control_directory``, or None. It is ignored if the target takes no control videos.
    """
    reading_target = replace(target, columns={"video": "video", "caption": "caption"})
    rows = find_videos(folder, target)
    if not (target.controls and control_folder):
        return rows, reading_target
    control_target = replace(reading_target, columns={**reading_target.columns, "control_path": "control"})
    return _add_control_paths(rows, Path(move.follow(str(control_folder))), target), control_target


def _read_list_rows(list_path: Path, target: Target, move: Move) -> tuple[Iterator[Row], Target]:
    """Return the rows of a ``video_jsonl_file``, and the target with the columns that they have."""
    jsonl_loader = replace(target.loader, caption_suffix="", lists=(".jsonl",))
    jsonl_target = replace(target, columns={"video_path": "video", "caption": "caption"}, loader=jsonl_loader)
    reading_target = add_optional_columns(list_path, jsonl_target, ".jsonl")
    return _relocate_rows(iter_list_rows(list_path, reading_target, ".jsonl"), move), reading_target


def _find_list_root(list_path: Path, target: Target, move: Move) -> Path:
    """Return the current directory if the list's first video is found from there, and otherwise the list's folder."""
    first_cells = next((row.cells for row in iter_list_rows(list_path, target, ".jsonl") if row.cells), {})
    return Path() if Path(move.follow(str(first_cells.get("video_path")))).exists() else list_path.parent


def _add_control_paths(rows: Iterator[Row], folder: Path, target: Target) -> Iterator[Row]:
    """Yield the rows with the ``control_path`` that musubi-tuner would find in its ``control_directory``.

    The trainer looks for the video's name with any video extension, or with none. If nothing exists, the row gets the
    video's exact name, so that the file is reported as missing.
    """
    extensions = ["", *sorted(target.loader.videos), *sorted(map(str.upper, target.loader.videos))]
    for row in rows:
        same_name_path = folder / row.name
        control_path = (
            next(
                filter(os.path.exists, map(same_name_path.with_suffix, (same_name_path.suffix, *extensions))),
                same_name_path,
            )
            if row.cells
            else None
        )
        yield replace(row, cells=row.cells and {**row.cells, "control_path": str(control_path)})


def _relocate_rows(rows: Iterator[Row], move: Move) -> Iterator[Row]:
    """Return the rows with their paths translated to the export's current location, if it has been moved."""
    if not move.has_moved:
        return rows
    return (replace(row, cells=json.loads(move.follow_row(json.dumps(row.cells)))) for row in rows)


@dataclass(frozen=True)
class _WanMemoryModel:
    """An estimate of the GPU memory that training a Wan LoRA needs.

    The figures were counted with the trainer's own model and LoRA, on tensors without data.

    Attributes:
        block: The GiB of one transformer block's weights, in 16 bits.
        fixed: The GiB of all other weights, and of a LoRA of rank 32 with its gradients and AdamW state.
        work: The peak GiB of one block's backward pass, for a clip of 832×480×81.
    """

    block: float
    fixed: float
    work: float

    def list_options(self, export: ExportContents) -> Iterator[tuple[str, float]]:
        """Yield sets of memory-saving arguments, from the fastest to the leanest, each with the GiB that the largest
        sample needs.
        """
        buckets = export.buckets or [(size, export.frames) for size in export.sizes if export.has_clips]

        # A token covers 16×16 px of one latent frame, and the VAE compresses time by 4. The largest possible still sets
        # a lower limit.
        num_tokens = max([area(size) * (frames // 4 + 1) for size, frames in buckets] + [STILL_SIDE_PX**2]) / 256

        # A clip of 832×480×81 has 32 760 tokens. Gradient checkpointing keeps the input of each block, in 16 bits.
        base_gib = self.fixed + self.work * num_tokens / 32_760
        block_inputs_gib = _NUM_BLOCKS * num_tokens * _HIDDEN_SIZE * 2 / 2**30
        yield "", base_gib + block_inputs_gib + _NUM_BLOCKS * self.block

        options = "--fp8_base --fp8_scaled"
        base_gib = base_gib + self.block  # The block that is running is converted back to 16 bits.
        yield options, base_gib + block_inputs_gib + _NUM_BLOCKS * self.block / 2

        options = f"{options} --gradient_checkpointing_cpu_offload"
        base_gib = base_gib + block_inputs_gib / _NUM_BLOCKS
        yield options, base_gib + _NUM_BLOCKS * self.block / 2

        for num_swapped in range(4, _NUM_BLOCKS, 4):
            yield (
                f"{options} --blocks_to_swap {num_swapped}",
                base_gib + (_NUM_BLOCKS + 1 - num_swapped) * self.block / 2,
            )

    def describe(self, export: ExportContents, output_name: str) -> str:
        """Return the README's sections on GPU memory, length, resuming and disk space, for the run with this
        ``--output_name``.
        """
        gib_by_options = dict(self.list_options(export))
        changes_by_gpu_gb = {}
        for gb in (80, 48, 24):
            if (
                fitting_options := next(
                    (options for options, gib in gib_by_options.items() if gib <= _USABLE_GIB_PER_GB * gb), None
                )
            ) is None:
                changes_by_gpu_gb[gb] = "training does not fit; export with fewer `--frames` or a smaller `--size`"
            else:
                changes_by_gpu_gb[gb] = (
                    (f"append `{fitting_options}` to the training command ({gib_by_options[fitting_options]:.0f} GiB)")
                    if fitting_options
                    else "nothing"
                )
        memory_note = (
            f"With the commands above, training needs {gib_by_options['']:.0f} GiB for the largest sample. This is an "
            "estimate, not a measurement.\n"
            "The trainer's authors recommend 64 GB of main memory."
        )
        disk_section = describe_disk(
            export, 2 * models.WAN_LORA_GB, f"These sizes assume 32-bit weights. {_STATES_NOTE}"
        )
        return (
            describe_run(export, memory_note, changes_by_gpu_gb, _explain_resuming(export, output_name)) + disk_section
        )


_NUM_BLOCKS = 40
"""The number of transformer blocks in Wan 14B."""
_HIDDEN_SIZE = 5120
_USABLE_GIB_PER_GB = 0.87
"""The usable GiB for each GB in a GPU's name. The rest is lost to CUDA and fragmentation."""
_T2V_MEMORY = _WanMemoryModel(0.655, 2.72, 11.0)
_CONTROL_MEMORY = _WanMemoryModel(0.752, 3.13, 11.7)
_INTRO_TEMPLATE = (
    "Run these commands in a checkout of https://github.com/kohya-ss/musubi-tuner ({}), with the model weights "
    "listed in its `docs/{}.md`:"
)
_WAN_INTRO = _INTRO_TEMPLATE.format("tried at commit 30c658c", "wan")
_STATES_NOTE = "The most recent training states are kept too, and each is up to three times as large as a checkpoint."
_VAE_ARGUMENT = "--vae Wan2.1_VAE.pth"
_T5_ARGUMENT = "--t5 models_t5_umt5-xxl-enc-bf16.pth"
_CACHE_PROMPTS_COMMAND = f"python src/musubi_tuner/wan_cache_text_encoder_outputs.py PRINTED {_T5_ARGUMENT}"
_EXPERT_WEIGHTS = "wan2.2_t2v_{}_noise_14B_fp16.safetensors"
"""A template of the file name of a Wan 2.2 expert's weights, to be filled with ``low`` or ``high``."""


def _format_run_arguments(export: ExportContents, output_name: str) -> str:
    """Return the training arguments that all models share, such as the number of steps, the checkpoint interval and the
    output.
    """
    return (
        f"--sdpa --gradient_checkpointing --max_train_steps {export.steps} --save_every_n_steps {export.save_steps} "
        f"--save_state --save_last_n_steps_state {export.save_steps} --output_dir lora --output_name {output_name}"
    )


def _format_wan_training_command(export: ExportContents, model_arguments: str, precision: str, output_name: str) -> str:
    """Return the command that trains a Wan LoRA."""
    return (
        f"accelerate launch --mixed_precision {precision} src/musubi_tuner/wan_train_network.py PRINTED {model_arguments} "
        "--network_module networks.lora_wan --network_dim 32 --optimizer_type adamw --learning_rate 2e-4 "
        f"--timestep_sampling shift --mixed_precision {precision} {_format_run_arguments(export, output_name)}"
    )


def _explain_resuming(export: ExportContents, output_name: str) -> str:
    """Return the README's paragraph on resuming, with the first checkpoint as an example."""
    steps_done = export.save_steps
    return (
        "To resume, pass the last saved state. The trainer restarts its step counter at 0, so also pass the number "
        "of remaining steps, and a new output folder for the LoRA.\n"
        f"For example, after {steps_done} steps, append `--resume lora/{output_name}-step{steps_done:08}-state "
        f"--max_train_steps {export.steps - steps_done} --output_dir lora2`."
    )


def _compose_guide(export: ExportContents) -> str:
    """Return the README's instructions for Wan 2.2, with a separate training run for each of its two experts.

    One run could train both, but it would have to hold both in GPU memory, or copy them back and forth.
    """
    width, height = export.sizes[0]
    training_commands = (
        _format_wan_training_command(
            export,
            f"--task t2v-A14B --dit {_EXPERT_WEIGHTS.format(expert)} --force_v2_1_time_embedding --discrete_flow_shift 12.0 "
            f"--min_timestep {min_timestep} --max_timestep {max_timestep} --preserve_distribution_shape",
            "fp16",
            f"faces_{expert}",
        )
        for expert, min_timestep, max_timestep in (("low", 0, 875), ("high", 875, 1000))
    )
    return (
        _WAN_INTRO
        + format_code_block(
            f"python src/musubi_tuner/wan_cache_latents.py PRINTED {_VAE_ARGUMENT}",
            _CACHE_PROMPTS_COMMAND,
            *training_commands,
        )
        + (
            f"This trains a text-to-video LoRA. {models.BOTH_EXPERTS_NOTE}\n"
            "For image-to-video training, add `--i2v` to the first command. Then train the image-to-video "
            "weights with `--task i2v-A14B --discrete_flow_shift 5.0`, and replace 875 with 900.\n"
            "Stills are not suitable for image-to-video training, because their only frame is the model's "
            "input.\n\n"
        )
        + _T2V_MEMORY.describe(export, "faces_low")
        + "## Generating\n\nOn a small GPU, append `--fp8 --fp8_scaled --blocks_to_swap 20`."
        + format_code_block(
            f"python src/musubi_tuner/wan_generate_video.py --task t2v-A14B --dit {_EXPERT_WEIGHTS.format('low')} "
            f"--dit_high_noise {_EXPERT_WEIGHTS.format('high')} --lazy_loading --force_v2_1_time_embedding "
            f"{_VAE_ARGUMENT} {_T5_ARGUMENT} "
            "--lora_weight lora/faces_low.safetensors --lora_weight_high_noise lora/faces_high.safetensors "
            f"--video_size {height} {width} --video_length {export.frames} --fps {export.fps} {PROMPT} --save_path results"
        )
    )


def _compose_control_guide(export: ExportContents) -> str:
    """Return the README's instructions for image-to-video training and inference with control videos.

    They use the first version of Wan 2.1 Fun-Control, because musubi-tuner supports no other.
    """
    width, height = export.sizes[0]

    # The inference script rounds the size down, so add 8 px to the longer side.
    size_arguments = f"{height + 8} {width}" if height > width else f"{height} {width + 8}"
    encoder_arguments = f"{_VAE_ARGUMENT} --clip models_clip_open-clip-xlm-roberta-large-vit-huge-14.pth"
    model_arguments = "--task i2v-14B-FC --dit Wan2.1-Fun-14B-Control/diffusion_pytorch_model.safetensors"
    return (
        _WAN_INTRO
        + format_code_block(
            f"python src/musubi_tuner/wan_cache_latents.py PRINTED --i2v {encoder_arguments}",
            _CACHE_PROMPTS_COMMAND,
            _format_wan_training_command(export, f"{model_arguments} --discrete_flow_shift 3.0", "bf16", "faces"),
        )
        + "This trains Wan 2.1 Fun-Control. A task without `-FC` ignores the control videos.\n\n"
        + _CONTROL_MEMORY.describe(export, "faces")
        + (
            f"{introduce_inference(export)}, run this command. It adds 8 px to the longer side, because the "
            "script rounds the size down:"
        )
        + format_code_block(
            f"python src/musubi_tuner/wan_generate_video.py {model_arguments} {encoder_arguments} {_T5_ARGUMENT} "
            "--lora_weight lora/faces.safetensors --image_path control_portrait.png --control_path control.mp4 "
            f"--video_size {size_arguments} --video_length {export.frames} --fps {export.fps} {PROMPT} --save_path results"
        )
    )


def _compose_h3_guide(export: ExportContents) -> str:
    """Return the README's instructions for MiniMax-H3.

    With voice references, the export's arguments already name the task, and that task has its own weights.

    The command turns on the guidance loss. Without it, training undoes the model's distillation: videos wash out, and
    stills lose their proportions.
    """
    data_arguments, weights_name = ("PRINTED", "ref2va") if export.voices else ("--task t2va PRINTED", "fl2va")
    memory_note = (
        "The peak memory use is unknown. According to the trainer's documentation, the text encoder takes 48 GB and "
        "the transformer 66 GB.\n"
        "As in the trainer's own example, these commands offload 48 of the transformer's 50 blocks to main memory."
    )
    changes_by_gpu_gb = {
        80: "nothing; a lower `--blocks_to_swap` is faster",
        48: "append `--text_encoder_blocks_to_swap 50` to the second command",
        24: (
            f"the same as for 48 GB, and train with `--dit minimax_h3_{weights_name}_pruned_int8_convrot.safetensors`"
        ),
    }
    return (
        _INTRO_TEMPLATE.format(
            "use a version later than commit 4d3ddce, at which only the data loader was tried", "minimax_h3"
        )
        + format_code_block(
            f"python minimax_h3_cache_latents.py {data_arguments} --video_vae minimax_h3_video_vae_fp16.safetensors "
            "--audio_vae minimax_h3_audio_vae_fp32.safetensors",
            f"python minimax_h3_cache_text_encoder_outputs.py {data_arguments} "
            "--text_encoder qwen3vl_32b_minimax_h3_bf16.safetensors --uncond_output ./uncond.safetensors",
            f"accelerate launch --mixed_precision bf16 minimax_h3_train_network.py {data_arguments} "
            f"--dit minimax_h3_{weights_name}_bf16.safetensors --network_module networks.lora_minimax_h3 --network_dim 16 "
            "--network_alpha 16 --optimizer_type adamw8bit --learning_rate 1e-4 --blocks_to_swap 48 "
            "--h3_guidance_loss_scale 4.0 --h3_guidance_loss_sigma_min 0.15 "
            "--h3_guidance_loss_uncond_cache ./uncond.safetensors "
            f"--mixed_precision bf16 {_format_run_arguments(export, 'faces')}",
        )
        + describe_run(export, memory_note, changes_by_gpu_gb, _explain_resuming(export, "faces"))
        + describe_disk(export, None, _STATES_NOTE)
    )


_SHARED_TARGET_FIELDS: Mapping[str, Any] = {
    "recipe": _render_config_files,
    "arguments": "--dataset_config {out}/dataset.toml",
    "caches": ("cache",),
}
TARGETS = {
    "musubi": Target(
        loader=MUSUBI,
        fps=16,
        folder="videos",
        columns=VIDEO_CAPTION_COLUMNS,
        settings=_SAMPLE_SIZE_TOML,
        **_SHARED_TARGET_FIELDS,
        guide=_compose_guide,
        control_columns={"control": "control_path"},
    ),
    "musubi:h3": replace(
        models.H3, loader=MUSUBI_H3, min_frames=124, max_frames=345, **_SHARED_TARGET_FIELDS, guide=_compose_h3_guide
    ),
}
"""This trainer's targets, keyed by the name that ``--for`` accepts."""
