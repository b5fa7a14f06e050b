"""A tiny Whisper model with random weights."""

import json

import torch
from tokenizers import Tokenizer, decoders, models, pre_tokenizers
from transformers import WhisperConfig, WhisperFeatureExtractor, WhisperForConditionalGeneration

SPECIAL = ("endoftext", "startoftranscript", "en", "zh", "transcribe", "startofprev", "nospeech", "notimestamps")
HEADS = [(0, 1), (1, 0)]


def random_whisper(folder):
    """A random model whose tokens are single bytes."""
    letters = sorted(pre_tokenizers.ByteLevel.alphabet())
    tokenizer = Tokenizer(models.BPE({letter: at for at, letter in enumerate(letters)}, []))
    tokenizer.pre_tokenizer, tokenizer.decoder = pre_tokenizers.ByteLevel(add_prefix_space=False), decoders.ByteLevel()
    tokenizer.add_special_tokens([f"<|{name}|>" for name in SPECIAL])
    tokenizer.save(str(folder / "tokenizer.json"))
    sizes = {"layers": 2, "attention_heads": 2, "ffn_dim": 16}
    config = WhisperConfig(
        **{f"{half}_{name}": size for half in ("encoder", "decoder") for name, size in sizes.items()},
        **dict.fromkeys(("pad_token_id", "bos_token_id", "eos_token_id", "decoder_start_token_id"), 256),
        vocab_size=264,
        d_model=16,
        init_std=0.3,
        begin_suppress_tokens=None,
    )
    torch.manual_seed(0)
    WhisperForConditionalGeneration(config).save_pretrained(folder)
    WhisperFeatureExtractor().save_pretrained(folder)
    settings = {"lang_to_id": {"<|en|>": 258, "<|zh|>": 259}, "alignment_heads": HEADS}
    (folder / "generation_config.json").write_text(json.dumps(settings))
    return folder
