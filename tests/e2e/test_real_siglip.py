"""The paper's SigLIP with its real weights: stored tokens against transformers alone, and the demo's dataset."""

import io
import json
import os
import tarfile

import numpy as np
import pytest
import torch
from huggingface_hub import constants
from transformers import AutoImageProcessor, SiglipVisionModel

from faceloom.cli.demo import can_resume_demo
from faceloom.curation.extraction.finish import sample_face
from faceloom.curation.face_tokens.config import FaceConfig
from faceloom.curation.face_tokens.encoder import describe_encoder
from faceloom.curation.manifest.clips import write_manifest
from faceloom.shards.video import decode_video
from faceloom.weights import hub
from tests.e2e.command import SMALL_FACES, curate, faceloom

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@pytest.fixture(autouse=True)
def _users_models(monkeypatch):
    cache = os.environ["USERS_HF_HUB_CACHE"] or constants.default_cache_path
    monkeypatch.setenv("HF_HUB_CACHE", cache)
    monkeypatch.setattr(constants, "HF_HUB_CACHE", cache)


def test_a_second_demo_keeps_a_dataset_with_siglips_tokens(footage, tmp_path):
    write_manifest([footage["talking_man.mp4"]], manifest := tmp_path / "clips.parquet")
    settings = [*SMALL_FACES, "face.encoder=siglip", "flow.model=none"]
    faceloom(
        "build", manifest, "--out", tmp_path / "demo", "--config", "quick", *(f"--set={each}" for each in settings)
    )
    assert can_resume_demo(manifest, tmp_path / "demo/dataset", "quick", settings, [])


def test_stored_tokens_are_those_of_transformers_on_the_real_weights(footage, tmp_path):
    config = FaceConfig(encoder="siglip")
    folder = hub.cached(config.siglip_model)
    assert folder, "get the weights with: faceloom models fetch siglip-so400m"
    assert describe_encoder(config) == describe_encoder(FaceConfig(encoder="siglip", siglip_model=str(folder)))

    write_manifest([footage["talking_man.mp4"]], tmp_path / "manifest.parquet")
    curate(tmp_path / "manifest.parquet", tmp_path / "dataset", "--set", "face.encoder=siglip")
    with tarfile.open(next((tmp_path / "dataset").rglob("*.tar"))) as tar:
        fields = {member.name.partition(".")[2]: tar.extractfile(member).read() for member in tar}
    stored, landmarks = (np.load(io.BytesIO(fields[name])) for name in ("face_tokens.npy", "landmarks.u16.npy"))
    face = sample_face(decode_video(fields["video.mp4"]), json.loads(fields["meta.json"]), landmarks)

    pixels = AutoImageProcessor.from_pretrained(folder, use_fast=False)(face, return_tensors="pt")
    with torch.inference_mode():
        expected = SiglipVisionModel.from_pretrained(folder)(**pixels).last_hidden_state[0].numpy()
    assert (stored.shape, stored.dtype) == ((729, 1152), np.float16)
    np.testing.assert_allclose(stored, expected, rtol=1e-3, atol=5e-3)
    assert np.linalg.norm(stored - expected) < 2**-11 * np.linalg.norm(expected)  # what rounding to float16 may cost
