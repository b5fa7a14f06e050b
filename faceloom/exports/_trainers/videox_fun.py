"""VideoX-Fun. Its dataset classes read a list, and its batch sampler has buckets of its own."""

import math
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from faceloom.exports._targets.contents import ExportContents
from faceloom.exports._targets.loader import Loader
from faceloom.exports._targets.readme import describe_disk, describe_run, format_code_block, introduce_inference
from faceloom.exports._targets.sizes import Size, SizePresets
from faceloom.exports._targets.target import Part, Target
from faceloom.exports._targets.trainer import TrainerAdapter
from faceloom.exports._trainers import models
from faceloom.shards.schema import HEIGHT, WIDTH

_SIZES: SizePresets = {
    "480p": ((832, 480), (480, 832), (640, 640)),
    "720p": ((1280, 720), (720, 1280), (976, 976)),
}
"""VideoX-Fun scales all its buckets with the square one. With these squares, the other two are Wan's."""
_ARGUMENTS = (
    "--train_data_dir={out} --train_data_meta={out}/metadata.json --video_sample_stride=1 "
    "--video_sample_n_frames={frames} --enable_bucket"
)
_COLUMNS: Mapping[str, Part] = {"file_path": "video", "text": "caption"}


class _VideoXFun(TrainerAdapter):
    def advise(self, target: Target, out: Path, sizes: Collection[Size]) -> Iterator[str]:
        if target.size_arguments is _spell_sizes and len(set(sizes)) > 1:
            yield "delete --random_hw_adapt from the trainer's script, or it scales the clips down at random"
        yield from models.advise_on_fun_control(target, out)


class _WithControl(_VideoXFun):
    takes_null = True  # for a black video

    def add_control(self, target: Target) -> Target:
        return replace(target, _guide=_guide_control)

    def is_control_substitute(self, path: Path) -> bool:
        return path.suffix.lower() == ".txt"  # the path of a camera


_REPLACES = "puts another row in its place, and hangs if no row is valid"
_LATER = "puts another row in its place when it draws later frames"
VIDEOX = Loader(
    broken=_REPLACES,
    short="uses fewer frames of it, and of those in the same batch",
    short_control=_LATER,
    short_sound=_LATER,
    videos=frozenset(),
    lists=(".json", ".csv"),
    constants={"type": "video", "width": WIDTH, "height": HEIGHT},
    untyped="treats it as an image, and hangs when this row comes up",
    same_numbers=True,
    decord=True,
    own_buckets=True,
    _trainer=_WithControl(),
)
VIDEOX_CONTROLLED = replace(
    VIDEOX, untyped="treats it as an image, and drops it if width or height is missing", _trainer=_VideoXFun()
)
VIDEOX_SPEECH = replace(VIDEOX_CONTROLLED, lists=(".json",))


def _spell_sizes(export: ExportContents) -> str:
    """Its buckets scale with ``video_sample_size``, and it takes fewer frames if ``token_sample_size`` is smaller."""
    (width, height), *others = export.sizes
    if not others:
        return f"--fix_sample_size {height} {width}"
    side = export.family[-1][0]
    return f"--video_sample_size={side} --token_sample_size={side}"


def _spell_image_sizes(export: ExportContents) -> str:
    """For the script that also trains on images: it draws each video's size from up to that of images."""
    return _spell_sizes(export) + (f" --image_sample_size={export.family[-1][0]}" if export.sizes[1:] else "")


