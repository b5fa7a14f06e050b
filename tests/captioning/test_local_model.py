"""Captions from a model on this machine: a tiny Llava whose last layer is set to say one sentence."""

import shutil
from itertools import pairwise

import numpy as np
import pytest
import torch
from safetensors.torch import load_file, save_file
from tokenizers import Tokenizer, models, pre_tokenizers
from transformers import (
    CLIPImageProcessor,
    CLIPVisionConfig,
    Idefics3Config,
    Idefics3ForConditionalGeneration,
    Idefics3ImageProcessor,
    Idefics3Processor,
    LlamaConfig,
    LlavaConfig,
    LlavaForConditionalGeneration,
    LlavaProcessor,
    PreTrainedTokenizerFast,
)

from faceloom.captioning.local_model import of_local_model
from faceloom.captions.samples import Sample
from faceloom.errors import UserError
from faceloom.runtime.nodes.shutdown import disconnect
from faceloom.shards.schema import FRAMES
from faceloom.shards.video import encode_video
from tests.captions.moving_faces import dataset, of_ledger, video  # noqa: F401
from tests.e2e.command import shared_cluster

SPECIAL = {"bos_token": "<s>", "eos_token": "</s>", "pad_token": "<pad>", "unk_token": "<unk>"}
WORDS = [*SPECIAL.values(), "<image>", "user", "Describe", "it", "A", "man", "talks", "again", "why", "Hmm", "</think>"]
TEMPLATE = (
    "{% for m in messages %}{{ m.role }} {% for c in m.content %}"
    "{{ '<image> ' if c.type == 'image' else c.text }}{% endfor %}{% endfor %}"
)


def save_model(folder):
    """A model that answers a question that ends with "it" with "A man talks".

    After "why" it thinks first, and after "again" it never ends.
    """
    tokenizer = Tokenizer(models.WordLevel({word: i for i, word in enumerate(WORDS)}, SPECIAL["unk_token"]))
    tokenizer.pre_tokenizer = pre_tokenizers.WhitespaceSplit()
    tokenizer.add_special_tokens(["<image>", "</think>"])
    inputs = ["input_ids", "attention_mask"]  # as real models state them; transformers 4 would add token_type_ids
    tokens = PreTrainedTokenizerFast(tokenizer_object=tokenizer, model_input_names=inputs, **SPECIAL)
    pictures = CLIPImageProcessor(size={"shortest_edge": 28}, crop_size={"height": 28, "width": 28})
    LlavaProcessor(
        pictures, tokens, patch_size=14, vision_feature_select_strategy="default", num_additional_image_tokens=1,
        chat_template=TEMPLATE,
    ).save_pretrained(folder)  # fmt: skip
    width = len(WORDS)
    sizes = {"num_hidden_layers": 1, "num_attention_heads": 1, "intermediate_size": 8}
    model = LlavaForConditionalGeneration(
        LlavaConfig(
            vision_config=CLIPVisionConfig(hidden_size=8, image_size=28, patch_size=14, **sizes),
            text_config=LlamaConfig(
                hidden_size=width + 1, vocab_size=width, head_dim=2, num_key_value_heads=1, pad_token_id=2, **sizes
            ),
            image_token_index=WORDS.index("<image>"),
            vision_feature_layer=-1,
        )
    )
    with torch.no_grad():
        # Each word is a direction of its own, the layer between adds nothing, and the head knows which word comes next.
        language = model.model.language_model
        language.embed_tokens.weight.copy_(torch.eye(width, width + 1))
        for name, weight in language.layers.named_parameters():
            if name.endswith(("o_proj.weight", "down_proj.weight")):
                weight.zero_()
        model.lm_head.weight.zero_()
        sentence = pairwise(["why", "Hmm", "</think>", "A", "man", "talks", "</s>"])
        for word, following in [("it", "A"), ("again", "again"), *sentence]:
            model.lm_head.weight[WORDS.index(following), WORDS.index(word)] = 1
    model.generation_config.eos_token_id = WORDS.index("</s>")
    model.save_pretrained(folder)


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("models") / "see"
    save_model(folder)
    return folder


def test_a_model_sees_four_frames_and_says_what_they_show(folder, video, monkeypatch):  # noqa: F811
    seen, see = [], CLIPImageProcessor.__call__
    monkeypatch.setattr(
        CLIPImageProcessor, "__call__", lambda self, images, **rest: seen.extend(images[0]) or see(self, images, **rest)
    )
    source = of_local_model(str(folder), "Describe it")
    assert (source.name, source.caption(Sample("0", "0", {"video.mp4": video}.get))) == ("see", "A man talks")
    assert [np.asarray(picture).mean() for picture in seen] == pytest.approx([0, 80, 160, 240], abs=3)


