"""Support for the trainer VideoX-Fun.

Its dataset classes read a list of clips, and its batch sampler has its own size buckets.

A loader's ``constants`` are further columns that every row gets.

A target's ``columns`` map each column of the list to the kind of data in it. ``trains_middle`` says that the trainer
uses only the middle four fifths of a video, and ``pose_on_reference`` that the reference image must come from the
clip's own shot, because the pose is laid over it. ``remainder=0`` asks for 4n frames instead of 4n + 1.

The models that are driven by audio get *takes* by default: long clips, from which the trainer draws random windows.
"""

import math
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from faceloom.exports.targets.contents import ExportContents
from faceloom.exports.targets.loader import Loader
from faceloom.exports.targets.readme import describe_disk, describe_run, format_code_block, introduce_inference
from faceloom.exports.targets.sizes import SizePresets
from faceloom.exports.targets.target import ClipPart, Target
from faceloom.exports.targets.trainer import TrainerAdapter
from faceloom.exports.trainers import models
from faceloom.record_types import Size
from faceloom.shards.schema import HEIGHT, WIDTH

_SIZES: SizePresets = {
    "480p": ((832, 480), (480, 832), (640, 640)),
    "720p": ((1280, 720), (720, 1280), (976, 976)),
}
"""The size presets. VideoX-Fun scales all its buckets with the square one, and these squares make the other two equal
Wan's sizes.
"""
_ARGUMENTS = (
    "--train_data_dir={out} --train_data_meta={out}/metadata.json --video_sample_stride=1 "
    "--video_sample_n_frames={frames} --enable_bucket"
)
_COLUMNS: Mapping[str, ClipPart] = {"file_path": "video", "text": "caption"}


class _VideoXFunAdapter(TrainerAdapter):
    """The hooks that all of VideoX-Fun's models share."""

    def advise(self, target: Target, out: Path, sizes: Collection[Size]) -> Iterator[str]:
        """Yield the notes for an Animate or speech-to-video export with several sizes, and for an export with control
        videos.
        """
        # Only the Animate and speech-to-video targets have this function for their sizes.
        if target.size_arguments is _format_size_arguments and len(set(sizes)) > 1:
            yield "delete --random_hw_adapt from the trainer's script, or it will scale the clips down at random"
        yield from models.advise_on_fun_control(target, out)


class _OptionalControlAdapter(_VideoXFunAdapter):
    """The hooks for VideoX-Fun's default model, for which control videos are optional."""

    takes_null = True  # The trainer replaces a null control video with a black one.

    def add_control(self, target: Target) -> Target:
        """Return the target with the README's instructions for Wan Fun-Control."""
        return replace(target, guide=_compose_control_guide)

    def is_control_substitute(self, path: Path) -> bool:
        """Return whether the path names a text file, which the trainer reads as a camera trajectory."""
        return path.suffix.lower() == ".txt"


_REPLACES_ROW_EFFECT = "substitutes another row, and hangs if no row is valid"
_REPLACES_ROW_LATER_EFFECT = "substitutes another row whenever it samples frames beyond the end"
VIDEOX = Loader(
    on_broken_row=_REPLACES_ROW_EFFECT,
    on_short_video="trains on fewer frames of it, and of the other videos in its batch",
    short_control=_REPLACES_ROW_LATER_EFFECT,
    short_sound=_REPLACES_ROW_LATER_EFFECT,
    videos=frozenset(),
    lists=(".json", ".csv"),
    constants={"type": "video", "width": WIDTH, "height": HEIGHT},
    on_wrong_type="treats it as an image, and hangs when it reaches this row",
    same_numbers=True,
    decord=True,
    own_buckets=True,
    draws_windows=True,
    trainer=_OptionalControlAdapter(),
)
"""How VideoX-Fun reads data for its default model."""
VIDEOX_CONTROLLED = replace(
    VIDEOX,
    on_wrong_type="treats it as an image, and skips it if width or height is missing",
    draws_windows=False,  # A face video needs landmarks, which are known only for the first 4 s of a take.
    trainer=_VideoXFunAdapter(),
)
"""How VideoX-Fun reads data for Wan-Animate."""
VIDEOX_SPEECH = replace(VIDEOX_CONTROLLED, lists=(".json",), draws_windows=True)
"""How VideoX-Fun reads data for the models that are driven by audio."""
_S2V_MOTION_FRAMES = 73
"""How many frames before a window Wan's speech-to-video model gets as context. The loader pads missing ones with grey."""
_FLASHHEAD_SIZES: SizePresets = {"512p": ((512, 512),), **_SIZES}
_FLASHHEAD_LORA_GB = 0.09
"""The size of a 16-bit LoRA of rank 32 for FlashHead: 30 blocks, each with eight layers of 1536 × 1536 and two of
1536 × 8960.
"""


