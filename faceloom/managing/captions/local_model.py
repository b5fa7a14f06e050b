"""Captions from a vision-language model on this machine, as Hugging Face saves it."""

import inspect
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy as np
import torch
from transformers import MODEL_FOR_IMAGE_TEXT_TO_TEXT_MAPPING, AutoConfig, AutoModelForImageTextToText, AutoProcessor

from faceloom.errors import UserError
from faceloom.host.device import torch_device
from faceloom.managing.captions.sources import (
    _TOKEN_LIMITS,
    MOST_TOKENS,
    CaptionSource,
    Sample,
    _find_model,
    caption_in,
    pictures_of,
)
from faceloom.weights import hub

_TILING = ("do_image_splitting", "crop_to_patches")
"""What image processors call it: the first is SmolVLM's and Idefics', the second InternVL's."""


def of_local_model(model: str, prompt: str, max_tokens: int | None = None) -> CaptionSource:
    """The answers of ``model``, which sees four frames of each sample, one sample at a time.

    ``model`` is a folder, or the id of a model on the Hugging Face hub, which is fetched at first use. It runs on the GPU if
    there is one. Raises :class:`UserError` if there is no such model, or if transformers cannot load it without its code.
    Without ``max_tokens``, a model that reasons gets more tokens than others.
    """
    name, folder = _find_model(model)
    device = torch_device("auto", "")
    # CPUs compute most 16-bit types slowly.
    dtype = "auto" if device.type == "cuda" else torch.float32
    try:
        processor = AutoProcessor.from_pretrained(folder, local_files_only=True)
        network, report = AutoModelForImageTextToText.from_pretrained(
            folder, local_files_only=True, use_safetensors=True, dtype=dtype, output_loading_info=True
        )
    except (OSError, ValueError, ImportError, RuntimeError) as error:
        raise UserError(f"--model {model} cannot be loaded as a vision-language model: {error}") from None
    if absent := sorted(report["missing_keys"]):
        raise UserError(f"--model {model} lacks weights: {absent[0]} and {len(absent) - 1} more; download it again")
    with _memory(model):
        network.to(device).eval()
    untiled = _untiled(processor)
    ends = np.atleast_1d(network.generation_config.eos_token_id).tolist()
    end_of_thoughts = processor.tokenizer.get_vocab().get("</think>")
    limit = max_tokens or (_TOKEN_LIMITS[-1] if "<think>" in str(processor.chat_template) else MOST_TOKENS)

    @torch.inference_mode()
    def asked(sample: Sample) -> str:
        pictures = [{"type": "image", "image": picture} for picture in pictures_of(sample)]
        with _memory(model):
            inputs = processor.apply_chat_template(
                [{"role": "user", "content": [*pictures, {"type": "text", "text": sample._question(prompt)}]}],
                add_generation_prompt=True,
                tokenize=True,
                return_dict=True,
                return_tensors="pt",
                **untiled,
            ).to(device, network.dtype)
            tokens = network.generate(**inputs, do_sample=False, max_new_tokens=limit)
        answer = tokens[0, inputs["input_ids"].shape[1] :].tolist()
        cut_off = len(answer) >= limit and answer[-1] not in ends
        # If the mark is a special token, the text will not show where the thoughts end.
        while end_of_thoughts in answer:
            del answer[: answer.index(end_of_thoughts) + 1]
        return caption_in(processor.decode(answer, skip_special_tokens=True), cut_at=limit if cut_off else None)

    return CaptionSource(name, asked, question=prompt)


def _refuse_unusable_model(folder: Path, named: str) -> None:
    """Raise :class:`UserError` if the model in ``folder`` would not load, as far as that shows without its weights."""
    try:
        config = AutoConfig.from_pretrained(folder, local_files_only=True, trust_remote_code=False)
        if type(config) not in MODEL_FOR_IMAGE_TEXT_TO_TEXT_MAPPING:
            raise ValueError(f"it is a {config.model_type} model")
        if not AutoProcessor.from_pretrained(folder, local_files_only=True, trust_remote_code=False).chat_template:
            raise ValueError("it has no chat template")
        if not (files := hub.weights_in(folder)) or not all(file.is_file() for file in files):
            raise ValueError("it lacks weights in *.safetensors")
    except (OSError, ValueError, ImportError, RuntimeError) as error:
        raise UserError(f"{named} cannot be loaded as a vision-language model: {str(error).strip()}") from None


def _untiled(processor: Any) -> dict[str, Any]:
    """Arguments of ``apply_chat_template`` that keep a frame whole. SmolVLM would enlarge it and make 13 pictures of it."""
    off = {name: False for name in _TILING if hasattr(processor.image_processor, name)}
    for name in off:  # Idefics' processor in transformers 4 ignores the argument, and InternVL's the attribute
        setattr(processor.image_processor, name, False)
    # Older versions of transformers take them as keywords.
    apart = "processor_kwargs" in inspect.signature(processor.apply_chat_template).parameters
    return {"processor_kwargs": off} if apart else off


@contextmanager
def _memory(model: str) -> Iterator[None]:
    try:
        yield
    except torch.OutOfMemoryError:
        raise UserError(
            f"the GPU has too little free memory for {model}; use a smaller model, or an --endpoint that serves it"
        ) from None
