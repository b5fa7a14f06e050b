"""What a build says about samples that look ungraded, squeezed or drawn."""

from dataclasses import replace

import numpy as np
import torch
from tokenizers import Tokenizer, models, pre_tokenizers
from transformers import SiglipConfig, SiglipModel

from faceloom.builder.summary import drawn_faces
from faceloom.builder.summary.drawn_faces import describe_drawn_samples
from faceloom.builder.summary.looks import (
    describe_generated_footage,
    describe_squeezed_faces,
    describe_ungraded_samples,
)
from faceloom.builder.summary.variety import describe_variety
from faceloom.curation.face_tokens.siglip_head import PoolingHead
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure.words import DRAWN_FACE_PHRASE
from faceloom.curation.planning.fingerprints import tokens_fingerprint
from faceloom.curation.rules.outcome import Kept, Rejected
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.schema import FACE_DIM, FACE_TOKENS
from faceloom.weights import own as _own
from tests.curation.datasets import blank_sample, write_dataset
from tests.curation.ledgers import write_whole_dataset
from tests.lean import lean

CLIPS = [Clip("set", f"{number}.mp4", f"/{number}.mp4") for number in range(8)]


def test_squeezed_and_stretched_samples_are_counted(tmp_path):
    rows = [Decision(CLIPS[at], Kept(), {"picture_face_stretch": each}) for at, each in enumerate((0.9, 0.67, 1.5))]
    rejected = replace(rows[1], clip=CLIPS[3], outcome=Rejected("yaw", 50, 45))
    write_whole_dataset(tmp_path / "some", [[rejected], rows])
    write_whole_dataset(tmp_path / "unmeasured", [[replace(rows[1], statistics={})]])
    (told,) = describe_squeezed_faces(tmp_path / "some")
    assert "in 2 samples, for example in 1.mp4" in told
    assert not list(describe_squeezed_faces(tmp_path / "unmeasured"))


