"""Turns samples and phrases into vectors."""

from collections.abc import Callable
from functools import lru_cache
from pathlib import Path

import numpy as np

from faceloom.curation.measure._siglip import TextTower, VisionTower, fetch_model, hash_model, load_model
from faceloom.curation.measure.base import Measure
from faceloom.curation.measure.view import Window
from faceloom.errors import UserError
from faceloom.managing.adding._columns.stored_window import StoredWindow
from faceloom.shards._side_tables.measures import MeasureRecord
from faceloom.shards._side_tables.vectors import VECTOR_FIELD, pack_vector
from faceloom.weights import hub

_KEY = "measures.search.model"
_CAPTIONS = ("a photo of {}", "a photo of a person, {}")
_NEUTRAL = ("a photo", "a photo of a person")
"""Every sample fits these, some better than others, which would blur the order."""


class Search(Measure):
    """Embeds the middle frame of each stored sample."""

    model: str = "google/siglip2-base-patch16-224"
    """SigLIP with its text tower and `tokenizer.json`: a folder, or an id on the Hugging Face hub."""

    memory_gib = 2.0
    window_s = 30.0
    uses_gpu = True
    _gives_vector = True

    def fetch(self) -> None:
        """By default 1.5 GB."""
        fetch_model(self.model, _KEY)

    def weight_hashes(self) -> list[str]:
        """See :func:`hash_model`."""
        return hash_model(self.model, _KEY)

    def load(self, device: str) -> VisionTower:
        """Keeps only the vision tower."""
        return VisionTower(load_model(fetch_model(self.model, _KEY), _KEY), device)

    def __call__(self, window: Window) -> dict[str, bytes]:
        """The packed vector."""
        assert isinstance(window, StoredWindow)
        return {
            VECTOR_FIELD.name: pack_vector(self.loaded.pool_tokens(self.loaded.encode_image(window.decode_middle())))
        }


def get_recorded_model(record: MeasureRecord) -> str:
    """Name the model that made these vectors. A dataset from elsewhere must not choose what is downloaded."""
    model = str((record.declaration or {}).get("settings", {}).get("model"))
    if not (hub.recorded(model) or Path(model).is_dir() or hub.cached(model)):
        raise UserError(
            f"the vectors were made with the model {model!r}, which is not on this machine; put its folder at that "
            "path, or fetch it with `hf download`"
        )
    return model


def embed_phrase(record: MeasureRecord, phrase: str) -> np.ndarray:
    """The direction whose product with a vector of ``record`` is the log-odds of ``phrase`` against any person.

    The model stays loaded. Raises :class:`UserError` for an empty or long phrase, and for a missing or changed model.
    """
    if not (words := " ".join(phrase.encode(errors="replace").decode().lower().split())):
        raise UserError("the phrase is empty; say what to look for, such as: a microphone")
    embed = _load_text_tower(get_recorded_model(record), tuple((record.declaration or {}).get("weights", ())))
    pairs = zip(_CAPTIONS, _NEUTRAL, strict=True)
    return np.asarray(np.mean([embed(caption.format(words)) - embed(neutral) for caption, neutral in pairs], axis=0))


@lru_cache(1)
def _load_text_tower(model: str, hashes: tuple[str, ...]) -> Callable[[str], np.ndarray]:
    if tuple(hash_model(model, _KEY)) != hashes:
        raise UserError(f"the model {model!r} has changed since it made the vectors; restore it")
    folder = fetch_model(model, _KEY)
    tower = TextTower(load_model(folder, _KEY), folder)
    return lru_cache(256)(lambda text: tower.scale * tower.embed(text))
