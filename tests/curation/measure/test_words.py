"""Filters in words, on a tiny SigLIP, against transformers' own logits."""

import numpy as np
import pytest
import torch

from faceloom import Window
from faceloom.curation.config import own_measures, with_measures
from faceloom.curation.face_tokens.encoder import SiglipTokens, siglip_pixels
from faceloom.curation.rules.reasons import in_words
from faceloom.curation.rules.table import first_failure
from faceloom.errors import UserError
from tests.curation.measure import tiny_siglip
from tests.curation.measure.tiny_siglip import WORDS
from tests.lean import lean, load_lean

siglip = tiny_siglip.siglip

RANDOM = np.random.default_rng(0)
FACE, FRAME = RANDOM.integers(0, 256, (512, 512, 3), np.uint8), RANDOM.integers(0, 128, (480, 720, 3), np.uint8)


class Fixed(Window):
    fps, length = 12.0, 49

    def __init__(self, stored=None):
        self.stored = stored or {}

    def faces(self, per_s=1.0):
        assert self.positions(per_s).tolist() == [24]
        return FACE[None]

    def face_tokens(self, fingerprint):
        return self.stored.get(fingerprint)

    def frames_at(self, at):
        return [FRAME]

    landmarks_at = audio = None


def configured(folder, *settings):
    return with_measures(load_lean(None, [f"measures.words.{each}" for each in (f"model={folder}", *settings)]))


def probabilities(model, image, *texts):
    ids = torch.tensor([([WORDS.index(word) for word in text.split()] + [1] * 12)[:12] for text in texts])
    with torch.no_grad():
        return model(ids, torch.from_numpy(siglip_pixels(image, 28))[None]).logits_per_image[0].softmax(0).numpy()


def test_scores_are_the_softmax_of_siglips_own_logits(siglip):
    folder, model = siglip
    config = configured(folder, "phrases.hat=[a hat, a cap]", "phrases.sea={text: a beach, against: a face, of: frame}")
    found = own_measures(config)[0].open("cpu")(Fixed())
    assert list(found) == ["words_drawn", "words_hat", "words_sea"]
    hat = probabilities(model, FACE, "a hat", "a cap", "a photo of a person")[:2].sum()
    assert found["words_hat"] == pytest.approx(hat, abs=2e-3)
    assert found["words_sea"] == pytest.approx(probabilities(model, FRAME, "a beach", "a face")[0], abs=2e-3)


def test_stored_tokens_of_the_same_model_take_the_place_of_the_vision_tower(siglip):
    folder, model = siglip
    words, encoder = (
        own_measures(configured(folder, "phrases.hat=a hat"))[0].open("cpu"),
        SiglipTokens(str(folder), "cpu"),
    )
    assert (
        words(Fixed({encoder.fingerprint: encoder(FACE)}))
        == words(Fixed({"another": encoder(FRAME)}))
        == words(Fixed())
    )
    other = words(Fixed({encoder.fingerprint: encoder(FRAME)}))["words_hat"]
    assert other == pytest.approx(probabilities(model, FRAME, "a hat", "a photo of a person")[0], abs=2e-3)
    assert other != pytest.approx(words(Fixed())["words_hat"], abs=4e-3)


def test_rules_are_off_until_a_limit_is_set(siglip):
    statistics = {"words_drawn": 0.9, "words_hat": 0.2}
    assert first_failure(statistics, configured(siglip[0], "phrases.hat=a hat")) is None
    assert first_failure(statistics, configured(siglip[0], "max_drawn=0.5")).rule == "words_drawn"
    config = configured(siglip[0], "phrases.hat={text: a hat, min: 0.5}")
    rejected = first_failure(statistics, config)
    assert rejected.rule == "words_not_hat"
    assert in_words(*vars(rejected).values(), config) == 'the face fits "a hat" with a score of 0.2 (minimum 0.5)'


def test_the_order_of_the_phrases_is_no_change(siglip):
    phrases = "phrases.hat=a hat", "phrases.cap=a cap"
    first, second = (own_measures(configured(siglip[0], *each))[0].declaration for each in (phrases, phrases[::-1]))
    assert first.model_dump_json() == second.model_dump_json()


def test_a_run_with_the_papers_model_is_planned_without_the_download():
    (own,) = own_measures(with_measures(lean(), ["words"]))
    assert (own.declaration.name, own.declaration.code) == ("words", ())


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("phrases.Hat=a hat", "the name 'Hat' must consist of a-z"),
        ("phrases.drawn=a hat", "the name drawn is reserved"),
        ("phrases.hat=' '", "phrases.hat.text"),
        ("phrases.hat={text: a hat, most: 1}", "phrases.hat.most: no such key"),
        ("phrases.hat=" + "a " * 12, "has 13 tokens.*at most 12"),
        ("model=.", "no config.json"),
    ],
)
def test_what_cannot_be_scored_is_refused(siglip, setting, message):
    with pytest.raises(UserError, match=message):
        own_measures(configured(siglip[0], setting))[0].open("cpu")
