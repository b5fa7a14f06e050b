"""SigLIP and SigLIP 2, which embed images and phrases in one space. ``key`` is the setting that names the model."""

from pathlib import Path
from typing import Any

import numpy as np

from faceloom.curation.face_tokens._face_tokens import _suppress_load_warnings, siglip_pixels
from faceloom.errors import UserError
from faceloom.host.device import repeatable_inference, torch_device
from faceloom.weights import hub
from faceloom.weights.models import file_sha256


def fetch_model(model: str, key: str) -> Path:
    """Find or download the folder of ``model``. Raises :class:`UserError`."""
    folder = hub.fetch(model, wanted_by=key) or Path(model)
    if not (folder / "config.json").is_file() or not (folder / "tokenizer.json").is_file():
        raise UserError(f"{key}: {model!r} has no config.json or no tokenizer.json; give a whole SigLIP model")
    return folder


def hash_model(model: str, key: str) -> list[str]:
    """Identify the weights. A model that Faceloom knows by its revision need not be downloaded for this."""
    if row := hub.recorded(model):
        return [row.revision]
    folder = fetch_model(model, key)
    return [file_sha256(file) for file in (*sorted(folder.glob("*.safetensors")), folder / "tokenizer.json")]


def load_model(folder: Path, key: str) -> Any:
    """Load both towers. Raises :class:`UserError` if one is missing."""
    import torch
    from transformers import SiglipModel
    from transformers.utils import logging

    # The progress bar and the warnings of transformers would land among a command's results.
    had_bar = logging.is_progress_bar_enabled()
    logging.disable_progress_bar()
    try:
        with _suppress_load_warnings():
            model, report = SiglipModel.from_pretrained(
                folder, dtype=torch.float32, local_files_only=True, use_safetensors=True, output_loading_info=True
            )
    finally:
        if had_bar:
            logging.enable_progress_bar()
    if absent := sorted(report["missing_keys"]):
        raise UserError(f"{key}: {folder} lacks {absent[0]}; give a SigLIP model with its text tower")
    return model


class TextTower:
    """That of the ``model`` in ``folder``, on the CPU. ``scale`` turns a cosine into a logit."""

    def __init__(self, model: Any, folder: Path) -> None:
        from tokenizers import Tokenizer  # transformers' own needs sentencepiece

        self.scale = float(model.logit_scale.detach().exp())
        self._network = model.text_model
        self._length = model.config.text_config.max_position_embeddings
        self._tokenizer = tokenizer = Tokenizer.from_file(str(folder / "tokenizer.json"))
        tokenizer.encode_special_tokens = True  # "<eos>" in a phrase is text
        # As in training: padded to the full length, and without an attention mask. Only SigLIP 2 has <eos>.
        padding = "</s>" if tokenizer.token_to_id("<eos>") is None else "<pad>"
        tokenizer.enable_padding(pad_id=tokenizer.token_to_id(padding), length=self._length)

    def embed(self, text: str) -> np.ndarray:
        """The embedding, of length 1. Raises :class:`UserError` if the text is too long."""
        import torch

        if len(ids := self._tokenizer.encode(text).ids) > self._length:
            raise UserError(f"the phrase {text!r} has {len(ids)} tokens, but SigLIP reads {self._length}; shorten it")
        with repeatable_inference():
            return _unit(self._network(torch.tensor([ids])).pooler_output[0].numpy())


class VisionTower:
    """That of ``model``, with its pooling head."""

    def __init__(self, model: Any, device: str) -> None:
        self._device = torch_device("cuda" if device == "cuda" else "cpu", "the device of SigLIP")
        self._size: int = model.config.vision_config.image_size
        self._vision = model.vision_model.to(self._device)

    def encode_image(self, image: np.ndarray) -> np.ndarray:
        """uint8 RGB ``[H, W, 3]`` → float16 ``[tokens, width]``, as a sample stores them."""
        import torch

        pixels = torch.from_numpy(siglip_pixels(image, self._size)).to(self._device)
        with repeatable_inference():
            return np.asarray(self._vision(pixels[None]).last_hidden_state[0].cpu().numpy(), np.float16)

    def pool_tokens(self, tokens: np.ndarray) -> np.ndarray:
        """The image's embedding, of length 1."""
        import torch

        with repeatable_inference():
            return _unit(
                self._vision.head(torch.from_numpy(tokens.astype(np.float32)).to(self._device)[None])[0].cpu().numpy()
            )


def _unit(vector: np.ndarray) -> np.ndarray:
    return np.asarray(vector.astype(np.float64) / np.linalg.norm(vector))
