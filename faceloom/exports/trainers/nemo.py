"""Support for the trainer NeMo Automodel. Its preprocessing turns the export into a cache, and training reads only that
cache.

A *triplet* is a target video, a driving video and a reference image, from which Wan-Animate-2 learns.

``target.paired`` is true for the target with triplets. A target's ``size_arguments`` are used unless the clips have the
default size of 720×480. They replace the text ``sample_arguments``, or else are appended.
"""

import math
from collections.abc import Collection, Iterator
from pathlib import Path

from faceloom.exports.targets.contents import ExportContents
from faceloom.exports.targets.loader import Loader
from faceloom.exports.targets.readme import describe_disk, describe_run, format_code_block
from faceloom.exports.targets.sizes import WAN_SIZES, area
from faceloom.exports.targets.target import VIDEO_CAPTION_COLUMNS, Target
from faceloom.exports.targets.trainer import TrainerAdapter
from faceloom.host.messages.plural import pluralize
from faceloom.record_types import Size


class _NeMoAdapter(TrainerAdapter):
    """The hooks for NeMo Automodel."""

    def advise(self, target: Target, out: Path, sizes: Collection[Size]) -> Iterator[str]:
        """Yield a note that ``--resolution_preset`` must be left out, if a text-to-video export has several sizes."""
        if not target.paired and len(set(sizes)) > 1:
            yield "do not pass --resolution_preset, because the trainer rejects it together with --max_pixels"

    def advise_on_cache(self, new_prompts: bool) -> str:
        """Return how to refresh the cache, which has to be rebuilt after any change."""
        return "delete it and run the preprocessing again"


_FILE_NAME_CAPTION_EFFECT = "uses the file name as its caption"
NEMO = Loader(
    on_broken_row="skips it",
    on_short_video="trains on fewer frames",
    no_caption=_FILE_NAME_CAPTION_EFFECT,
    empty_caption=_FILE_NAME_CAPTION_EFFECT,
    videos=frozenset({".mp4", ".avi", ".mov", ".mkv", ".webm"}),
    caption_suffix=".json",
    subfolders=True,
    spreads=True,
    own_buckets=True,
    trainer=_NeMoAdapter(),
)
"""How NeMo reads a folder of videos with captions."""
NEMO_TRIPLETS = Loader(
    on_broken_row="stops",
    on_short_video="repeats its last frame",
    short_control="repeats its last frame",
    lists=(".jsonl",),
    on_low_fps="repeats frames",
    one_shape=True,
    trainer=_NeMoAdapter(),
)
"""How NeMo reads a list of triplets."""


def _format_size_arguments(export: ExportContents) -> str:
    """Return the arguments for the clips' sizes: a fixed size if there is only one, and otherwise ``--max_pixels``.

    Given the area of Wan's landscape size, NeMo's size buckets include all three sizes of that preset.
    ``export.family`` holds the preset's sizes, with the landscape one first.
    """
    (width, height), *other_sizes = export.sizes
    return f"--max_pixels {area(export.family[0])}" if other_sizes else f"--width {width} --height {height}"


def _format_triplet_size_argument(export: ExportContents) -> str:
    """Return the ``--max_pixels`` argument at which triplets keep their size.

    The trainer scales them to this area and rounds down. One extra pixel prevents a floating-point error from costing
    16 px of a side.
    """
    return f"--max_pixels {area(export.sizes[0]) + 1}"


def _format_commands(export: ExportContents, version: str, preprocessing_arguments: str, recipe_file: str) -> str:
    """Return the README's commands for installation, preprocessing and training.

    Args:
        version: The text that follows the repository's URL, and says which version was tried.
        recipe_file: The name of the trainer's example configuration.
    """
    return (
        f"In a checkout of https://github.com/NVIDIA-NeMo/Automodel{version}, install the trainer with its extras for "
        "diffusion models:"
        + format_code_block("uv sync --frozen --extra diffusion --extra diffusion-media", "source .venv/bin/activate")
        + "Then encode the clips, and train:"
        + format_code_block(
            f"python -m tools.diffusion.preprocessing_multiprocess {preprocessing_arguments} --output_dir cache PRINTED",
            "torchrun --nproc-per-node 8 examples/diffusion/finetune/finetune.py "
            f"-c examples/diffusion/finetune/{recipe_file} "
            "--data.dataloader.cache_dir cache --checkpoint.checkpoint_dir checkpoints "
            f"--step_scheduler.num_epochs {export.epochs} --step_scheduler.ckpt_every_steps {export.save_steps // 2}",
        )
    )


def _describe_run(export: ExportContents, memory_note: str) -> str:
    """Return the README's sections on GPU memory, length, resuming and disk space, for full fine-tuning on 8 GPUs."""
    length_text = (
        f"{pluralize(export.epochs, 'epoch')}, and saves a checkpoint every {export.save_steps // 2} steps of 8 samples"
    )
    memory_note = f"This recipe trains the whole model, on 8 GPUs. {memory_note}"

    # A step takes 8 samples, one on each GPU. A checkpoint has 14 billion weights of 4 bytes, and two optimiser buffers
    # of the same size.
    num_checkpoints = math.ceil(export.epochs * export.samples / 8 / (export.save_steps // 2))
    disk_section = describe_disk(
        export,
        14 * 4 * 3,
        "Each checkpoint holds 14 billion weights and the AdamW state, in 32-bit precision.",
        num_checkpoints,
    )
    return describe_run(export, memory_note, {}, "To resume, run `torchrun` again.", length_text) + disk_section


def _compose_guide(export: ExportContents) -> str:
    """Return the README's instructions for text-to-video training of Wan 2.1."""
    return (
        _format_commands(export, " (tried at commit 36044ad3)", "video --processor wan", "wan2_1_t2v_flow.yaml")
        + "For clips of 720×480, append `--width 720 --height 480` to the command that encodes them.\n\n"
        + _describe_run(
            export, "The trainer's authors recommend 80 GB per GPU; their minimum of 40 GB applies to Wan 1.3B."
        )
    )


def _compose_triplet_guide(export: ExportContents) -> str:
    """Return the README's instructions for training Wan-Animate-2 on triplets."""
    preprocessing = "wan-animate --model_name Wan-AI/Wan2.2-Animate-2-14B-Diffusers"

    # Earlier commits of that pull request call methods that no release of Diffusers has.
    commands = _format_commands(export, "/pull/3496 (read at commit 4523e794)", preprocessing, "wan_animate2_flow.yaml")
    return commands + _describe_run(export, "Its memory requirement is unknown.")


TARGETS = {
    "nemo": Target(
        loader=NEMO,
        fps=16,
        folder="videos",
        columns=VIDEO_CAPTION_COLUMNS,
        arguments="--video_dir {out}/videos --caption_format sidecar --target_frames {frames}",
        size_arguments=_format_size_arguments,
        guide=_compose_guide,
    ),
    "nemo:wan-animate2": Target(
        loader=NEMO_TRIPLETS,
        fps=24,
        folder="target",
        columns={
            "target_video": "video",
            "driving_video": "driver",
            "reference_image": "reference",
            "caption": "caption",
        },
        listing="triplets.jsonl",
        arguments="--manifest {out}/triplets.jsonl --num_frames {frames} --fps 24 --resolution_preset 512p",
        sizes={name: sizes[:1] for name, sizes in WAN_SIZES.items()},
        size_arguments=_format_triplet_size_argument,
        sample_arguments="--resolution_preset 512p",
        guide=_compose_triplet_guide,
    ),
}
"""This trainer's targets, keyed by the name that ``--for`` accepts."""
