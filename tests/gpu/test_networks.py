"""The networks of curation, encoding and evaluation on a fake GPU: their precision, and how often the host waits."""

from contextlib import ExitStack
from pathlib import Path
from unittest import mock

import numpy as np
import pytest
import torch
from torchvision.models.optical_flow import raft_large
from transformers import SiglipModel, WhisperForConditionalGeneration

from faceloom.curation.audio.whisper import Whisper, _WhisperDecoder
from faceloom.curation.face_tokens import encoder as face_tokens
from faceloom.curation.flow import estimator as flow
from faceloom.curation.flow.config import FlowConfig
from faceloom.curation.flow.foreground import compute_sample_flow
from faceloom.curation.measure.words import _PhraseScorer
from faceloom.evaluation.networks import curricular, inception, openpose
from faceloom.training.encoding.vae import VaeCodec
from tests.curation.audio.tiny_whisper import HEADS, random_whisper
from tests.curation.measure.tiny_siglip import siglip  # noqa: F401
from tests.gpu.fake_cuda import CUDA, fake_tensors, loaded, on_fake_gpu, on_meta
from tests.gpu.real_size import real_siglip, with_blocks, with_vae

FRAMES = np.zeros((17, 480, 720, 3), np.uint8)
SAMPLE = FRAMES[:5], (120, 600), 5
FACE = np.zeros((512, 512, 3), np.uint8)


def counted(make, use):
    """The counts of ``use(make())``, without those of ``make``."""
    with fake_tensors() as watch:
        made = make()
        watch.take()
        use(made)
        return watch.take()


def raft():
    network, config = on_meta(raft_large), FlowConfig(device="cuda", scale=0.5, iterations=2)
    with mock.patch.object(flow, "load_raft", side_effect=lambda *_: loaded(network)):
        return counted(lambda: flow.FlowEstimator(config, Path()), lambda made: compute_sample_flow(*SAMPLE, made))


def tokens():
    network = real_siglip(layers=1)

    def load(_):
        weights = loaded(network).state_dict().items()
        return network.config.to_dict(), {name.removeprefix("vision_model."): value for name, value in weights}

    with mock.patch.object(face_tokens, "_load_weights", load):
        return counted(lambda: face_tokens.SiglipTokens("", "cuda"), lambda made: made(FACE))


def vae():
    with with_blocks(1), with_vae():
        return counted(lambda: VaeCodec("", device="cuda"), lambda made: made.encode_video(FRAMES))


def judging(module, network, judge, use, **arguments):
    """Counts ``use`` of a ``judge`` of ``evaluate``, whose ``module`` builds it with the function named ``network``."""
    built = on_meta(getattr(module, network), **arguments)
    with mock.patch.multiple(module, load_into=lambda *_: loaded(built), **{network: mock.DEFAULT}):
        return counted(lambda: judge(Path(), CUDA), use)


def identity():
    return judging(curricular, "Ir101", curricular.CurricularFace, lambda made: made.embed_aligned(FACE[:112, :112]))


def features():
    named = {"init_weights": False, "transform_input": True}
    return judging(inception, "inception_v3", inception.Inception, lambda made: made.features([FACE], True), **named)


def pose():
    return judging(openpose, "OpenPoseBody", openpose.OpenPose, lambda made: made.candidates(FACE[:64, :64]))


@pytest.mark.parametrize("path", [tokens, vae, identity, features, pose])
def test_a_network_keeps_its_precision_and_waits_only_for_its_input_and_its_result(path):
    counts = on_fake_gpu(path)
    assert set(counts.flops) == {torch.bfloat16 if path is vae else torch.float32}
    assert [wait.split()[0] for wait in counts.waits.elements()] == ["upload", "download"]


def test_flow_stays_on_the_gpu_until_it_is_pooled():
    waits = {wait: count for wait, count in on_fake_gpu(raft).waits.items() if not wait.startswith("upload")}
    assert waits == {"download foreground.py": 2, "read foreground.py": 1}, (
        "the cells, the statistics and the percentile"
    )


def pretrained(kind, folder):
    """A context in which ``kind.from_pretrained`` gives the network of ``folder`` with fake weights."""
    network = kind.from_pretrained(folder)
    return mock.patch.object(
        kind, "from_pretrained", side_effect=lambda *_, **__: (loaded(network), {"missing_keys": []})
    )


def transcribing(folder):
    def two_tokens(whisper):
        with torch.inference_mode(), ExitStack() as hooks:
            decoding = _WhisperDecoder(whisper._model, torch.empty(1, 80, 3000, device=CUDA), HEADS, hooks)
            for given in ([257], [258, 260, 263], [1]):
                decoding.next(given)
            decoding.attention(2, 100)

    with pretrained(WhisperForConditionalGeneration, folder):
        return counted(lambda: Whisper(folder, "cuda"), two_tokens)


def test_whisper_waits_for_each_token_and_for_the_attention(tmp_path):
    waits = on_fake_gpu(transcribing, random_whisper(tmp_path)).waits
    assert (waits["upload whisper.py"], waits["download whisper.py"]) == (3, 4)


def scoring(folder):
    with pretrained(SiglipModel, folder):
        return counted(
            lambda: _PhraseScorer(folder, "", ["a hat"], "cuda"), lambda made: made.pool_tokens(made.encode_image(FACE))
        )


def test_words_are_scored_on_the_gpu(siglip):  # noqa: F811
    assert on_fake_gpu(scoring, siglip[0]).waits == {"upload siglip.py": 2, "download siglip.py": 2}
