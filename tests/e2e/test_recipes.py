"""The recipes of docs/guides/features.md on real footage, against direct calls on what a trainer reads.

wav2vec2 and SAM 2.1 have their real weights, which `make test-slow` downloads. Wan's VAE is small and random.
"""

import json
import os
import shutil
from pathlib import Path

import numpy as np
import pytest
import torch
from diffusers import AutoencoderKLWan
from huggingface_hub import constants
from transformers import Sam2VideoModel, Sam2VideoProcessor, Wav2Vec2FeatureExtractor, Wav2Vec2Model

import faceloom as package
from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.shards.dataset import DatasetRecord, index_path, tar_path
from faceloom.shards.format.writer import write_layer
from faceloom.shards.index import read_field, read_index
from faceloom.shards.schema import encode_field
from tests import fetched
from tests.e2e.command import BARE, SMALL_FACES, faceloom
from tests.lean import LEAN_DEMO

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

EXAMPLES = Path(__file__).parents[2] / "examples"
ONE_WORKER = "--set=run.face.workers=1"


@pytest.fixture(autouse=True)
def _users_models(monkeypatch):
    cache = os.environ["USERS_HF_HUB_CACHE"] or constants.default_cache_path
    monkeypatch.setenv("HF_HUB_CACHE", cache)
    monkeypatch.setattr(constants, "HF_HUB_CACHE", cache)


@pytest.fixture(scope="module")
def speech(tmp_path_factory):
    """A dataset with one sample of a man who gives a speech."""
    folder = tmp_path_factory.mktemp("speech")
    write_manifest([Clip("test", "speech", str(fetched.model("demo/two_men.mp4")), 0.0, 4.4)], folder / "clips.parquet")
    settings = [f"--set={setting}" for setting in (*SMALL_FACES, "character.each=true", "run.face.workers=1")]
    faceloom(
        "curate",
        "--config",
        LEAN_DEMO,
        "--manifest",
        folder / "clips.parquet",
        "--out",
        folder / "set",
        *BARE,
        *settings,
    )
    assert len(package.open(folder / "set")) == 1
    return folder / "set"


@pytest.fixture
def dataset(speech, tmp_path):
    return shutil.copytree(speech, tmp_path / "dataset")


def shorten(root, num_frames):
    """Declare all but the first frames of a dataset's only sample to be padding."""
    entries = read_index(index_path(root, 0)).entries
    fields = {entry.field: read_field(tar_path(root, 0), entry) for entry in entries}
    fields["meta.json"] = encode_field("meta.json", json.loads(fields["meta.json"]) | {"n_valid": num_frames})
    shard = write_layer(root, 0, "base", [(entries[0].key, fields)])
    DatasetRecord.load(root).model_copy(update={"shards": (shard,)}).save(root)


@torch.no_grad()
def test_the_speech_recipe_stores_the_features_of_wav2vec2(dataset):
    faceloom("add", dataset, f"{EXAMPLES}/speech_layer.py:Speech", "--set=layers.speech.hidden=9", ONE_WORKER)
    (sample,) = package.open(dataset).torch(["audio", "valid", "speech.features"])
    assert sample["audio"].std() > 0.01

    name = "facebook/wav2vec2-base-960h"
    inputs = Wav2Vec2FeatureExtractor.from_pretrained(name)(sample["audio"], sampling_rate=16_000, return_tensors="pt")
    rows = Wav2Vec2Model.from_pretrained(name)(**inputs, output_hidden_states=True).hidden_states[9][0].numpy()
    positions = (np.arange(49) + 0.5) * len(rows) / 49 - 0.5
    expected = np.stack([np.interp(positions, np.arange(len(rows)), channel) for channel in rows.T], 1)
    assert sample["speech.features"].dtype == torch.float16
    np.testing.assert_allclose(sample["speech.features"], expected, rtol=1e-3, atol=1e-4)


@torch.no_grad()
def test_the_mask_recipe_stores_the_masks_of_sam_in_under_a_megabyte(dataset):
    num_frames = 3  # A CPU needs about ten seconds for each.
    shorten(dataset, num_frames)
    faceloom("add", dataset, f"{EXAMPLES}/mask_layer.py:Person", ONE_WORKER)
    (sample,) = package.open(dataset).torch(["video", "landmarks", "face_mask", "person.mask"])
    masks = sample["person.mask"]
    assert tar_path(dataset, 0, "own-person").stat().st_size < 1e6

    # The mask has the face and much more, but not the background in the upper corners.
    is_face = sample["face_mask"][:num_frames] > 0
    assert masks[:num_frames][is_face].float().mean() > 0.98
    assert 2 * is_face.sum() < masks[:num_frames].sum() < 0.7 * is_face.numel()
    assert not masks[:, :40, [*range(40), *range(-40, 0)]].any()

    top, nose, chin = sample["landmarks"][0, [10, 1, 152], :2].numpy()
    height = np.linalg.norm(chin - top)
    prompts = [top - 0.2 * (chin - top), nose, chin + 0.7 * (chin - top)]
    prompts += [(nose[0] - 1.6 * height, top[1] - 0.6 * height), (nose[0] + 1.6 * height, 480)]
    *points, corner, other_corner = np.clip(prompts, 5, (714, 474)).tolist()
    model = Sam2VideoModel.from_pretrained("facebook/sam2.1-hiera-tiny")
    processor = Sam2VideoProcessor.from_pretrained("facebook/sam2.1-hiera-tiny")
    session = processor.init_video_session(sample["video"][:num_frames].numpy())
    processor.add_inputs_to_inference_session(
        session, 0, 1, input_points=[[points]], input_labels=[[[1, 1, 1]]], input_boxes=[[corner + other_corner]]
    )
    for frame in range(num_frames):
        expected = processor.post_process_masks([model(session, frame_idx=frame).pred_masks], [[480, 720]])[0][0, 0]
        # With another number of threads than the worker's, a logit that is nearly 0 may change its sign.
        assert (masks[frame] != expected).sum() <= (0 if torch.get_num_threads() == 1 else 10)
    assert (masks[num_frames:] == masks[num_frames - 1]).all()


@torch.no_grad()
def test_the_latents_recipe_stores_the_normalised_latents_of_a_random_vae(dataset, tmp_path):
    torch.manual_seed(0)
    vae = AutoencoderKLWan(base_dim=2, dim_mult=[1, 1, 2, 2], num_res_blocks=1).eval()
    vae.save_pretrained(tmp_path / "wan/vae")
    faceloom("add", dataset, f"{EXAMPLES}/latents_layer.py:Wan", f"--set=layers.wan.model={tmp_path}/wan", ONE_WORKER)
    (sample,) = package.open(dataset).torch(["video", "wan.latents"])

    # The VAE is causal, so the first nine frames determine the first three latent frames.
    means = vae.encode(sample["video"][None, :9].movedim(-1, 1) / 127.5 - 1).latent_dist.mean[0].movedim(0, -1)
    expected = (means - torch.tensor(vae.config.latents_mean)) / torch.tensor(vae.config.latents_std)
    assert sample["wan.latents"].shape == (16, 13, 60, 90)
    torch.testing.assert_close(sample["wan.latents"][:, :3], expected.movedim(-1, 0).bfloat16())