@pytest.fixture(scope="module")
def sample():
    return Sample("0", "0", {"video.mp4": encode_video([np.zeros((480, 720, 3), np.uint8)] * FRAMES, 12)}.get)


@pytest.mark.e2e
def test_the_command_asks_a_model_on_a_cluster(folder, dataset, run, monkeypatch):  # noqa: F811
    monkeypatch.chdir(folder.parent)
    command = ("captions", dataset, "--model", "see", "--address", shared_cluster()["RAY_ADDRESS"])
    try:
        code, told, _ = run(*command, "--prompt", "Describe it", "--max-tokens", 4)
    finally:
        disconnect()
    assert (code, told) == (0, "2 samples have a caption: 1 see, 1 label\n")
    assert of_ledger(dataset)[::2] == (("talk.mp4", "A man talks", "see"), ("smile.mp4", "Ann smiles", "label"))


def test_an_answer_that_never_ends_is_no_caption(folder, sample):
    with pytest.raises(UserError, match="cut off at the limit of 1024 tokens; raise --max-tokens"):
        of_local_model(str(folder), "again").caption(sample)


def test_an_answer_may_end_exactly_at_the_limit(folder, sample):
    assert of_local_model(str(folder), "it", 4).caption(sample) == "A man talks"
    with pytest.raises(UserError, match="limit of 3 tokens"):
        of_local_model(str(folder), "it", 3).caption(sample)


def test_thoughts_that_end_with_a_special_token_are_left_out(folder, sample):
    assert of_local_model(str(folder), "why").caption(sample) == "A man talks"


def test_frames_are_not_cut_into_tiles(folder, sample, tmp_path, monkeypatch):
    # SmolVLM's architecture.
    pictures = Idefics3ImageProcessor(size={"longest_edge": 128}, max_image_size={"longest_edge": 32})
    tokens = PreTrainedTokenizerFast.from_pretrained(folder)
    Idefics3Processor(pictures, tokens, image_seq_len=1, chat_template=TEMPLATE).save_pretrained(tmp_path)
    sizes = {"hidden_size": 8, "num_hidden_layers": 1, "num_attention_heads": 1, "intermediate_size": 8}
    config = Idefics3Config(vision_config=dict(sizes), text_config=dict(sizes), pad_token_id=2)
    Idefics3ForConditionalGeneration(config).save_pretrained(tmp_path)
    seen = []

    def generate(self, input_ids, pixel_values, **_):
        seen.append(pixel_values.shape[1])
        return torch.cat([input_ids, torch.tensor([[WORDS.index("man")]])], dim=1)

    monkeypatch.setattr(Idefics3ForConditionalGeneration, "generate", generate)
    of_local_model(str(tmp_path), "it").caption(sample)
    assert seen == [4]


def test_a_model_in_the_hub_cache_is_found_by_its_id(folder, sample, tmp_path, monkeypatch):
    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_CACHE", str(tmp_path))
    cached = tmp_path / "models--us--see"
    shutil.copytree(folder, cached / "snapshots" / "1234")
    (cached / "refs").mkdir()
    (cached / "refs" / "main").write_text("1234")
    source = of_local_model("us/see", "Describe it")
    assert (source.name, source.caption(sample)) == ("us/see", "A man talks")


@pytest.mark.parametrize("name", ["us/other", "no/such/folder"])
def test_a_model_that_is_not_there_is_refused_with_the_remedies(name):
    with pytest.raises(UserError, match=rf"--model: '{name}' is neither a folder nor .*(?s:.*)--endpoint"):
        of_local_model(name, "")


def test_what_is_no_whole_model_is_refused_with_its_name(folder, tmp_path):
    with pytest.raises(UserError, match=f"--model {tmp_path} cannot be loaded as a vision-language model"):
        of_local_model(str(tmp_path), "")
    part = shutil.copytree(folder, tmp_path / "part")
    weights = load_file(part / "model.safetensors")
    save_file({name: weight for name, weight in weights.items() if "down_proj" not in name}, part / "model.safetensors")
    with pytest.raises(UserError, match=r"part is missing weights: .*down_proj"):
        of_local_model(str(part), "")
