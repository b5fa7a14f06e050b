"""Support for the trainer DiffSynth-Studio.

Its ``UnifiedDataset`` reads a list of clips, and everything else is set on the command line.

A target's ``columns`` map each column of the list to the kind of data in it. ``driver`` is a video in which somebody
else makes the same motion, and ``reference`` is an image of the person. ``delay`` is the number of frames by which the
face, pose and audio files start after the video, because the trainer pairs them that way. ``size_arguments`` replaces
the text ``sample_arguments`` unless the clips have the default size of 720×480.
"""

import math
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from faceloom.exports.targets.contents import ExportContents
from faceloom.exports.targets.loader import ON_ROW, PANDAS_NA_VALUES, Loader
from faceloom.exports.targets.readme import describe_disk, describe_run, format_code_block, introduce_inference
from faceloom.exports.targets.sizes import area
from faceloom.exports.targets.target import ClipPart, Target
from faceloom.exports.targets.trainer import TrainerAdapter
from faceloom.exports.trainers import models
from faceloom.host.messages.plural import pluralize
from faceloom.record_types import Size
from faceloom.shards.schema import HEIGHT, WIDTH

_ARGUMENTS = (
    "--dataset_base_path {{out}} --dataset_metadata_path {{out}}/metadata.json --data_file_keys {files} "
    f"--extra_inputs {{inputs}} --width {WIDTH} --height {HEIGHT} --num_frames {{{{frames}}}}"
)
"""A template of the trainer's arguments. Filling in ``{files}`` and ``{inputs}`` leaves a template with ``{out}`` and
``{frames}``.
"""


class _DiffSynthAdapter(TrainerAdapter):
    """The hooks for DiffSynth-Studio."""

    def add_control(self, target: Target) -> Target:
        """Return the target for Wan 2.2 Fun-Control, with the clip itself in the column ``reference_image``."""
        # The trainer takes a video's first frame as the image. Wan 2.2 Fun-Control would ignore an input_image.
        inputs = "control_video,reference_image"
        arguments = _ARGUMENTS.format(files=f"video,{inputs}", inputs=inputs)
        columns: Mapping[str, ClipPart] = {**target.columns, "reference_image": "video"}
        return replace(target, columns=columns, arguments=arguments, guide=_compose_control_guide)

    def advise(self, target: Target, out: Path, sizes: Collection[Size]) -> Iterator[str]:
        """Yield the notes for an export with several sizes or with control videos."""
        if len(set(sizes)) > 1:
            yield "delete --height and --width from the trainer's script, or it will crop all clips to that size"
        yield from models.advise_on_fun_control(target, out)


DIFFSYNTH = Loader(
    on_broken_row=ON_ROW,
    on_short_video="trains on fewer frames",
    short_control="pairs the video with too few frames of it",
    short_sound="pads it with silence",
    lists=(".json", ".jsonl", ".csv"),
    absent=PANDAS_NA_VALUES,
    several_lengths=True,  # Each step trains on one video, at its own length.
    trainer=_DiffSynthAdapter(),
)
"""How DiffSynth-Studio reads its data."""


def _format_size_arguments(export: ExportContents) -> str:
    """Return the arguments for the clips' sizes: a fixed size if there is only one, and otherwise ``--max_pixels``.

    Without a fixed size, DiffSynth-Studio keeps each video's size, up to ``max_pixels``.
    """
    (width, height), *other_sizes = export.sizes
    return f"--max_pixels {max(map(area, export.sizes))}" if other_sizes else f"--width {width} --height {height}"


def _compose_guide(
    model: str,
    export: ExportContents,
    *,
    experts: bool = False,
    cached: bool = False,
    claim: str = "",
    packages: str = "",
) -> str:
    """Return the README's training instructions, which adapt one of the trainer's example scripts.

    Args:
        model: The name of the example script, without ``.sh``.
        experts: Whether the script has one launch for each of Wan 2.2's two experts (high and low noise).
        cached: Whether the script has a first launch that caches the data, and a second that trains.
        claim: What the trainer's authors say about GPU memory, if anything.
        packages: The packages that the script needs, but that are not installed with the trainer.
    """
    run_arguments = f"--dataset_repeat 1 --num_epochs {export.epochs} --save_steps {export.save_steps}"
    if cached:
        edit_instructions = (
            f"Append these arguments to its first `accelerate launch`:{format_code_block('PRINTED')}Append these to "
            "the second"
        )
    else:
        edit_instructions = "Append these arguments to each `accelerate launch`"
        run_arguments = f"PRINTED {run_arguments}"

    # These apply only to the scripts with experts. The others use DeepSpeed, which rules out offloading the weights.
    changes_by_gpu_gb = {
        80: "nothing; if memory runs out, use the options for 48 GB",
        48: "append `--use_gradient_checkpointing_offload --enable_model_cpu_offload`, on one GPU only",
        24: "the same as for 48 GB; long clips may still not fit",
    }
    memory_note = (
        claim
        or "The memory requirement is unknown, because the trainer's documentation has no figure."
        + " The script is written for 8 GPUs." * (not experts)
    )
    resume_note = (
        "To resume, append `--lora_checkpoint` with the last `step-N.safetensors`, the remaining `--num_epochs`, and "
        "a new `--output_path`.\n"
        "The optimizer state, the epoch and the step counter are reset."
    )
    length_text = f"{pluralize(export.epochs, 'epoch')}, and saves a checkpoint every {export.save_steps} steps"
    installation = "First install what this model needs besides the trainer:" + format_code_block(
        f"pip install {packages}"
    )
    return (
        installation * bool(packages)
        + (
            "In a checkout of https://github.com/modelscope/DiffSynth-Studio (tried at commit fed7b18f), edit "
            f"`examples/wanvideo/model_training/lora/{model}.sh`.\n"
            "Set `EXPORT` in that script, and delete its `modelscope download` command and its `--height` and "
            "`--width` options.\n"
            f"{edit_instructions}, and run the script:{format_code_block(run_arguments)}"
        )
        + f"{models.BOTH_EXPERTS_NOTE}\n\n" * experts
        + describe_run(export, memory_note, changes_by_gpu_gb if experts else {}, resume_note, length_text)
        + describe_disk(
            export, models.WAN_LORA_GB, num_checkpoints=math.ceil(export.epochs * export.samples / export.save_steps)
        )
    )


