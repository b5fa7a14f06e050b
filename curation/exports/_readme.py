"""The README of an export: the trainer's commands, for a machine without Faceloom.

In a guide, ``PRINTED`` stands for the export's arguments. A command is one line, so that any shell takes it.
"""

import re
from collections.abc import Callable

from faceloom.curation.exports._recipes import LTX2_STILLS, TRAIN_TOML, TRAIN_YAML, Contents
from faceloom.curation.exports._relocate import SCRIPT
from faceloom.curation.exports._sizes import spelled

README = "README.md"
Guide = str | Callable[[Contents], str]

LTX2_VOICE = (
    "LTX-2's pipelines and ComfyUI place a reference voice before the clip, but its trainer places it on the clip; to run "
    f"this LoRA with a voice, use the validation samples in {TRAIN_YAML}"
)
LTX2_MIXED = (
    f"LTX-2 leaves stills out of a training with audio, such as {TRAIN_YAML}; {LTX2_STILLS} trains on stills and clips, "
    "without audio"
)
_LTX2_MASKS = (
    "In half of the steps, the model is given all but the face, and learns to fill that in.\n"
    "The face is black in `keep_mask/`, because LTX-2 keeps what is white.\n\n"
)


def compose_readme(guide: Guide, export: Contents, arguments: str, *, relocates: bool) -> str:
    """``arguments`` name the export as ``$EXPORT``. An export that ``relocates`` has absolute paths, and the script."""
    text = "# Training data\n\nMade by Faceloom. This folder needs neither Faceloom nor the build that it came from.\n"
    if arguments:
        text += "\nName its place (in PowerShell: `$EXPORT = 'C:/path/to/this/folder'`)"
        text += ", and correct its paths after every copy or move" * relocates
        text += ":" + _show("EXPORT='/path/to/this/folder'", *[f"python $EXPORT/{SCRIPT}"] * relocates)[:-1]
    text += "\n" + (guide if isinstance(guide, str) else guide(export)).replace("PRINTED", arguments)
    return re.sub(r"(?<!`)\$EXPORT\S*", r'"\g<0>"', text).rstrip() + "\n"


def _show(*commands: str, language: str = "bash") -> str:
    return f"\n\n```{language}\n" + "\n".join(commands) + "\n```\n\n"


_MUSUBI = "In a checkout of https://github.com/kohya-ss/musubi-tuner, with the weights that its `docs/{}.md` names:"
_T5 = "--t5 models_t5_umt5-xxl-enc-bf16.pth"
_PROMPT = "--prompt 'A person talks to the camera.'"
_MUSUBI_END = "--sdpa --gradient_checkpointing --output_dir lora --output_name faces"
MUSUBI = (
    _MUSUBI.format("wan")
    + _show(
        "python src/musubi_tuner/wan_cache_latents.py PRINTED --vae Wan2.1_VAE.pth",
        f"python src/musubi_tuner/wan_cache_text_encoder_outputs.py PRINTED {_T5}",
        "accelerate launch --mixed_precision fp16 src/musubi_tuner/wan_train_network.py PRINTED --task t2v-A14B "
        "--dit wan2.2_t2v_low_noise_14B_fp16.safetensors --network_module networks.lora_wan --network_dim 32 "
        "--optimizer_type adamw --learning_rate 2e-4 --timestep_sampling shift --discrete_flow_shift 12.0 "
        f"--min_timestep 0 --max_timestep 875 --preserve_distribution_shape --mixed_precision fp16 {_MUSUBI_END}",
    )
    + "This trains Wan 2.2's low-noise model for text to video.\n"
    "For image to video, add `--i2v` to the first command, and train its weights with "
    "`--task i2v-A14B --discrete_flow_shift 5.0 --max_timestep 900`.\n"
    "Stills do not suit image to video, because the model is given the only frame."
)


def _introduce_inference(export: Contents) -> str:
    return (
        "To animate a portrait, run `faceloom landmarks retarget me.jpg talk.mp4 --like $EXPORT --out control.mp4`.\n"
        "It also writes `control_portrait.png`, and prints the size and the number of frames to use.\n"
        f"For {export.frames} frames of {spelled(export.sizes[:1])}"
    )


