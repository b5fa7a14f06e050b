"""NeMo Automodel. Its preprocessing reads the export, and its training reads only that cache."""

import math
from collections.abc import Collection, Iterator
from pathlib import Path

from faceloom.exports._targets.contents import ExportContents
from faceloom.exports._targets.loader import Loader
from faceloom.exports._targets.readme import describe_disk, describe_run, format_code_block
from faceloom.exports._targets.sizes import WAN_SIZES, Size, area
from faceloom.exports._targets.target import VIDEO_CAPTION_COLUMNS, Target
from faceloom.exports._targets.trainer import TrainerAdapter
from faceloom.host._plural import pluralize


class _NeMo(TrainerAdapter):
    def advise(self, target: Target, out: Path, sizes: Collection[Size]) -> Iterator[str]:
        if not target.paired and len(set(sizes)) > 1:
            yield "leave out --resolution_preset, which the trainer refuses together with --max_pixels"

    def advise_on_cache(self, new_prompts: bool) -> str:
        return "delete it and run the preprocessing again"


_NAMED = "uses it with the file's name as its text"
NEMO = Loader(
    broken="leaves it out",
    short="uses fewer frames of it",
    no_caption=_NAMED,
    empty_caption=_NAMED,
    videos=frozenset({".mp4", ".avi", ".mov", ".mkv", ".webm"}),
    beside=".json",
    subfolders=True,
    spreads=True,
    own_buckets=True,
    _trainer=_NeMo(),
)
NEMO_TRIPLETS = Loader(
    broken="stops",
    short="repeats its last frame",
    short_control="repeats its last frame",
    lists=(".jsonl",),
    repeats="shows frames twice",
    one_shape=True,
    _trainer=_NeMo(),
)


def _spell_sizes(export: ExportContents) -> str:
    """With the area of Wan's landscape size, NeMo's buckets include Wan's three."""
    (width, height), *others = export.sizes
    return f"--max_pixels {area(export.family[0])}" if others else f"--width {width} --height {height}"


def _spell_triplet_size(export: ExportContents) -> str:
    """It scales the one shape to this area and rounds down. One more pixel keeps a float's error from costing 16."""
    return f"--max_pixels {area(export.sizes[0]) + 1}"


def _spell_commands(export: ExportContents, version: str, preprocessing: str, recipe: str) -> str:
    return f"In a checkout of https://github.com/NVIDIA-NeMo/Automodel{version}:" + format_code_block(
        f"python -m tools.diffusion.preprocessing_multiprocess {preprocessing} --output_dir cache PRINTED",
        f"torchrun --nproc-per-node 8 examples/diffusion/finetune/finetune.py -c examples/diffusion/finetune/{recipe} "
        "--data.dataloader.cache_dir cache --checkpoint.checkpoint_dir checkpoints "
        f"--step_scheduler.num_epochs {export.epochs} --step_scheduler.ckpt_every_steps {export.save_steps // 2}",
    )


def _describe_run(export: ExportContents, memory: str) -> str:
    length = f"{pluralize(export.epochs, 'epoch')}, and saves every {export.save_steps // 2} steps of 8 samples"
    memory = f"This recipe trains the whole model, on 8 GPUs. {memory}"
    saves = math.ceil(export.epochs * export.samples / 8 / (export.save_steps // 2))
    disk = describe_disk(export, 14 * 4 * 3, "Each has 14 billion weights and AdamW's state, in 32 bits.", saves)
    return describe_run(export, memory, {}, "To resume, run the second command again.", length) + disk


def _guide(export: ExportContents) -> str:
    return (
        _spell_commands(export, " (tried at commit 36044ad3)", "video --processor wan", "wan2_1_t2v_flow.yaml")
        + "For clips of 720×480, append `--width 720 --height 480` to the first command.\n\n"
        + _describe_run(export, "The trainer recommends 80 GB for each; its minimum of 40 GB is for Wan 1.3B.")
    )


def _guide_triplets(export: ExportContents) -> str:
    preprocessing = "wan-animate --model_name Wan-AI/Wan2.2-Animate-2-14B-Diffusers"
    commands = _spell_commands(export, "/pull/3496 (tried at commit dcc956a0)", preprocessing, "wan_animate2_flow.yaml")
    return commands + _describe_run(export, "Its memory is unknown.")


TARGETS = {
    "nemo": Target(
        loader=NEMO,
        fps=16,
        folder="videos",
        columns=VIDEO_CAPTION_COLUMNS,
        arguments="--video_dir {out}/videos --caption_format sidecar --target_frames {frames}",
        size_arguments=_spell_sizes,
        _guide=_guide,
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
        size_arguments=_spell_triplet_size,
        sample_arguments="--resolution_preset 512p",
        _guide=_guide_triplets,
    ),
}
