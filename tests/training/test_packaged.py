"""The packaged configuration of SkyReels-A1: trained on what its release draws, and able to go on with what it once began."""

from faceloom.animation.checkpoint import RELEASE
from faceloom.config import differences, load, values
from faceloom.curation.config import CurationConfig
from faceloom.curation.stored_settings import as_begun, kept_defaults, store_as_former_curate, store_config
from faceloom.fingerprint import fingerprint
from faceloom.training.config import EncodeConfig, TrainConfig
from faceloom.training.encoding.plan import as_begun as layer_as_begun

BEGUN = {
    "curate": "1c4053e8cff78cd02b1c83e42e3e2313787fbc7ed6e559800354edece7064441",
    "encode": "c659e0da56070dd0e1ab3ffbf581479fdb0324cc6b8cea276aafca9c2a3f718e",
    "train": "3123f34578e4a07b2ea38af52a46a046f443b76349f4b85ea921ecba9222bab5",
}
"""Fingerprints of what ``--config skyreels_a1`` decided in version 0.1.0: MediaPipe's landmarks, 49 frames in a row."""


def test_a_model_is_trained_on_the_landmarks_that_the_release_draws() -> None:
    curation, encoding, training = (load(kind, "skyreels_a1") for kind in (CurationConfig, EncodeConfig, TrainConfig))
    assert curation.landmarks.backend == RELEASE.backend
    assert curation.face.encoder == training.data.face_tokens == RELEASE.face_tokens
    assert encoding.landmarks.style == RELEASE.style
    assert encoding.layout == training.data.layout == RELEASE.layout
    assert encoding.codec == training.codec


def test_those_without_flame_have_the_same_but_for_the_landmarks_and_the_weight() -> None:
    changed = [
        line
        for kind in (CurationConfig, EncodeConfig, TrainConfig)
        for line in differences(values(load(kind, "skyreels_a1")), values(load(kind, "skyreels_a1_mediapipe")))
    ]
    assert changed == ["landmarks.backend: smirk → mediapipe", "weight.variant: norm → face"]


def test_what_the_first_release_began_with_it_goes_on() -> None:
    given = load(CurationConfig, "skyreels_a1")
    curation = as_begun(given, {"landmarks": {"backend": "mediapipe"}, "face": {"encoder": "siglip"}})
    assert "landmarks.backend=mediapipe" in kept_defaults(given, curation)
    encoding = layer_as_begun(load(EncodeConfig, "skyreels_a1"), {"layout": "contiguous49"})
    training = load(TrainConfig, "skyreels_a1", ["data.layout=contiguous49"])  # a run reads it from the layer
    tree = store_as_former_curate(store_config(curation))
    tree["storage"] = curation.storage.model_dump(mode="json", exclude={"kept_mib"})
    tree["flow"]["device"] = tree["face"]["device"] = "auto"
    del tree["window"]["avoid_extremes"]  # came with a later release
    found = {
        "curate": fingerprint(config=tree),
        "encode": fingerprint(**encoding.deciding),
        "train": fingerprint(**training.deciding),
    }
    assert found == BEGUN


def test_only_new_datasets_of_the_paper_get_short_takes() -> None:
    given = load(CurationConfig, "skyreels_a1_mediapipe")
    assert as_begun(given, given.model_dump(mode="json")).window.min_take_frames == 17
    assert as_begun(given, {"window": {"min_frames": 33}}).window.min_take_frames is None


def test_what_the_user_sets_counts_and_so_does_what_was_begun_since() -> None:
    asked = load(CurationConfig, "skyreels_a1", ["landmarks.backend=smirk"])
    assert as_begun(asked, {"landmarks": {"backend": "mediapipe"}}).landmarks.backend == "smirk"
    since = as_begun(load(CurationConfig, "skyreels_a1"), {"landmarks": {"backend": "smirk"}})
    assert since.landmarks.backend == "smirk"
