"""Load and run SigLIP and SigLIP 2, which embed images and text in one space.

Several functions take ``key``, the name of the setting that selects the model. Error messages begin with it.
"""

from pathlib import Path
from typing import Any

import numpy as np

from faceloom.curation.face_tokens.encoder import siglip_pixels, suppress_load_warnings
from faceloom.errors import UserError
from faceloom.host.gpu.device import repeatable_inference, torch_device
from faceloom.weights import hub
from faceloom.weights.models import file_sha256


def fetch_model(model: str, key: str) -> Path:
    """Return the folder of ``model``, a local folder or a Hugging Face id, and download it if necessary.

    Raises:
        UserError: If the download fails, or the folder lacks ``config.json`` or ``tokenizer.json``.
    """
    # ``hub.fetch`` returns None if ``model`` is not a hub id.
    folder = hub.fetch(model, wanted_by=key) or Path(model)
    if not (folder / "config.json").is_file() or not (folder / "tokenizer.json").is_file():
        raise UserError(f"{key}: {model!r} has no config.json or no tokenizer.json; use a complete SigLIP model")
    return folder


def hash_model(model: str, key: str) -> list[str]:
    """Return hashes that identify the weights and the tokenizer of ``model``.

    For a model whose revision Faceloom pins, this returns that revision and needs no download.
    """
    if known_model := hub.recorded(model):
        return [known_model.revision]
    folder = fetch_model(model, key)
    return [file_sha256(file) for file in (*sorted(folder.glob("*.safetensors")), folder / "tokenizer.json")]


def load_model(folder: Path, key: str) -> Any:
    """Load the text tower and the vision tower from ``folder``. Raises :class:`UserError` if any weights are missing."""
    import torch
    from transformers import SiglipModel
    from transformers.utils import logging

    # Silence the progress bar and the warnings of transformers, which would mix with a command's output.
    had_progress_bar = logging.is_progress_bar_enabled()
    logging.disable_progress_bar()
    try:
        with suppress_load_warnings():
            model, loading_info = SiglipModel.from_pretrained(
                folder, dtype=torch.float32, local_files_only=True, use_safetensors=True, output_loading_info=True
            )
    finally:
        if had_progress_bar:
            logging.enable_progress_bar()
    if missing_keys := sorted(loading_info["missing_keys"]):
        raise UserError(
            f"{key}: {folder} is missing {missing_keys[0]}; use a SigLIP model that includes its text tower"
        )
    return model


class TextTower:
    """SigLIP's text encoder, which runs on the CPU.

    Args:
        model: The result of :func:`load_model`.
        folder: The model's folder, from which the tokenizer is read.

    Attributes:
        scale: The factor that turns a cosine similarity into a logit.
    """

    def __init__(self, model: Any, folder: Path) -> None:
        from tokenizers import Tokenizer  # The tokenizer of transformers would need sentencepiece.

        self.scale = float(model.logit_scale.detach().exp())
        self._network = model.text_model
        self._length = model.config.text_config.max_position_embeddings
        self._tokenizer = tokenizer = Tokenizer.from_file(str(folder / "tokenizer.json"))
        tokenizer.encode_special_tokens = True  # Treat "<eos>" in a phrase as ordinary text.
        # As in training, the text is padded to the full length and has no attention mask. Only SigLIP 2 has the token
        # <eos>, which tells the two padding conventions apart.
        padding = "</s>" if tokenizer.token_to_id("<eos>") is None else "<pad>"
        tokenizer.enable_padding(pad_id=tokenizer.token_to_id(padding), length=self._length)

    def embed(self, text: str) -> np.ndarray:
        """Return the unit-length embedding of ``text``. Raises :class:`UserError` if the text has too many tokens."""
        import torch

        if len(ids := self._tokenizer.encode(text).ids) > self._length:
            raise UserError(
                f"the phrase {text!r} has {len(ids)} tokens, but SigLIP accepts at most {self._length}; shorten it"
            )
        with repeatable_inference():
            return _normalise_vector(self._network(torch.tensor([ids])).pooler_output[0].numpy())


class VisionTower:
    """SigLIP's image encoder, with its pooling head.

    Args:
        model: The result of :func:`load_model`.
        device: ``cuda`` for the GPU. Any other value selects the CPU.
    """

    def __init__(self, model: Any, device: str) -> None:
        self._device = torch_device("cuda" if device == "cuda" else "cpu", "the device of SigLIP")
        self._size: int = model.config.vision_config.image_size
        self._vision = model.vision_model.to(self._device)

    def encode_image(self, image: np.ndarray) -> np.ndarray:
        """Encode a uint8 RGB image ``[H, W, 3]`` to float16 tokens ``[tokens, width]``, the form in which samples store
        them.
        """
        import torch

        pixels = torch.from_numpy(siglip_pixels(image, self._size)).to(self._device)
        with repeatable_inference():
            return np.asarray(self._vision(pixels[None]).last_hidden_state[0].cpu().numpy(), np.float16)

    def pool_tokens(self, tokens: np.ndarray) -> np.ndarray:
        """Pool the tokens of :meth:`encode_image` into the image's unit-length embedding."""
        import torch

        with repeatable_inference():
            return _normalise_vector(
                self._vision.head(torch.from_numpy(tokens.astype(np.float32)).to(self._device)[None])[0].cpu().numpy()
            )


def _normalise_vector(vector: np.ndarray) -> np.ndarray:
    """Return ``vector`` scaled to unit length, as float64."""
    return np.asarray(vector.astype(np.float64) / np.linalg.norm(vector))
