"""The measure ``words``, which filters footage by descriptions: SigLIP scores the face or the whole frame against
phrases.

A window that is already stored as a sample may have *face tokens*, an image encoder's output for one aligned face.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, Literal

import numpy as np
from pydantic import BeforeValidator, Field, StringConstraints, field_validator

from faceloom.config import Section
from faceloom.curation.face_tokens.config import FaceConfig
from faceloom.curation.face_tokens.encoder import describe_encoder
from faceloom.curation.measure.base import Limit
from faceloom.curation.measure.packaged import PackagedMeasure
from faceloom.curation.measure.siglip import TextTower, VisionTower, fetch_model, hash_model, load_model
from faceloom.curation.measure.view import Window

_MODEL_KEY = "measures.words.model"
_Captions = Annotated[
    tuple[Annotated[str, StringConstraints(strip_whitespace=True, min_length=1)], ...],
    BeforeValidator(lambda given: [given] if isinstance(given, str) else given),
    Field(min_length=1),
]
"""One or more non-empty captions. A single string is accepted too."""


class Phrase(Section):
    """A question to SigLIP. Its score is the probability that the captions in ``text`` fit the image better than those
    in ``against``.
    """

    text: _Captions
    """A caption in English, or a list of captions, such as ``a photo of a person wearing sunglasses``."""
    against: _Captions = ("a photo of a person",)
    """Captions that describe the images that should not match."""
    of: Literal["face", "frame"] = "face"
    """Whether to score the aligned ``face`` or the whole cropped ``frame``."""
    min: float | None = Field(None, ge=0, le=1)
    """Minimum score. Windows with a lower one are rejected."""
    max: float | None = Field(None, ge=0, le=1)
    """Maximum score. Windows with a higher one are rejected."""


DRAWN_FACE_PHRASE = Phrase(
    text=(
        *("a drawing of a face", "a painting of a face", "a digital illustration of a face"),
        *("a cartoon character", "an anime character", "a 3d render of a face"),
    ),
    against=(
        *("a photo of a face", "a black and white photo of a face"),
        *("a video still of a real person", "a blurry webcam photo of a person"),
    ),
)
"""The built-in phrase behind the statistic ``drawn``, which tells drawings and computer graphics from photographs."""


class Words(PackagedMeasure):
    """A measure that scores one frame of each window against the user's phrases, and always for being a drawing or
    computer graphics.
    """

    max_drawn: float | None = Field(None, ge=0, le=1)
    """Maximum score for the face being a drawing or computer graphics instead of a photograph. Try 0.25."""
    phrases: dict[str, Phrase] = Field(default_factory=dict)
    """Your own phrases for SigLIP to score, by name. Each is either a text, or a mapping with the keys `text`,
    `against`, `of` (face or frame), `min` and `max`."""
    model: str = FaceConfig().siglip_model
    """A SigLIP model that includes its text tower and `tokenizer.json`: a folder, or an id on the Hugging Face Hub."""

    memory_gib = 4.0
    window_s = 30.0
    uses_gpu = True
    window_inputs = ("others", "crop")

    @field_validator("phrases", mode="before")
    @classmethod
    def _expand_phrases(cls, given: Any) -> Any:
        """Expand each phrase that is only a text or a list into its full form, and reject the reserved name ``drawn``."""
        if not isinstance(given, Mapping):
            return given
        if "drawn" in given:
            raise ValueError("the name drawn is reserved; set max_drawn, or choose another name")
        # A dataset records the phrases sorted by name. The same order is needed here so that its run can be resumed.
        sorted_phrases = sorted(given.items(), key=lambda item: str(item[0]))
        return {name: {"text": phrase} if isinstance(phrase, str | list) else phrase for name, phrase in sorted_phrases}

    @property
    def statistics(self) -> dict[str, tuple[str, str]]:  # type: ignore[override]
        """The unit and meaning of ``drawn``, and of one statistic for each phrase."""
        phrase_meanings = {
            name: f'the {phrase.of} fits "{" or ".join(phrase.text)}"' for name, phrase in self.phrases.items()
        }
        meanings = {"drawn": "the face is a drawing or computer graphics, not a photograph", **phrase_meanings}
        return {name: ("score", f"SigLIP's probability that {meaning}") for name, meaning in meanings.items()}

    @property
    def limits(self) -> list[Limit]:  # type: ignore[override]
        """An upper limit for ``drawn``, and an upper and a lower limit for each phrase."""
        reason = "the face looks like a drawing or computer graphics, with a score of {}"
        limits = [Limit("drawn", "drawn", at_most="max_drawn", says=reason)]
        for name, phrase in self.phrases.items():
            reason = f'the {phrase.of} fits "{phrase.text[0]}" with a score of {{}}'
            limits.append(Limit(name, name, at_most=f"phrases.{name}.max", says=reason))
            limits.append(Limit(f"not_{name}", name, at_least=f"phrases.{name}.min", says=reason))
        return limits

    def fetch(self) -> None:
        """Download SigLIP if necessary. The default model takes 3.5 GB."""
        fetch_model(self.model, _MODEL_KEY)

    def weight_hashes(self) -> list[str]:
        """Return hashes that identify the SigLIP model. One whose revision Faceloom pins needs no download for this."""
        return hash_model(self.model, _MODEL_KEY)

    def load(self, device: str) -> "_PhraseScorer":
        """Load SigLIP, embed the phrases, and keep only the vision tower."""
        # Find the fingerprint that stored face tokens have if this model made them.
        encoder_info = describe_encoder(FaceConfig(encoder="siglip", siglip_model=self.model))
        assert encoder_info is not None
        texts = [
            text for phrase in (DRAWN_FACE_PHRASE, *self.phrases.values()) for text in (*phrase.text, *phrase.against)
        ]
        return _PhraseScorer(fetch_model(self.model, _MODEL_KEY), encoder_info.fingerprint, texts, device)

    def __call__(self, window: Window) -> dict[str, float]:
        """Return the score of each phrase for one frame of the window, which is the middle one unless stored tokens are
        used.

        For the face, a sample's stored tokens are used if they come from the same encoder, which saves running the
        vision tower. They show the frame that was drawn to represent the person.
        """
        siglip: _PhraseScorer = self.loaded

        # At this rate, the window yields a single frame, its middle one.
        one_frame_per_s = window.fps / window.length
        stored_tokens = window.face_tokens(siglip.fingerprint)
        embeddings = {
            "face": siglip.pool_tokens(
                siglip.encode_image(window.faces(one_frame_per_s)[0]) if stored_tokens is None else stored_tokens
            )
        }
        if any(phrase.of == "frame" for phrase in self.phrases.values()):
            embeddings["frame"] = siglip.pool_tokens(siglip.encode_image(window.frames(one_frame_per_s)[0]))
        return {
            name: siglip.score(embeddings[phrase.of], phrase)
            for name, phrase in {"drawn": DRAWN_FACE_PHRASE, **self.phrases}.items()
        }


class _PhraseScorer(VisionTower):
    """SigLIP's vision tower, together with the embeddings of the captions that images are scored against.

    Args:
        fingerprint: The fingerprint of this image encoder, by which matching stored face tokens are found.
        texts: All captions that :meth:`score` will need.
    """

    def __init__(self, folder: Path, fingerprint: str, texts: Sequence[str], device: str) -> None:
        super().__init__(model := load_model(folder, _MODEL_KEY), device)
        tower = TextTower(model, folder)
        self.fingerprint = fingerprint
        self._scale = tower.scale
        # Embed the captions one by one, so that no score depends on the other phrases.
        self._texts = {text: tower.embed(text) for text in dict.fromkeys(texts)}

    def score(self, image_embedding: np.ndarray, phrase: Phrase) -> float:
        """Return the softmax probability of the captions in ``phrase.text``, among these and the captions in
        ``phrase.against``.
        """
        logits = self._scale * np.array(
            [self._texts[text] @ image_embedding for text in (*phrase.text, *phrase.against)]
        )
        odds = np.exp(logits - logits.max())
        return float(odds[: len(phrase.text)].sum() / odds.sum())
