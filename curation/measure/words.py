"""Filters in words: SigLIP scores the face or the whole frame against phrases."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, Literal

import numpy as np
from pydantic import BeforeValidator, Field, StringConstraints, field_validator

from faceloom.config import Section
from faceloom.curation._features.face_tokens import FaceConfig, describe_encoder, siglip_pixels
from faceloom.curation.measure.base import Limit, Measure
from faceloom.curation.measure.view import Window
from faceloom.errors import UserError
from faceloom.host.device import repeatable_inference, torch_device
from faceloom.weights import hub
from faceloom.weights.models import file_sha256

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


_DRAWN = Phrase(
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
        self._folder()

    def weight_hashes(self) -> list[str]:
        """A model that Faceloom knows by its revision need not be downloaded for this."""
        if row := hub.recorded(self.model):
            return [row.revision]
        folder = self._folder()
        return [file_sha256(file) for file in (*sorted(folder.glob("*.safetensors")), folder / "tokenizer.json")]

    def load(self, device: str) -> "_Siglip":
        """Embeds the phrases, and keeps only the vision tower."""
        stored = describe_encoder(FaceConfig(encoder="siglip", siglip_model=self.model))
        assert stored is not None
        texts = [text for each in (_DRAWN, *self.phrases.values()) for text in (*each.text, *each.against)]
        return _Siglip(self._folder(), stored.fingerprint, texts, device)

    def __call__(self, window: Window) -> dict[str, float]:
        """Takes the middle frame, or for the face a sample's stored tokens, which saves the vision tower's time."""
        siglip: _Siglip = self.loaded
        once = window.fps / window.length
        stored = window.face_tokens(siglip.fingerprint)
        images = {"face": siglip.pooled(siglip.tokens(window.faces(once)[0]) if stored is None else stored)}
        if any(phrase.of == "frame" for phrase in self.phrases.values()):
            images["frame"] = siglip.pooled(siglip.tokens(window.frames(once)[0]))
        return {name: siglip.score(images[each.of], each) for name, each in {"drawn": _DRAWN, **self.phrases}.items()}

    def _folder(self) -> Path:
        folder = hub.fetch(self.model, wanted_by=_KEY) or Path(self.model)
        if not (folder / "config.json").is_file() or not (folder / "tokenizer.json").is_file():
            raise UserError(
                f"{_KEY}: {self.model!r} has no config.json or no tokenizer.json; give a whole SigLIP model"
            )
        return folder


class _Siglip:
    """The vision tower with its pooling head, and the embeddings of ``texts``."""

    def __init__(self, folder: Path, fingerprint: str, texts: Sequence[str], device: str) -> None:
        import torch
        from tokenizers import Tokenizer  # transformers' own needs sentencepiece
        from transformers import SiglipModel

        self.fingerprint = fingerprint
        self._device = torch_device("cuda" if device == "cuda" else "cpu", "the device of the measure words")
        model, report = SiglipModel.from_pretrained(
            folder, dtype=torch.float32, local_files_only=True, use_safetensors=True, output_loading_info=True
        )
        if absent := sorted(report["missing_keys"]):
            raise UserError(f"{_KEY}: {folder} lacks {absent[0]}; give a SigLIP model with its text tower")
        tokenizer, length = (
            Tokenizer.from_file(str(folder / "tokenizer.json")),
            model.config.text_config.max_position_embeddings,
        )
        # As in training: padded to the full length with the end token, and without an attention mask.
        tokenizer.enable_padding(pad_id=tokenizer.token_to_id("</s>"), length=length)
        self._texts: dict[str, np.ndarray] = {}
        for text in dict.fromkeys(texts):  # one by one, so that no score depends on the other phrases
            if len(ids := tokenizer.encode(text).ids) > length:
                raise UserError(f"the phrase {text!r} has {len(ids)} tokens, but SigLIP reads {length}; shorten it")
            with repeatable_inference():
                self._texts[text] = _unit(model.text_model(torch.tensor([ids])).pooler_output[0].numpy())
        self._scale = float(model.logit_scale.detach().exp())
        self._size: int = model.config.vision_config.image_size
        self._vision = model.vision_model.to(self._device)

    def tokens(self, image: np.ndarray) -> np.ndarray:
        """uint8 RGB ``[H, W, 3]`` → float16 ``[tokens, width]``, as a sample stores them."""
        import torch

        pixels = torch.from_numpy(siglip_pixels(image, self._size)).to(self._device)
        with repeatable_inference():
            return np.asarray(self._vision(pixels[None]).last_hidden_state[0].cpu().numpy(), np.float16)

    def pooled(self, tokens: np.ndarray) -> np.ndarray:
        """The image's embedding, of length 1."""
        import torch

        with repeatable_inference():
            return _unit(
                self._vision.head(torch.from_numpy(tokens.astype(np.float32)).to(self._device)[None])[0].cpu().numpy()
            )

    def score(self, image: np.ndarray, phrase: Phrase) -> float:
        """The softmax over all captions of ``phrase``, summed over its ``text``."""
        logits = self._scale * np.array([self._texts[text] @ image for text in (*phrase.text, *phrase.against)])
        odds = np.exp(logits - logits.max())
        return float(odds[: len(phrase.text)].sum() / odds.sum())


def _unit(vector: np.ndarray) -> np.ndarray:
    return np.asarray(vector.astype(np.float64) / np.linalg.norm(vector))
