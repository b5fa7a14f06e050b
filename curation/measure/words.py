"""Filters in words: SigLIP scores the face or the whole frame against phrases."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, Literal

import numpy as np
from pydantic import BeforeValidator, Field, StringConstraints, field_validator

from faceloom.config import Section
from faceloom.curation.face_tokens._face_tokens import FaceConfig, describe_encoder
from faceloom.curation.measure._siglip import TextTower, VisionTower, fetch_model, hash_model, load_model
from faceloom.curation.measure.base import Limit, Measure
from faceloom.curation.measure.view import Window

_KEY = "measures.words.model"
_Texts = Annotated[
    tuple[Annotated[str, StringConstraints(strip_whitespace=True, min_length=1)], ...],
    BeforeValidator(lambda given: [given] if isinstance(given, str) else given),
    Field(min_length=1),
]


class Phrase(Section):
    """A question to SigLIP. The score is the probability that ``text`` fits the image better than ``against``."""

    text: _Texts
    """A caption in English, or a list of them: ``a photo of a person wearing sunglasses``."""
    against: _Texts = ("a photo of a person",)
    """The captions of the images that you do not mean."""
    of: Literal["face", "frame"] = "face"
    """The aligned face, or the whole cropped frame."""
    min: float | None = Field(None, ge=0, le=1)
    """Lowest score that is kept."""
    max: float | None = Field(None, ge=0, le=1)
    """Highest score that is kept."""


_DRAWN_FACE_PHRASE = Phrase(
    text=(
        *("a drawing of a face", "a painting of a face", "a digital illustration of a face"),
        *("a cartoon character", "an anime character", "a 3d render of a face"),
    ),
    against=(
        *("a photo of a face", "a black and white photo of a face"),
        *("a video still of a real person", "a blurry webcam photo of a person"),
    ),
)


class Words(Measure):
    """Scores one frame of each window against phrases, and always against "a drawing or computer graphics"."""

    max_drawn: float | None = Field(None, ge=0, le=1)
    """Highest score for "a drawing or computer graphics, not a photograph" that is kept. Try 0.25."""
    phrases: dict[str, Phrase] = Field(default_factory=dict)
    """Your own phrases, by name. Each is a text, or has `text`, `against`, `of` (face or frame), `min` and `max`."""
    model: str = FaceConfig().siglip_model
    """SigLIP with its text tower and `tokenizer.json`: a folder, or an id on the Hugging Face hub."""

    memory_gib = 4.0
    window_s = 30.0
    uses_gpu = True

    @field_validator("phrases", mode="before")
    @classmethod
    def _short_form(cls, given: Any) -> Any:
        if not isinstance(given, Mapping):
            return given
        if "drawn" in given:
            raise ValueError("the name drawn is taken; set max_drawn, or choose another name")
        by_name = sorted(given.items(), key=lambda item: str(item[0]))  # as a dataset records them, so that it resumes
        return {name: {"text": each} if isinstance(each, str | list) else each for name, each in by_name}

    @property
    def statistics(self) -> dict[str, tuple[str, str]]:  # type: ignore[override]
        """One for each phrase."""
        own = {name: f'the {each.of} fits "{" or ".join(each.text)}"' for name, each in self.phrases.items()}
        asked = {"drawn": "the face is a drawing or computer graphics, not a photograph", **own}
        return {name: ("score", f"SigLIP's probability that {meaning}") for name, meaning in asked.items()}

    @property
    def limits(self) -> list[Limit]:  # type: ignore[override]
        """An upper and a lower limit for each phrase."""
        says = "the face looks like a drawing or computer graphics, with a score of {}"
        limits = [Limit("drawn", "drawn", at_most="max_drawn", says=says)]
        for name, phrase in self.phrases.items():
            says = f'the {phrase.of} fits "{phrase.text[0]}" with a score of {{}}'
            limits.append(Limit(name, name, at_most=f"phrases.{name}.max", says=says))
            limits.append(Limit(f"not_{name}", name, at_least=f"phrases.{name}.min", says=says))
        return limits

    def fetch(self) -> None:
        """SigLIP, 3.5 GB."""
        fetch_model(self.model, _KEY)

    def weight_hashes(self) -> list[str]:
        """A model that Faceloom knows by its revision need not be downloaded for this."""
        return hash_model(self.model, _KEY)

    def load(self, device: str) -> "_PhraseScorer":
        """Embeds the phrases, and keeps only the vision tower."""
        stored = describe_encoder(FaceConfig(encoder="siglip", siglip_model=self.model))
        assert stored is not None
        texts = [text for each in (_DRAWN_FACE_PHRASE, *self.phrases.values()) for text in (*each.text, *each.against)]
        return _PhraseScorer(fetch_model(self.model, _KEY), stored.fingerprint, texts, device)

    def __call__(self, window: Window) -> dict[str, float]:
        """Takes the middle frame, or for the face a sample's stored tokens, which saves the vision tower's time."""
        siglip: _PhraseScorer = self.loaded
        once = window.fps / window.length
        stored = window.face_tokens(siglip.fingerprint)
        images = {"face": siglip.pool_tokens(siglip.encode_image(window.faces(once)[0]) if stored is None else stored)}
        if any(phrase.of == "frame" for phrase in self.phrases.values()):
            images["frame"] = siglip.pool_tokens(siglip.encode_image(window.frames(once)[0]))
        return {
            name: siglip.score(images[each.of], each)
            for name, each in {"drawn": _DRAWN_FACE_PHRASE, **self.phrases}.items()
        }


class _PhraseScorer(VisionTower):
    """The vision tower, and the embeddings of ``texts``."""

    def __init__(self, folder: Path, fingerprint: str, texts: Sequence[str], device: str) -> None:
        super().__init__(model := load_model(folder, _KEY), device)
        tower = TextTower(model, folder)
        self.fingerprint = fingerprint
        self._scale = tower.scale
        # One by one, so that no score depends on the other phrases.
        self._texts = {text: tower.embed(text) for text in dict.fromkeys(texts)}

    def score(self, image: np.ndarray, phrase: Phrase) -> float:
        """The softmax over all captions of ``phrase``, summed over its ``text``."""
        logits = self._scale * np.array([self._texts[text] @ image for text in (*phrase.text, *phrase.against)])
        odds = np.exp(logits - logits.max())
        return float(odds[: len(phrase.text)].sum() / odds.sum())