def test_ungraded_samples_are_counted_and_rejected_footage_is_not(tmp_path):
    rows = [Decision(clip, Kept(), {"ungraded": at // 2}) for at, clip in enumerate(CLIPS[:3])]
    rejected = replace(rows[2], clip=CLIPS[3], outcome=Rejected("yaw", 50, 45))
    write_whole_dataset(tmp_path / "some", [[rejected], rows])
    write_whole_dataset(tmp_path / "none", [[rejected], rows[:2]])
    (told,) = describe_ungraded_samples(tmp_path / "some")
    assert told.startswith("note: in 1 of 3 samples, such as those of 2.mp4, the image looks ungraded")
    assert not list(describe_ungraded_samples(tmp_path / "none"))


def test_drawn_samples_are_counted_by_their_stored_tokens(tmp_path, monkeypatch):
    """With a random SigLIP of one layer, against its own head and text tower."""
    texts = [*DRAWN_FACE_PHRASE.text, *DRAWN_FACE_PHRASE.against]
    words = ["</s>", *sorted({word for text in texts for word in text.split()})]
    torch.manual_seed(0)
    thin = {"intermediate_size": 8, "num_hidden_layers": 1, "num_attention_heads": 2}
    text = {"vocab_size": len(words), "max_position_embeddings": 12, "hidden_size": 16, "projection_size": FACE_DIM}
    vision = {"image_size": 378, "patch_size": 14, "hidden_size": FACE_DIM}
    model = SiglipModel(SiglipConfig(text_config=text | thin, vision_config=vision | thin)).eval()
    model.logit_scale.data.fill_(12.0)  # so that the nearest caption decides
    model.save_pretrained(tmp_path / "siglip")
    tokenizer = Tokenizer(models.WordLevel({word: at for at, word in enumerate(words)}, "</s>"))
    tokenizer.pre_tokenizer = pre_tokenizers.Whitespace()
    tokenizer.save(str(tmp_path / "siglip/tokenizer.json"))

    tokens = np.random.default_rng(0).normal(size=(len(CLIPS), 1, FACE_DIM)).astype(np.float16)
    ids = torch.tensor([([words.index(word) for word in text.split()] + [0] * 12)[:12] for text in texts])
    with torch.no_grad():
        captions = torch.nn.functional.normalize(model.text_model(ids).pooler_output)
        nearest = (model.vision_model.head(torch.from_numpy(tokens).float()) @ captions.T).argmax(dim=1)
    drawn = [clip.clip_id for clip, at in zip(CLIPS, nearest, strict=True) if at < len(DRAWN_FACE_PHRASE.text)]
    assert 0 < len(drawn) < len(CLIPS)

    config = lean(face={"encoder": "siglip", "siglip_model": str(tmp_path / "siglip")})
    unread = dict.fromkeys(("face.jpg", "reference.jpg"), b"\xff\xd8\xff\xe0") | {"video.mp4": b"\0\0\0\x08ftyp"}
    samples = {
        clip: blank_sample(clip) | unread | {"face_tokens.npy": own.repeat(FACE_TOKENS, axis=0)}
        for clip, own in zip(CLIPS, tokens, strict=True)
    }
    for clip in CLIPS[1:]:  # their videos cannot be decoded, so only these tokens can give a score
        samples[clip]["meta.json"] |= {"face_tokens_from": CLIPS[0].clip_id}
    record = write_dataset(tmp_path / "set", [[Decision(clip, Kept()) for clip in CLIPS]], samples)
    record.model_copy(update={"fingerprints": tokens_fingerprint(config.face)}).save(tmp_path / "set")
    (told,) = describe_drawn_samples(tmp_path / "set", config)
    assert told.startswith(f"note: in {len(drawn)} of 8 samples, such as {drawn[0]}, the face looks drawn")

    # The paper's model has its captions in the package.
    with np.load(config.weights.locate("drawn_captions")) as packaged:
        assert list(packaged) == texts
    np.savez(tmp_path / "drawn_captions.2.npz", **dict(zip(texts, np.exp(12) * captions.numpy(), strict=True)))
    (tmp_path / "drawn_captions.2.about.json").touch()
    monkeypatch.setattr(_own, "FOLDER", tmp_path)
    config = lean(face=config.face, weights={"drawn_captions": 2})
    monkeypatch.setattr(drawn_faces, "is_paper_model", lambda _: True)
    monkeypatch.setattr(drawn_faces.hub, "cached", lambda _: tmp_path / "siglip")
    monkeypatch.delattr(drawn_faces, "Words")
    assert list(describe_drawn_samples(tmp_path / "set", config)) == [told]
    (tmp_path / "siglip/tokenizer.json").unlink()
    assert not list(describe_drawn_samples(tmp_path / "set", config))


@torch.no_grad()
def test_the_pooling_head_is_that_of_transformers(tmp_path):
    torch.manual_seed(0)
    thin = {"hidden_size": 12, "intermediate_size": 8, "num_hidden_layers": 1, "num_attention_heads": 3}
    model, tokens = SiglipModel(SiglipConfig(text_config=thin, vision_config=thin)).eval(), torch.randn(1, 7, 12)
    for weights in model.parameters():
        weights.normal_(std=0.5)
    model.save_pretrained(tmp_path)
    expected = torch.nn.functional.normalize(model.vision_model.head(tokens))[0]
    np.testing.assert_allclose(PoolingHead(tmp_path)(tokens[0].numpy()), expected, atol=1e-5)


def test_a_shot_or_source_that_dominates_is_noted(tmp_path):
    def noted(name, tracks, others):
        clips = [Clip("set", "long.mp4", "/long.mp4", t0_s=5.0 * at) for at in range(len(tracks))]
        rows = [Decision(clip, Kept(), {}, track=clips[at].clip_id) for clip, at in zip(clips, tracks, strict=True)]
        write_whole_dataset(tmp_path / name, [rows, [Decision(clip, Kept(), {}) for clip in CLIPS[:others]]])
        return "".join(describe_variety(SampleTable(tmp_path / name)))

    assert "4 of 12 samples come from one shot of long.mp4" in noted("shot", [0, 0, 0, 0], 8)
    assert "4 of 5 samples come from long.mp4" in noted("source", [0, 1, 2, 3], 1)
    assert not noted("varied", [0, 0, 2, 2], 8)


def test_samples_and_photos_that_declare_to_be_generated_are_counted(tmp_path):
    fates = (Kept(), 0), (Rejected("yaw", 50, 45), 1), (Kept(), 1), (Rejected("photo", 1, 0), 1)
    rows = [Decision(CLIPS[at], fate, {"declared_generated": flag}) for at, (fate, flag) in enumerate(fates)]
    write_whole_dataset(tmp_path / "some", [rows])
    write_whole_dataset(tmp_path / "none", [rows[:2]])
    (told,) = describe_generated_footage(tmp_path / "some")
    assert "1 sample and 1 photo as wholly or partly generated, for example in 2.mp4" in told
    assert not list(describe_generated_footage(tmp_path / "none"))
