"""MuseTalk with tiny models; see ``on_cpu.py``."""

import json
from pathlib import Path
from types import SimpleNamespace

import on_cpu
from diffusers import UNet2DConditionModel
from musetalk.models.syncnet import SyncNet
from omegaconf import OmegaConf
from torchvision import models
from transformers import WhisperConfig, WhisperFeatureExtractor, WhisperModel

WIDTH = 8
UNET = {
    "in_channels": 8,
    "down_block_types": ["DownBlock2D", "CrossAttnDownBlock2D"],
    "up_block_types": ["CrossAttnUpBlock2D", "UpBlock2D"],
    "block_out_channels": [WIDTH] * 2,
    "layers_per_block": 1,
    "norm_num_groups": 1,
    "attention_head_dim": 1,
    "cross_attention_dim": WIDTH,
}


def create_vgg(pretrained):
    layers = [layer if layer == "M" else 4 for layer in models.vgg.cfgs["E"]]
    return SimpleNamespace(features=models.vgg.make_layers(layers))


def write_weights():
    path = "configs/training/stage2.yaml"
    config = OmegaConf.load(path)
    config.model_params.discriminator_params.update(block_expansion=2, max_features=4)
    config.num_backward_frames = 1  # The networks redraw one of a window's 16 frames.
    OmegaConf.save(config, path)
    syncnet = OmegaConf.load(config.syncnet_config_path)
    on_cpu.shrink_syncnet(syncnet)
    OmegaConf.save(syncnet, config.syncnet_config_path)

    folder = Path("hub/TMElyralab/MuseTalk/musetalkV15")
    on_cpu.save(UNet2DConditionModel(**UNET).state_dict(), folder / "unet.pth")
    (folder / "musetalk.json").write_text(json.dumps(UNET))
    on_cpu.create_image_vae().save_pretrained("hub/stabilityai/sd-vae-ft-mse", safe_serialization=False)
    weights = SyncNet(OmegaConf.to_container(syncnet.model)).state_dict()
    on_cpu.save({"state_dict": weights}, "hub/ByteDance/LatentSync/latentsync_syncnet.pt")

    folder = Path("hub/openai/whisper-tiny")
    sizes = {"layers": 1, "attention_heads": 1, "ffn_dim": WIDTH}
    whisper = WhisperConfig(
        d_model=WIDTH, **{f"{part}_{name}": size for part in ("encoder", "decoder") for name, size in sizes.items()}
    )
    on_cpu.save(WhisperModel(whisper).state_dict(), folder / "pytorch_model.bin")
    whisper.save_pretrained(folder)
    WhisperFeatureExtractor().save_pretrained(folder)


if __name__ == "__main__":
    models.vgg19 = create_vgg
    on_cpu.main(write_weights)