def guide_musubi_control(export: Contents) -> str:
    """Image to video. Of Fun-Control, it has only Wan 2.1's first version."""
    width, height = export.sizes[0]
    encoders = "--vae Wan2.1_VAE.pth --clip models_clip_open-clip-xlm-roberta-large-vit-huge-14.pth"
    model = "--task i2v-14B-FC --dit Wan2.1-Fun-14B-Control/diffusion_pytorch_model.safetensors"
    return (
        _MUSUBI.format("wan")
        + _show(
            f"python src/musubi_tuner/wan_cache_latents.py PRINTED --i2v {encoders}",
            f"python src/musubi_tuner/wan_cache_text_encoder_outputs.py PRINTED {_T5}",
            f"accelerate launch --mixed_precision bf16 src/musubi_tuner/wan_train_network.py PRINTED {model} "
            "--network_module networks.lora_wan --network_dim 32 --optimizer_type adamw --learning_rate 2e-4 "
            f"--timestep_sampling shift --discrete_flow_shift 3.0 --mixed_precision bf16 {_MUSUBI_END}",
        )
        + "This trains Wan 2.1 Fun-Control. A task without `-FC` ignores the control videos.\n\n"
        + f"{_introduce_inference(export)}:"
        + _show(
            f"python src/musubi_tuner/wan_generate_video.py {model} {encoders} {_T5} "
            "--lora_weight lora/faces.safetensors --image_path control_portrait.png --control_path control.mp4 "
            f"--video_size {height} {width} --video_length {export.frames} --fps {export.fps} {_PROMPT} --save_path results"
        )
    )


def guide_musubi_h3(export: Contents) -> str:
    """With voices, the arguments name the task, which has weights of its own.

    Without the guidance loss, training undoes the model's distillation: videos wash out, and stills lose their proportions.
    """
    given, weights = ("PRINTED", "ref2va") if export.voices else ("--task t2va PRINTED", "fl2va")
    return _MUSUBI.format("minimax_h3") + _show(
        f"python minimax_h3_cache_latents.py {given} --video_vae minimax_h3_video_vae_fp16.safetensors "
        "--audio_vae minimax_h3_audio_vae_fp32.safetensors",
        f"python minimax_h3_cache_text_encoder_outputs.py {given} --text_encoder qwen3vl_32b_minimax_h3_bf16.safetensors "
        "--uncond_output ./uncond.safetensors",
        f"accelerate launch --mixed_precision bf16 minimax_h3_train_network.py {given} "
        f"--dit minimax_h3_{weights}_bf16.safetensors --network_module networks.lora_minimax_h3 --network_dim 16 "
        "--network_alpha 16 --optimizer_type adamw8bit --learning_rate 1e-4 --max_train_epochs 16 --blocks_to_swap 48 "
        "--h3_guidance_loss_scale 4.0 --h3_guidance_loss_sigma_min 0.15 --h3_guidance_loss_uncond_cache ./uncond.safetensors "
        f"--mixed_precision bf16 {_MUSUBI_END}",
    )


def guide_ltx2(export: Contents) -> str:
    """Its command names the configuration that trains on everything."""
    name = LTX2_STILLS if export.stills else TRAIN_YAML
    return (
        f"Set the paths of the weights in `{name}`. Then, in `packages/ltx-trainer` of https://github.com/Lightricks/LTX-2:"
        + _show(
            "python scripts/process_dataset.py PRINTED --model-path models/ltx-2.safetensors "
            "--text-encoder-path models/gemma",
            f"python scripts/train.py $EXPORT/{name}",
        )
        + f"{LTX2_MIXED}." * bool(export.stills and export.has_clips)
        + _LTX2_MASKS * export.masks
        + _guide_ltx2_inference(export) * export.control
        + f"{LTX2_VOICE}." * export.voices
    )


def _guide_ltx2_inference(export: Contents) -> str:
    width, height = export.sizes[0]
    return f"{_introduce_inference(export)}, which the pipeline's second stage doubles in size:" + _show(
        "python -m ltx_pipelines.ic_lora --distilled-checkpoint-path models/ltx-2-distilled.safetensors "
        "--spatial-upsampler-path models/ltx-2-spatial-upscaler.safetensors --gemma-root models/gemma "
        "--lora outputs/faces/checkpoints/lora_weights_step_02000.safetensors 1.0 --image control_portrait.png 0 1.0 "
        f"--video-conditioning control.mp4 1.0 --width {2 * width} --height {2 * height} --num-frames {export.frames} "
        f"--frame-rate {export.fps} {_PROMPT} --output-path result.mp4"
    )


