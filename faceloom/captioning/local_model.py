"""Caption samples with a vision-language model in the Hugging Face format that runs on this machine."""

import inspect
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy as np
import torch
from transformers import MODEL_FOR_IMAGE_TEXT_TO_TEXT_MAPPING, AutoConfig, AutoModelForImageTextToText, AutoProcessor

from faceloom.captioning.sources import MAX_TOKENS, TOKEN_LIMITS, CaptionSource, caption_in, find_model, pictures_of
from faceloom.captions.samples import Sample
from faceloom.errors import UserError
from faceloom.host.gpu.device import torch_device
from faceloom.host.gpu.errors import is_gpu_full
from faceloom.weights import hub

_TILING_OPTIONS = ("do_image_splitting", "crop_to_patches")
"""The options with which image processors split an image into tiles: SmolVLM's and Idefics', and InternVL's."""


def of_local_model(model: str, prompt: str, max_tokens: int | None = None) -> CaptionSource:
    """Load a vision-language model, and return a source that captions one sample at a time from four of its frames.

    The model runs on the GPU if there is one.

    Args:
        model: A folder, or the id of a model on the Hugging Face hub, which is downloaded at first use.
        max_tokens: The maximum length of an answer. By default, a reasoning model gets more tokens than others.

    Raises:
        UserError: If there is no such model, if it lacks weights, if transformers cannot load it without custom code,
            or if it does not fit into the GPU's memory.
    """
    name, folder = find_model(model)
    device = torch_device("auto", "")
    # CPUs compute most 16-bit types slowly.
    dtype = "auto" if device.type == "cuda" else torch.float32
    try:
        processor = AutoProcessor.from_pretrained(folder, local_files_only=True)
        vlm, loading_info = AutoModelForImageTextToText.from_pretrained(
            folder, local_files_only=True, use_safetensors=True, dtype=dtype, output_loading_info=True
        )
    except (OSError, ValueError, ImportError, RuntimeError) as error:
        raise UserError(f"--model {model} cannot be loaded as a vision-language model: {error}") from None
    if missing_keys := sorted(loading_info["missing_keys"]):
        raise UserError(
            f"--model {model} is missing weights: {missing_keys[0]} and {len(missing_keys) - 1} more; download it again"
        )
    with _report_out_of_memory(model):
        vlm.to(device).eval()

    processor_options = _disable_tiling(processor)
    eos_token_ids = np.atleast_1d(vlm.generation_config.eos_token_id).tolist()
    end_of_reasoning_id = processor.tokenizer.get_vocab().get("</think>")

    # A chat template with `<think>` marks a reasoning model, which gets the highest of the default limits.
    token_limit = max_tokens or (TOKEN_LIMITS[-1] if "<think>" in str(processor.chat_template) else MAX_TOKENS)

    @torch.inference_mode()
    def caption_sample(sample: Sample) -> str:
        # A sample may bring its own images instead of its frames. `question` then puts their accompanying text before
        # the prompt.
        image_parts = [{"type": "image", "image": image} for image in pictures_of(sample)]
        with _report_out_of_memory(model):
            inputs = processor.apply_chat_template(
                [{"role": "user", "content": [*image_parts, {"type": "text", "text": sample.question(prompt)}]}],
                add_generation_prompt=True,
                tokenize=True,
                return_dict=True,
                return_tensors="pt",
                **processor_options,
            ).to(device, vlm.dtype)
            tokens = vlm.generate(**inputs, do_sample=False, max_new_tokens=token_limit)
        answer_tokens = tokens[0, inputs["input_ids"].shape[1] :].tolist()
        is_truncated = len(answer_tokens) >= token_limit and answer_tokens[-1] not in eos_token_ids
        # Remove the reasoning before decoding. If its end marker is a special token, the decoded text will not show it.
        while end_of_reasoning_id in answer_tokens:
            del answer_tokens[: answer_tokens.index(end_of_reasoning_id) + 1]

        # This strips markup, and raises `UserError` if the answer is truncated, empty or a refusal.
        return caption_in(
            processor.decode(answer_tokens, skip_special_tokens=True),
            truncated_at=token_limit if is_truncated else None,
        )

    # The source records the prompt, because an interrupted `--replace` resumes only with the same one.
    return CaptionSource(name, caption_sample, question=prompt)


def refuse_unusable_model(folder: Path, model_label: str) -> None:
    """Raise :class:`UserError` if the model in ``folder`` cannot be used, as far as that shows without loading its
    weights.

    Args:
        model_label: How the error message refers to the model.
    """
    try:
        config = AutoConfig.from_pretrained(folder, local_files_only=True, trust_remote_code=False)
        if type(config) not in MODEL_FOR_IMAGE_TEXT_TO_TEXT_MAPPING:
            raise ValueError(f"it is a {config.model_type} model")
        if not AutoProcessor.from_pretrained(folder, local_files_only=True, trust_remote_code=False).chat_template:
            raise ValueError("it has no chat template")
        if not (files := hub.weights_in(folder)) or not all(file.is_file() for file in files):
            raise ValueError("its *.safetensors weights are missing")
    except (OSError, ValueError, ImportError, RuntimeError) as error:
        raise UserError(f"{model_label} cannot be loaded as a vision-language model: {str(error).strip()}") from None


def _disable_tiling(processor: Any) -> dict[str, Any]:
    """Switch off the processor's splitting of images, and return the arguments for ``apply_chat_template`` that do the
    same.

    SmolVLM would otherwise enlarge each frame and make 13 images of it.
    """
    options = {name: False for name in _TILING_OPTIONS if hasattr(processor.image_processor, name)}

    # Both are needed: Idefics' processor in transformers 4 ignores the argument, and InternVL's ignores the attribute.
    for name in options:
        setattr(processor.image_processor, name, False)
    # Older versions of transformers take the options directly as keywords.
    takes_processor_kwargs = "processor_kwargs" in inspect.signature(processor.apply_chat_template).parameters
    return {"processor_kwargs": options} if takes_processor_kwargs else options


@contextmanager
def _report_out_of_memory(model: str) -> Iterator[None]:
    """Convert a GPU out-of-memory error within the ``with`` block into a :class:`UserError` that names the model."""
    try:
        yield
    except RuntimeError as error:
        if not is_gpu_full(error):
            raise
        raise UserError(
            f"the GPU has too little free memory for {model}; use a smaller model, or an --endpoint that serves it"
        ) from None
