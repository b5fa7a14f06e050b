"""Embed samples and search phrases with SigLIP, so that a dot product says how well a sample fits a phrase.

The samples are embedded by :class:`Search`, which is a measure. Its stored record names the model and holds the hashes
of its weights, so that phrases are later embedded with the same one.
"""

from collections.abc import Callable
from functools import lru_cache
from pathlib import Path

import numpy as np

from faceloom.curation.measure.base import Measure
from faceloom.curation.measure.siglip import TextTower, VisionTower, fetch_model, hash_model, load_model
from faceloom.curation.measure.stored_window import StoredWindow
from faceloom.curation.measure.view import Window
from faceloom.errors import UserError
from faceloom.shards.side_tables.measures import MeasureRecord
from faceloom.shards.side_tables.vectors import VECTOR_FIELD, pack_vector
from faceloom.weights import hub

_MODEL_SETTING = "measures.search.model"
"""The name of the setting that chooses the model, for error messages."""
_CAPTION_TEMPLATES = ("a photo of {}", "a photo of a person, {}")
"""The captions into which a phrase is inserted. Their results are averaged."""
_NEUTRAL_CAPTIONS = ("a photo", "a photo of a person")
"""The caption whose embedding is subtracted from that of each template. Every sample fits these, but some do so better
than others, which would blur the ranking.
"""


class Search(Measure):
    """The measure that embeds the middle frame of each stored sample."""

    model: str = "google/siglip2-base-patch16-224"
    """SigLIP with its text tower and `tokenizer.json`: a folder, or an id on the Hugging Face hub."""

    # These tell the workers how much memory the measure adds, how many seconds one sample may take, that a GPU helps,
    # and that its only result is a packed vector.
    memory_gib = 2.0
    window_s = 30.0
    uses_gpu = True
    returns_packed_vector = True

    def fetch(self) -> None:
        """Download the model if it is not on this machine. The default model takes 1.5 GB."""
        fetch_model(self.model, _MODEL_SETTING)

    def weight_hashes(self) -> list[str]:
        """Return the hashes that identify the model, as :func:`hash_model` computes them."""
        return hash_model(self.model, _MODEL_SETTING)

    def load(self, device: str) -> VisionTower:
        """Load the model, and return only its vision tower, on ``device``."""
        return VisionTower(load_model(fetch_model(self.model, _MODEL_SETTING), _MODEL_SETTING), device)

    def __call__(self, window: Window) -> dict[str, bytes]:
        """Return the packed embedding of the middle frame of a stored sample, under the name of the column of vectors.

        ``window`` gives access to the sample's frames, and ``self.loaded`` is the vision tower from :meth:`load`.
        """
        assert isinstance(window, StoredWindow)
        return {
            VECTOR_FIELD.name: pack_vector(self.loaded.pool_tokens(self.loaded.encode_image(window.decode_middle())))
        }


def get_recorded_model(record: MeasureRecord) -> str:
    """Return the name or path of the model that made the vectors of ``record``.

    Raises:
        UserError: If that model is neither known to Faceloom nor on this machine. A dataset from elsewhere must not
            choose what is downloaded.
    """
    # The declaration holds the measure's settings. ``hub.recorded`` finds the models that Faceloom lists in
    # ``models.toml``.
    model = str((record.declaration or {}).get("settings", {}).get("model"))
    if not (hub.recorded(model) or Path(model).is_dir() or hub.cached(model)):
        raise UserError(
            f"the search embeddings were made with the model {model!r}, which is not on this machine; put its folder "
            "at that path, or fetch it with `hf download`"
        )
    return model


def embed_phrase(record: MeasureRecord, phrase: str) -> np.ndarray:
    """Return the direction in embedding space that stands for ``phrase``.

    Its dot product with a sample's vector is the log-odds of the phrase against a neutral caption that fits any person.
    The model's text tower stays loaded for later calls.

    Args:
        record: The record of the stored vectors, which names the model.

    Raises:
        UserError: If the phrase is empty or too long, or the model is missing or has changed.
    """
    if not (normalised_phrase := " ".join(phrase.encode(errors="replace").decode().lower().split())):
        raise UserError("the phrase is empty; describe what to search for, such as: a microphone")
    embed = _load_text_tower(get_recorded_model(record), tuple((record.declaration or {}).get("weights", ())))
    pairs = zip(_CAPTION_TEMPLATES, _NEUTRAL_CAPTIONS, strict=True)
    return np.asarray(
        np.mean([embed(template.format(normalised_phrase)) - embed(neutral) for template, neutral in pairs], axis=0)
    )


@lru_cache(1)
def _load_text_tower(model: str, hashes: tuple[str, ...]) -> Callable[[str], np.ndarray]:
    """Load the model's text tower, and return a cached function that embeds a text, multiplied by the model's logit
    scale.

    Raise :class:`UserError` if the model no longer has these ``hashes``.
    """
    if tuple(hash_model(model, _MODEL_SETTING)) != hashes:
        raise UserError(
            f"the model {model!r} has changed since it computed the search embeddings; restore the original model"
        )
    folder = fetch_model(model, _MODEL_SETTING)
    tower = TextTower(load_model(folder, _MODEL_SETTING), folder)
    return lru_cache(256)(lambda text: tower.scale * tower.embed(text))