def _format_size_arguments(export: ExportContents) -> str:
    """Return the arguments for the clips' sizes: a fixed size if there is only one, and otherwise the side of the
    square bucket.

    The trainer's buckets scale with ``video_sample_size``, and it takes fewer frames if ``token_sample_size`` is smaller.
    """
    (width, height), *other_sizes = export.sizes
    if not other_sizes:
        return f"--fix_sample_size {height} {width}"

    # `family` holds the sizes of the clips' preset, of which the last is the square one.
    square_side = export.family[-1][0]
    return f"--video_sample_size={square_side} --token_sample_size={square_side}"


def _format_size_arguments_with_images(export: ExportContents) -> str:
    """Return the size arguments for the script that also trains on images.

    That script draws each video's size at random, up to the size of images. So if the clips have several sizes, the
    image size is set too.
    """
    return _format_size_arguments(export) + (f" --image_sample_size={export.family[-1][0]}" if export.sizes[1:] else "")


def _compose_guide(
    script: str, export: ExportContents, *, experts: bool = False, repair: str = "", small_lora_gb: float | None = None
) -> str:
    """Return the README's training instructions, which adapt one of the trainer's example scripts.

    Resuming differs between the scripts. Those with two experts load a saved state only into their own kind of LoRA,
    not into PEFT's. The others also load the model's weights, which a state contains only under FSDP or DeepSpeed.

    Args:
        script: The path of the example script, within ``scripts/``.
        experts: Whether the script is run once for each of Wan 2.2's two experts (high and low noise).
        repair: Instructions for fixing a bug in the trainer. They are used only if ``experts`` is False.
        small_lora_gb: The size of a LoRA of rank 32, if the model is smaller than Wan's 14B.
    """
    # An expert's LoRA is saved inside the much larger training state. The usual interval gives up to 40 checkpoints in
    # 4000 steps, so save less often: ten times in a run, but at least every 1000 steps.
    save_steps = min(1000, export.steps // 10) if experts else export.save_steps
    # Rank 64 doubles the LoRA's size. A state adds two optimiser buffers. Without a state, the LoRA is saved in two
    # formats.
    disk_section = describe_disk(
        export,
        2 * (small_lora_gb or models.WAN_LORA_GB) * (3 if experts else 2),
        num_checkpoints=math.ceil(export.steps / save_steps),
    )

    length_text = f"{export.steps} steps on one GPU, and saves a checkpoint every {save_steps} steps"
    run_arguments = f"PRINTED --max_train_steps={export.steps} --checkpointing_steps={save_steps}"
    if experts:
        run_arguments += " --save_state --resume_from_checkpoint=latest"
        edit_instructions = (
            " and `--use_peft_lora` options. With the latter, training cannot be resumed.\n"
            f"{models.BOTH_EXPERTS_NOTE}\n"
            "Run the script twice, each time with one of these lines appended to its `accelerate launch`:"
        ) + format_code_block(
            *(f"{run_arguments} --boundary_type={expert} --output_dir=lora_{expert}" for expert in ("low", "high"))
        )
        resume_note = "To resume, run the script again."
    else:
        edit_instructions = (
            f" option.{repair}\nThe script needs PEFT, which the trainer's requirements lack:"
            + format_code_block("pip install peft")
            + "Append these arguments to the script's `accelerate launch`, and run it:"
            + format_code_block(run_arguments)
        )
        resume_note = (
            "As written, the script saves only the LoRA, and cannot resume.\n"
            "To make a run resumable, launch it with FSDP from the start, as shown in the README next to the script, "
            "and append `--resume_from_checkpoint=latest`."
        )

    memory_limit = "" if small_lora_gb else ", so 24 GB are not enough"
    memory_note = (
        "The memory requirement is unknown, because the trainer's documentation has no figure. The script already "
        f"uses `--low_vram`, but it keeps the whole transformer on the GPU{memory_limit}.\n"
        "The README next to the script shows how to shard the transformer over several GPUs with FSDP."
    )
    return (
        (
            "Use a checkout of https://github.com/aigc-apps/VideoX-Fun (tried at commit 804a425), and Python 3.13 "
            "or earlier, because its data loader cannot start with later versions.\n"
            "In `videox_fun/models/mova_vae_audio.py`, delete `@torch.jit.script`, or the trainer will not start with "
            "PyTorch 2.16.\n"
            f"Then edit `scripts/{script}`.\n"
            f"Set `EXPORT` in that script, and delete its `--random_hw_adapt`{edit_instructions}For clips of "
            "720×480, also append `--fix_sample_size 480 720`.\n\n"
        )
        + describe_run(export, memory_note, {}, resume_note, length_text)
        + disk_section
    )


def _compose_control_guide(export: ExportContents) -> str:
    """Return the README's instructions for training and inference with control videos.

    The export needs no reference images, because the trainer draws one from each clip.
    """
    width, height = export.sizes[0]
    lora_path = f"checkpoint-{export.steps}/lora_diffusion_pytorch_model.safetensors"
    return _compose_guide("wan2.2_fun/train_control_lora.sh", export, experts=True) + (
        f"{introduce_inference(export)}, set `prompt` and these variables in the script below, and run it:"
        + format_code_block(
            f'lora_path = "lora_low/{lora_path}"\nlora_high_path = "lora_high/{lora_path}"',
            "lora_weight = 1.0\nlora_high_weight = 1.0",
            'control_video = "control.mp4"\nref_image = "control_portrait.png"',
            f"sample_size = {[height, width]}\nvideo_length = {export.frames}",
            language="python",
        ).rstrip()
        + format_code_block("python examples/wan2.2_fun/predict_v2v_control_ref.py")
    )


_S2V_REPAIR = (
    "\n"
    "In `train_s2v_lora.py`, add `args.save_state = False` after `args = parse_args()`, or training will crash at "
    "the first checkpoint."
)


def _explain_talking_repairs(frames: str) -> str:
    """Return the instructions for fixing the scripts of InfiniteTalk and FlashHead.

    Both copy a reference ``[B, 1, 3, H, W]`` into a video ``[B, 3, T, H, W]``, and so take its red channel for its first
    frame. Both also read the hidden states from wav2vec2's inner encoder, which Transformers 5.17 no longer returns.

    Args:
        frames: The slice of the frames that hold the reference in the model's inference.
    """
    block = format_code_block(
        f"cond_video_pixels[:, :, {frames}] = ref_pixel_values.transpose(1, 2)", language="python"
    )
    return (
        f"{_S2V_REPAIR}\nThat file also gives the model a grey reference image, unlike inference. Replace the line that "
        f"begins with `cond_video_pixels[` with this one, at the same indentation:{block}"
        "The audio encoder crashes with Transformers 5.17 and later, so install an earlier version:"
        + format_code_block("pip install transformers==5.14.1")[:-1]
    )


_SHARED_TARGET_FIELDS: Mapping[str, Any] = {
    "sizes": _SIZES,
    "arguments": _ARGUMENTS,
    "size_arguments": _format_size_arguments,
}
# InfiniteTalk and FlashHead pair frame i with step i of the audio features, which have 25 steps per second. Neither is
# trained on the frames before a window.
_INFINITETALK = Target(
    loader=VIDEOX_SPEECH,
    fps=25,
    folder="train",
    columns={**_COLUMNS, "audio_path": "sound"},
    min_take=81,
    exact_sync=True,
    **_SHARED_TARGET_FIELDS,
    guide=partial(_compose_guide, "infinitetalk/train_s2v_lora.sh", repair=_explain_talking_repairs(":1")),
)
TARGETS = {
    "videox-fun": Target(
        loader=VIDEOX,
        fps=16,
        folder="train",
        columns=_COLUMNS,
        sizes=_SIZES,
        arguments=_ARGUMENTS,
        size_arguments=_format_size_arguments_with_images,
        guide=partial(_compose_guide, "wan2.2/train_lora.sh", experts=True),
        control_columns={"control": "control_file_path"},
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
        **_SHARED_TARGET_FIELDS,
        guide=partial(_compose_guide, "wan2.2/train_animate_lora.sh"),
    ),
    "videox-fun:s2v": Target(
        loader=VIDEOX_SPEECH,
        fps=16,
        folder="train",
        columns={**_COLUMNS, "control_file_path": "pose", "audio_path": "sound"},
        remainder=0,
        min_take=80 + _S2V_MOTION_FRAMES,
        exact_sync=True,
        **_SHARED_TARGET_FIELDS,
        guide=partial(_compose_guide, "wan2.2/train_s2v_lora.sh", repair=_S2V_REPAIR),
    ),
    "videox-fun:infinitetalk": _INFINITETALK,
    "videox-fun:flashhead": replace(
        _INFINITETALK,
        typical_frames=33,
        min_take=33,
        sizes=_FLASHHEAD_SIZES,
        takes_samples=False,
        guide=partial(
            _compose_guide,
            "flashhead/train_s2v_lora.sh",
            repair=_explain_talking_repairs(":"),
            small_lora_gb=_FLASHHEAD_LORA_GB,
        ),
    ),
}
"""This trainer's targets, keyed by the name that ``--for`` accepts."""
