"""LatentSync with tiny models; see ``on_cpu.py``."""

# ruff: noqa: E402

import os
import sys
from dataclasses import asdict
from functools import partial
from types import SimpleNamespace

# The validation after each checkpoint aligns a demo video with InsightFace's models, so it is left out.
sys.modules["insightface"] = sys.modules["insightface.app"] = SimpleNamespace(FaceAnalysis=None)

import lpips
import on_cpu
from eval.detectors.s3fd.nets import S3FDNet
from latentsync.models.stable_syncnet import StableSyncNet
from latentsync.models.unet import UNet3DConditionModel
from latentsync.pipelines.lipsync_pipeline import LipsyncPipeline
from latentsync.trepa.third_party.VideoMAEv2 import utils as videomae
from latentsync.trepa.third_party.VideoMAEv2.videomaev2_finetune import VisionTransformer
from latentsync.whisper.whisper.model import ModelDimensions, Whisper
from omegaconf import OmegaConf

RELEASE = "hub/ByteDance/LatentSync-1.5"


def create_videomae(**_):
    return VisionTransformer(patch_size=56, embed_dim=8, depth=1, num_heads=1)


def enable_gradient_checkpointing(unet):
    """Call the U-Net's hook as the trainer's pinned version of Diffusers does."""
    unet.apply(partial(unet._set_gradient_checkpointing, value=True))


def write_weights():
    path = "configs/unet/stage2.yaml"
    unet = OmegaConf.load(path)
    unet.model.update(block_out_channels=[32] * 4, layers_per_block=1, attention_head_dim=1)
    unet.model.motion_module_kwargs.num_attention_heads = 1
    OmegaConf.save(unet, path)
    syncnet = OmegaConf.load(unet.data.syncnet_config_path)
    on_cpu.shrink_syncnet(syncnet)
    OmegaConf.save(syncnet, unet.data.syncnet_config_path)

    # The U-Net starts some layers at zero, and no gradient would pass them.
    weights = UNet3DConditionModel.from_config(OmegaConf.to_container(unet.model)).state_dict()
    weights = {name: weight if weight.any() else weight.normal_(std=0.1) for name, weight in weights.items()}
    on_cpu.save({"state_dict": weights}, f"{RELEASE}/latentsync_unet.pt")
    weights = StableSyncNet(OmegaConf.to_container(syncnet.model)).state_dict()
    on_cpu.save({"state_dict": weights}, f"{RELEASE}/stable_syncnet.pt")
    dims = ModelDimensions(80, 1500, 384, 1, 1, 2, 2, 2, 1, 0)
    on_cpu.save({"dims": asdict(dims), "model_state_dict": Whisper(dims).state_dict()}, f"{RELEASE}/whisper/tiny.pt")

    # The trainer would download these by itself.
    on_cpu.create_image_vae().save_pretrained("stabilityai/sd-vae-ft-mse")
    on_cpu.save({}, "checkpoints/auxiliary/syncnet_v2.model")
    on_cpu.save(S3FDNet("cpu").state_dict(), "checkpoints/auxiliary/sfd_face.pth")
    on_cpu.save(create_videomae().state_dict(), "checkpoints/auxiliary/vit_g_hybrid_pt_1200e_ssv2_ft.pth")


if __name__ == "__main__":
    videomae.vit_giant_patch14_224 = create_videomae
    create_lpips = partial(lpips.LPIPS, net="squeeze", pretrained=False, pnet_rand=True)
    lpips.LPIPS = lambda net: create_lpips()
    UNet3DConditionModel.enable_gradient_checkpointing = enable_gradient_checkpointing
    LipsyncPipeline.__call__ = lambda *_, **__: None
    os.environ["RANK"] = "0"
    on_cpu.pretend_one_gpu()
    on_cpu.main(write_weights)