def _guide(script: str, export: ExportContents, *, experts: bool = False, repair: str = "") -> str:
    """For the model whose example is ``script``.

    The scripts with two ``experts`` load a state only into their own kind of LoRA, not into PEFT's. The others load the
    model's weights too, which a state has only under FSDP or DeepSpeed.
    """
    # A LoRA of an expert lies within its state, which is too large to keep forty of.
    every = min(1000, export.steps // 10) if experts and export.revision > 1 else export.save_steps
    # The rank is 64. A state adds two buffers of the optimizer; without one, the LoRA is saved in two formats.
    disk = describe_disk(export, 2 * models.WAN_LORA_GB * (3 if experts else 2), saves=math.ceil(export.steps / every))
    length = f"{export.steps} steps on one GPU, and saves every {every}"
    run = f"PRINTED --max_train_steps={export.steps} --checkpointing_steps={every}"
    if experts:
        run += f" --save_state{' --checkpoints_total_limit=5' * (export.revision == 1)} --resume_from_checkpoint=latest"
        edits = (
            f" and `--use_peft_lora`. With the latter, it cannot resume.\n{models.BOTH_EXPERTS_NOTE}\n"
            "Run the script twice, each time with one of these lines appended to its `accelerate launch`:"
        ) + format_code_block(*(f"{run} --boundary_type={each} --output_dir=lora_{each}" for each in ("low", "high")))
        resume = "To resume, run the script again."
    else:
        edits = f".{repair}\nAppend this to its `accelerate launch`, and run the script:" + format_code_block(run)
        resume = (
            "As written, the script saves only the LoRA, and cannot resume.\nTo be able to, launch it with FSDP from the "
            "start, as the README beside it shows, and append `--resume_from_checkpoint=latest`."
        )
    memory = (
        "It is unknown: the trainer gives no figure. The script has `--low_vram` already, and keeps the whole transformer "
        "on the GPU, so 24 GB are not enough.\nThe README beside it shows how FSDP shares it among several GPUs."
    )
    return (
        f"In a checkout of https://github.com/aigc-apps/VideoX-Fun (tried at commit 804a425), edit `scripts/{script}`.\n"
        f"Set `EXPORT` there, and delete its `--random_hw_adapt`{edits}"
        "For clips of 720×480, also append `--fix_sample_size 480 720`.\n\n"
        + describe_run(export, memory, {}, resume, length)
        + disk
    )


def _guide_control(export: ExportContents) -> str:
    """The trainer draws its reference image from the clip."""
    width, height = export.sizes[0]
    lora = f"checkpoint-{export.steps}/lora_diffusion_pytorch_model.safetensors"
    return _guide("wan2.2_fun/train_control_lora.sh", export, experts=True) + (
        f"{introduce_inference(export)}, set `prompt` and these in the following script, and run it:"
        + format_code_block(
            f'lora_path = "lora_low/{lora}"\nlora_high_path = "lora_high/{lora}"',
            "lora_weight = 1.0\nlora_high_weight = 1.0",
            'control_video = "control.mp4"\nref_image = "control_portrait.png"',
            f"sample_size = {[height, width]}\nvideo_length = {export.frames}",
            language="python",
        ).rstrip()
        + format_code_block("python examples/wan2.2_fun/predict_v2v_control_ref.py")
    )


_S2V_REPAIR = (
    "\nIn `train_s2v_lora.py`, add `args.save_state = False` after `args = parse_args()`, "
    "or it stops when it first saves."
)
_SHARED: Mapping[str, Any] = {
    "sizes": _SIZES,
    "arguments": _ARGUMENTS,
    "size_arguments": _spell_sizes,
}
TARGETS = {
    "videox-fun": Target(
        loader=VIDEOX,
        fps=16,
        folder="train",
        columns=_COLUMNS,
        sizes=_SIZES,
        arguments=_ARGUMENTS,
        size_arguments=_spell_image_sizes,
        _guide=partial(_guide, "wan2.2/train_lora.sh", experts=True),
        _control_columns={"control": "control_file_path"},
    ),
    "videox-fun:animate": Target(
        loader=VIDEOX_CONTROLLED,
        fps=30,
        folder="train",
        columns={
            **_COLUMNS,
            "control_file_path": "pose",
            "face_file_path": "face",
            "ref_file_path": "reference",
        },
        nullable=frozenset({"control_file_path", "face_file_path"}),
        trains_middle=True,
        pose_on_reference=True,
        **_SHARED,
        _guide=partial(_guide, "wan2.2/train_animate_lora.sh"),
    ),
    "videox-fun:s2v": Target(
        loader=VIDEOX_SPEECH,
        fps=16,
        folder="train",
        columns={**_COLUMNS, "control_file_path": "pose", "audio_path": "sound"},
        remainder=0,
        **_SHARED,
        _guide=partial(_guide, "wan2.2/train_s2v_lora.sh", repair=_S2V_REPAIR),
    ),
}