def _compose_control_guide(export: ExportContents) -> str:
    """Return the README's instructions for training and inference with control videos.

    The trainer's inference script takes no arguments, so the user has to edit it.
    """
    (width, height) = export.sizes[0]
    model = "Wan2.2-Fun-A14B-Control"
    script = f"examples/wanvideo/model_training/validate_lora/{model}.py"
    size_keywords = f"height={height}, width={width}"
    return _compose_guide(model, export, experts=True) + (
        (
            f"{introduce_inference(export)}, edit the following script.\n"
            "Pass the last `step-N.safetensors` to each `load_lora` call, replace everything after those calls "
            "with these lines, and run the script:"
        )
        + format_code_block(
            f'control = VideoData("control.mp4", {size_keywords})',
            'video = pipe(prompt="A person talks to the camera.",',
            '    reference_image=Image.open("control_portrait.png").convert("RGB"),',
            f"    control_video=[control[i] for i in range({export.frames})], {size_keywords}, num_frames={export.frames})",
            f'save_video(video, "result.mp4", fps={export.fps})',
            language="python",
        ).rstrip()
        + format_code_block(f"python {script}")
    )


_SHARED_TARGET_FIELDS: Mapping[str, Any] = {
    "size_arguments": _format_size_arguments,
    "sample_arguments": f"--width {WIDTH} --height {HEIGHT}",
}
TARGETS = {
    "diffsynth": Target(
        loader=DIFFSYNTH,
        fps=16,
        folder="video",
        columns={"video": "video", "prompt": "caption"},
        arguments=_ARGUMENTS.format(files="video", inputs="input_image"),
        **_SHARED_TARGET_FIELDS,
        guide=partial(_compose_guide, "Wan2.2-I2V-A14B", experts=True),
        control_columns={"control": "control_video"},
    ),
    "diffsynth:animate1": Target(
        loader=DIFFSYNTH,
        fps=30,
        folder="video",
        columns={
            "video": "video",
            "animate_pose_video": "pose",
            "animate_face_video": "face",
            "prompt": "caption",
        },
        delay=4,
        arguments=_ARGUMENTS.format(
            files="video,animate_pose_video,animate_face_video",
            inputs="input_image,animate_pose_video,animate_face_video",
        ),
        **_SHARED_TARGET_FIELDS,
        guide=partial(
            _compose_guide,
            "Wan2.2-Animate-14B",
            claim="According to the trainer's authors, this model needs 8 GPUs with 80 GB each; one is not enough.",
            packages="deepspeed",
        ),
    ),
    "diffsynth:s2v": Target(
        loader=DIFFSYNTH,
        fps=16,
        folder="video",
        columns={"video": "video", "input_audio": "sound", "prompt": "caption"},
        # Without a pose video, this model uses latents of zero. A black video would go through the VAE and give other
        # latents.
        optional={"s2v_pose_video": "pose"},
        delay=1,
        arguments=_ARGUMENTS.format(files="video,input_audio", inputs="input_image,input_audio"),
        **_SHARED_TARGET_FIELDS,
        guide=partial(_compose_guide, "Wan2.2-S2V-14B", packages="deepspeed librosa"),
    ),
    "diffsynth:animate2": Target(
        loader=DIFFSYNTH,
        fps=24,
        folder="video",
        columns={
            "video": "video",
            "animate2_reference_image": "reference",
            "animate2_reference_video": "driver",
            "prompt": "caption",
            "animate2_prompt_ref": "driver_caption",
        },
        arguments=_ARGUMENTS.format(
            files="video,animate2_reference_image,animate2_reference_video",
            inputs="animate2_reference_image,animate2_reference_video,animate2_prompt_ref",
        ),
        **_SHARED_TARGET_FIELDS,
        guide=partial(_compose_guide, "Wan2.2-Animate-2-14B", cached=True, packages="deepspeed"),
    ),
}
"""This trainer's targets, keyed by the name that ``--for`` accepts."""
