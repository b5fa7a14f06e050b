"""A tiny SigLIP model with random weights."""

import pytest
import torch
from tokenizers import Tokenizer, models, pre_tokenizers, processors
from transformers import SiglipConfig, SiglipModel

WORDS = ["<pad>", "</s>", "<unk>", "a", "photo", "of", "person", "hat", "cap", "beach", "face", "drawing"]


@pytest.fixture(scope="module")
def siglip(tmp_path_factory):
    return save_siglip(tmp_path_factory.mktemp("siglip"))


def save_siglip(folder):
    torch.manual_seed(0)
    tiny = {"hidden_size": 16, "intermediate_size": 32, "num_hidden_layers": 1, "num_attention_heads": 2}
    text = {"vocab_size": len(WORDS), "max_position_embeddings": 12, **tiny}
    model = SiglipModel(SiglipConfig(text_config=text, vision_config={"image_size": 28, "patch_size": 14, **tiny}))
    model.logit_scale.data.fill_(3.0)
    model.save_pretrained(folder)
    tokenizer = Tokenizer(models.WordLevel({word: i for i, word in enumerate(WORDS)}, "<unk>"))
    tokenizer.pre_tokenizer = pre_tokenizers.Whitespace()
    tokenizer.post_processor = processors.TemplateProcessing("$A </s>", special_tokens=[("</s>", 1)])
    tokenizer.save(str(folder / "tokenizer.json"))
    return folder, model.eval()
