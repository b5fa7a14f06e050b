"""The published folders of CogVideoX-5B-I2V and SkyReels-A1, as far as they can be had without their weights."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
import torch

from faceloom.animation.checkpoint import RELEASE, find_checkpoint
from faceloom.errors import UserError
from faceloom.landmarks.smirk.backend import load_smirk
from faceloom.training.config import CodecConfig, ModelConfig
from faceloom.training.networks import cogvideox_5b
from faceloom.training.networks.convert import to_release
from faceloom.training.networks.model import build_model
from faceloom.training.networks.pretrained import Weights
from tests.training import downloads

SMALL = {"sample_height": 4, "sample_width": 6}


@pytest.mark.parametrize(
    ("kind", "config", "nbytes"),
    [
        ("CogVideoXTransformer3DModel", downloads.TRANSFORMER, 802),
        ("AutoencoderKLCogVideoX", downloads.VAE, 839),
        ("CogVideoXDDIMScheduler", downloads.SCHEDULER, 482),
        ("CogVideoXImageToVideoPipeline", downloads.INDEX, 423),
    ],
)
def test_the_configurations_have_the_length_of_the_published_ones(
    kind: str, config: Mapping[str, Any], nbytes: int
) -> None:
    entries = {"_class_name": kind, "_diffusers_version": "0.31.0.dev0"}
    assert len(downloads.config_text(entries | dict(config))) == nbytes


def test_what_is_known_without_a_download_is_what_the_files_say() -> None:
    for known, published in (
        (cogvideox_5b.TRANSFORMER, downloads.TRANSFORMER),
        (cogvideox_5b.VAE, downloads.VAE),
        (cogvideox_5b.SCHEDULER, downloads.SCHEDULER | {"_class_name": "CogVideoXDDIMScheduler"}),
    ):
        assert {name: published[name] for name in known} == known


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return downloads.save_release(tmp_path_factory.mktemp("release") / "SkyReels-A1", **SMALL)


@pytest.fixture(scope="module")
def base(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return downloads.save_cogvideox(tmp_path_factory.mktemp("base") / "CogVideoX-5b-I2V", **SMALL)


@pytest.mark.parametrize(("name", "changed"), [("base", 2), ("release", 0)])
def test_training_begins_with_either(name: str, changed: int, request: pytest.FixtureRequest) -> None:
    folder = request.getfixturevalue(name)
    model = build_model(
        ModelConfig(init=str(folder)), CodecConfig(codec="vae", vae_model=str(folder)), (4, 6), guider=True
    )
    stored = dict(Weights(folder / "transformer"))
    # CogVideoX is given further channels and positions, and has no projector.
    same = [name for name, tensor in stored.items() if torch.equal(tensor, ours(model, name))]
    assert len(stored) - len(same) == changed


def ours(model: torch.nn.Module, name: str) -> torch.Tensor:
    return {to_release(key): value for key, value in model.state_dict().items() if not key.startswith("guider.")}[name]


def test_the_release_is_found_whole(release: Path) -> None:
    found = find_checkpoint(release)
    assert (found.trained_on, found.siglip) == (RELEASE, str(release / "siglip-so400m-patch14-384"))


def test_curation_takes_smirk_from_what_comes_with_the_release(
    release: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "empty"))
    monkeypatch.delenv("FACELOOM_MODELS", raising=False)
    with pytest.raises(UserError, match=r"export FACELOOM_MODELS=DIR/extra_models\n.*--config skyreels_a1_mediapipe"):
        load_smirk("landmarks.backend")
    monkeypatch.setenv("FACELOOM_MODELS", str(release / "extra_models"))
    assert load_smirk("landmarks.backend").backend.name == "smirk"
