"""Train a tiny random Wan model with DiffSynth-Studio's package, on the CPU. A program, run by ``test_trainers.py``.

It takes the package's arguments, and writes into ``--output_path``: ``report.json``, and the frames of each step as
``STEP.npz``. The package has the parser, the dataset class, the pipeline's units, the loss and the training loop. The script
that joins them is only in DiffSynth-Studio's repository, so this file joins them in the same way.
"""

import argparse
import json
from pathlib import Path

import numpy as np
import torch
from accelerate import Accelerator
from diffsynth import diffusion
from diffsynth.core import UnifiedDataset
from diffsynth.core.data import operators
from diffsynth.models import wan_video_animate_adapter as animate
from diffsynth.models.wan_video_dit import WanModel
from diffsynth.models.wan_video_text_encoder import HuggingfaceTokenizer, WanTextEncoder
from diffsynth.models.wan_video_vae import VideoVAE_, WanVideoVAE
from diffsynth.pipelines.wan_video import WanVideoPipeline
from transformers import ByT5Tokenizer

WIDTH = 24


class TinyAdapter(animate.WanAnimateAdapter):
    """Wan-Animate's networks for pose and face. The package's constructor only knows the sizes of the 14B model."""

    def __init__(self):
        torch.nn.Module.__init__(self)
        self.pose_patch_embedding = torch.nn.Conv3d(16, WIDTH, (1, 2, 2), (1, 2, 2))
        self.motion_encoder = animate.Generator(size=8)
        encoder = self.motion_encoder.enc
        encoder.net_app = torch.nn.Sequential(torch.nn.AvgPool2d(512 // 8), encoder.net_app)
        self.face_adapter = animate.FaceAdapter(WIDTH, heads_num=1)
        self.face_encoder = animate.FaceEncoder(512, WIDTH, num_heads=1)


def tiny_pipeline(folder, animates):
    pipe = WanVideoPipeline("cpu", torch.float32)
    ByT5Tokenizer().save_pretrained(folder)  # reads bytes, so it needs no vocabulary from the hub
    pipe.tokenizer = HuggingfaceTokenizer(str(folder), seq_len=32, clean="whitespace")
    pipe.text_encoder = WanTextEncoder(384, WIDTH, WIDTH, WIDTH, num_heads=1, num_layers=1)
    pipe.vae = WanVideoVAE()
    pipe.vae.model = VideoVAE_(dim=4, num_res_blocks=1)
    sizes = {"dim": WIDTH, "ffn_dim": WIDTH, "text_dim": WIDTH, "freq_dim": WIDTH, "num_heads": 1, "num_layers": 1}
    pipe.dit = WanModel(**sizes, in_dim=36, out_dim=16, eps=1e-6, patch_size=(1, 2, 2), has_image_input=False)
    pipe.animate_adapter = TinyAdapter() if animates else None
    return pipe


class Training(diffusion.DiffusionTrainingModule):
    """One step's loss for a row of the dataset. ``steps`` says what each step was given."""

    def __init__(self, args):
        super().__init__()
        self.columns = args.data_file_keys.split(",")
        self.extra = args.extra_inputs.split(",")
        self.folder = Path(args.output_path)
        self.pipe = tiny_pipeline(self.folder / "tokenizer", "animate_face_video" in self.extra)
        self.switch_pipe_to_training_mode(
            self.pipe, args.trainable_models, args.lora_base_model, args.lora_target_modules, args.lora_rank
        )
        self.steps = []

    def forward(self, row):
        video = row["video"]
        shared = {name: video[0] if name == "input_image" else row[name] for name in self.extra}
        shared |= {"input_video": video, "width": video[0].width, "height": video[0].height, "num_frames": len(video)}
        shared |= {"cfg_scale": 1, "cfg_merge": False, "tiled": False, "rand_device": "cpu"}
        inputs = (shared, {"prompt": row["prompt"]}, {})
        for unit in self.pipe.units:
            inputs = self.pipe.unit_runner(unit, self.pipe, *inputs)
        loss = diffusion.FlowMatchSFTLoss(self.pipe, **inputs[0], **inputs[1])
        np.savez(self.folder / f"{len(self.steps)}.npz", **{column: np.stack(row[column]) for column in self.columns})
        self.steps.append(
            {"prompt": row["prompt"], "latents": inputs[0]["input_latents"].shape[2:], "loss": loss.item()}
        )
        return loss


def dataset_of(args):
    root = args.dataset_base_path
    videos = UnifiedDataset.default_video_operator(
        root, args.max_pixels, args.height, args.width, num_frames=args.num_frames
    )
    faces = operators.LoadVideo(args.num_frames, frame_processor=operators.ImageCropAndResize(512, 512))
    special = {"animate_face_video": operators.ToAbsolutePath(root) >> faces}
    columns = args.data_file_keys.split(",")
    return UnifiedDataset(root, args.dataset_metadata_path, args.dataset_repeat, columns, videos, special)


def main():
    args = diffusion.add_video_size_config(diffusion.add_general_config(argparse.ArgumentParser())).parse_args()
    torch.manual_seed(0)
    training = Training(args)
    before = {name: weight.detach().clone() for name, weight in training.named_parameters() if weight.requires_grad}
    logger = diffusion.ModelLogger(args.output_path)
    diffusion.launch_training_task(Accelerator(cpu=True), dataset_of(args), training, logger, args=args)
    after = dict(training.named_parameters())
    report = {
        "steps": training.steps,
        "changed": [name for name, weight in before.items() if not torch.equal(weight, after[name])],
    }
    (Path(args.output_path) / "report.json").write_text(json.dumps(report))


if __name__ == "__main__":
    main()
