"""VideoX-Fun's InfiniteTalk with tiny models; see ``on_cpu.py``."""

import json
from functools import partial
from pathlib import Path

import on_cpu
from omegaconf import OmegaConf
from safetensors.torch import save_file
from transformers import ByT5Tokenizer, Wav2Vec2Config, Wav2Vec2FeatureExtractor, Wav2Vec2Model
from videox_fun import models
from videox_fun.models import wan_image_encoder, wan_vae

WIDTH = 24
TRANSFORMER = {
    **dict.fromkeys(("dim", "ffn_dim", "freq_dim", "intermediate_dim", "output_dim"), WIDTH),
    "in_dim": 36,
    "num_heads": 1,
    "num_layers": 1,
}


def write_weights():
    path = "config/wan2.1/wan_civitai.yaml"
    config = OmegaConf.load(path)

    # The transformer ignores the width of the text in its configuration.
    text = {"vocab": 384, "dim": 4096, "dim_attn": WIDTH, "dim_ffn": WIDTH, "num_heads": 1, "num_layers": 1}
    config.text_encoder_kwargs.update(text)
    OmegaConf.save(config, path)

    folder = Path("models/Diffusion_Transformer/Wan2.1-I2V-14B-480P")
    ByT5Tokenizer().save_pretrained(folder / config.text_encoder_kwargs.tokenizer_subpath)  # It needs no vocabulary.
    text_encoder = models.WanT5EncoderModel(**text, num_buckets=32, shared_pos=False)
    on_cpu.save(text_encoder.state_dict(), folder / config.text_encoder_kwargs.text_encoder_subpath)
    on_cpu.save(models.AutoencoderKLWan().model.state_dict(), folder / config.vae_kwargs.vae_subpath)
    on_cpu.save(models.CLIPModel().model.state_dict(), folder / config.image_encoder_kwargs.image_encoder_subpath)

    # The transformer starts its last layer at zero, and no gradient would pass that.
    weights = models.InfiniteTalkTransformer3DModel(**TRANSFORMER).state_dict()
    weights["head.head.weight"].normal_(std=0.1)
    (folder / "config.json").write_text(json.dumps(TRANSFORMER))
    save_file(weights, folder / "diffusion_pytorch_model.safetensors")
    Path("models/Personalized_Model").mkdir(exist_ok=True)
    audio_weights = {name: weight for name, weight in weights.items() if "audio" in name}
    save_file(audio_weights, "models/Personalized_Model/infinitetalk.safetensors")

    # The transformer expects 12 layers of 768 channels.
    folder = Path("models/Diffusion_Transformer/chinese-wav2vec2-base")
    audio_config = Wav2Vec2Config(conv_dim=[4] * 7, intermediate_size=4, num_conv_pos_embeddings=2)
    Wav2Vec2Model(audio_config).save_pretrained(folder)
    Wav2Vec2FeatureExtractor().save_pretrained(folder)


if __name__ == "__main__":
    wan_vae._video_vae = partial(wan_vae._video_vae, dim=4, num_res_blocks=1)
    wan_image_encoder.clip_xlm_roberta_vit_h_14 = partial(
        wan_image_encoder.clip_xlm_roberta_vit_h_14,
        embed_dim=WIDTH,
        vision_layers=1,
        vision_mlp_ratio=0.1,
        vocab_size=2,
        text_dim=WIDTH,
        text_heads=1,
        text_layers=1,
    )
    on_cpu.main(write_weights)