AI_TOOLKIT = "In a checkout of https://github.com/ostris/ai-toolkit:" + _show("python run.py PRINTED")
DIFFUSION_PIPE = (
    f"Set the paths of the weights in `{TRAIN_TOML}`. Then, in a checkout of https://github.com/tdrussell/diffusion-pipe:"
    + _show("deepspeed --num_gpus=1 train.py --deepspeed PRINTED")
)
FOLDER = (
    "Each clip in `clips/` has its caption in a JSON file. Stills, if any, are in `images/`, each with a text file."
)


def guide_diffsynth(script: str, launch: str = "each") -> str:
    """For the model whose example is ``script``."""
    return (
        "In a checkout of https://github.com/modelscope/DiffSynth-Studio, edit "
        f"`examples/wanvideo/model_training/lora/{script}`.\nSet `EXPORT` there, and delete its `modelscope download`, "
        f"`--height` and `--width`.\nAppend this to {launch} `accelerate launch`, and run the script:"
        + _show("PRINTED --dataset_repeat 1")
    )


def guide_diffsynth_control(export: Contents) -> str:
    """Its inference is a script without arguments."""
    (width, height), model = export.sizes[0], "Wan2.2-Fun-A14B-Control"
    script, size = f"examples/wanvideo/model_training/validate_lora/{model}.py", f"height={height}, width={width}"
    return guide_diffsynth(f"{model}.sh") + (
        f"{_introduce_inference(export)}, end the following script with these lines after `load_lora`, and run it:"
        + _show(
            f'control = VideoData("control.mp4", {size})',
            'video = pipe(prompt="A person talks to the camera.",',
            '    reference_image=Image.open("control_portrait.png").convert("RGB"),',
            f"    control_video=[control[i] for i in range({export.frames})], {size}, num_frames={export.frames})",
            f'save_video(video, "result.mp4", fps={export.fps})',
            language="python",
        ).rstrip()
        + _show(f"python {script}")
    )


def guide_videox_control(export: Contents) -> str:
    """The trainer draws its reference image from the clip."""
    width, height = export.sizes[0]
    return guide_videox("train_control_lora.sh", "wan2.2_fun") + (
        f"\n\n{_introduce_inference(export)}, set `lora_path`, `prompt` and these in the following script, and run it:"
        + _show(
            'control_video = "control.mp4"\nref_image = "control_portrait.png"',
            f"sample_size = {[height, width]}\nvideo_length = {export.frames}",
            language="python",
        ).rstrip()
        + _show("python examples/wan2.2_fun/predict_v2v_control_ref.py")
    )


def guide_videox(script: str, folder: str = "wan2.2") -> str:
    """For the model whose example is ``script``."""
    return (
        f"In a checkout of https://github.com/aigc-apps/VideoX-Fun, edit `scripts/{folder}/{script}`.\n"
        "Set `EXPORT` there, and delete its `--random_hw_adapt`.\nAppend this to its `accelerate launch`, and run the script:"
        + _show("PRINTED")
        + "For clips of 720×480, also append `--fix_sample_size 480 720`."
    )


def _guide_nemo(version: str, preprocessing: str, recipe: str) -> str:
    return f"In a checkout of https://github.com/NVIDIA-NeMo/Automodel{version}:" + _show(
        f"python -m tools.diffusion.preprocessing_multiprocess {preprocessing} --output_dir cache PRINTED",
        f"torchrun --nproc-per-node 8 examples/diffusion/finetune/finetune.py -c examples/diffusion/finetune/{recipe} "
        "--data.dataloader.cache_dir cache --checkpoint.checkpoint_dir checkpoints",
    )


NEMO = (
    _guide_nemo("", "video --processor wan", "wan2_1_t2v_flow.yaml")
    + "For clips of 720×480, append `--width 720 --height 480` to the first command."
)
NEMO_TRIPLETS = _guide_nemo(
    "/pull/3496", "wan-animate --model_name Wan-AI/Wan2.2-Animate-2-14B-Diffusers", "wan_animate2_flow.yaml"
)
