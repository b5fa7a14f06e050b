"""``faceloom add … search`` and ``Dataset.search`` on a tiny SigLIP, against transformers' own logits."""

import json
import shutil

import numpy as np
import pyarrow as pa
import pytest
import torch
from rich.console import Console
from tokenizers import Tokenizer

import faceloom
from faceloom.builder.steps.search_vectors import embed_new_samples
from faceloom.curation.measure.siglip import TextTower
from faceloom.errors import UserError
from faceloom.features.search.command import add_search
from faceloom.shards.derivation.command import SampleCommand
from faceloom.shards.side_tables.measures import find_vectors_record, remove_measure_rows
from faceloom.shards.video import encode_video
from faceloom.storage.location import location
from tests.curation.measure.tiny_siglip import WORDS, siglip  # noqa: F401
from tests.features.grey_dataset import IDS, fields, write  # noqa: F401
from tests.histories.studio import measure_here
from tests.lean import lean

COLOURS = np.array([[250, 10, 10], [10, 250, 10], [10, 10, 250], [200, 200, 0], [0, 200, 200], [220, 40, 20]], np.uint8)
QUIET = Console(quiet=True)


@pytest.fixture(scope="module")
def samples(fields):  # noqa: F811
    """Only the middle frame has the colour, and its sides are black."""
    frames = np.zeros((len(COLOURS), 3, 32, 96, 3), np.uint8)
    frames[:, 1, :, 32:64] = COLOURS[:, None, None]
    metas = (json.loads(each["meta.json"]) | {"n_valid": 3, "valid_x0x1": [36, 60]} for each in fields)
    return [
        each | {"video.mp4": encode_video(video, 12, crf=0), "meta.json": json.dumps(meta).encode()}
        for each, video, meta in zip(fields, frames, metas, strict=True)
    ]


@pytest.fixture
def add(monkeypatch, siglip):  # noqa: F811
    def run(root, *phrases, model=siglip[0], plan_only=False):
        add_search(root, phrases, None, [f"measures.search.model={model}"], SampleCommand(QUIET, plan_only=plan_only))
        return faceloom.open(root)

    measure_here(monkeypatch)
    monkeypatch.setattr("faceloom.runtime.jobs.lease._SETTLE_S", 0)
    return run


@pytest.fixture
def root(tmp_path, samples):
    return write(tmp_path / "set", samples, 2)


def expect_scores(model, phrase):
    texts = [f"a photo of {phrase}", f"a photo of a person <unk> {phrase}", "a photo", "a photo of a person"]
    ids = torch.tensor([([WORDS.index(word) for word in text.split()] + [1] * 12)[:12] for text in texts])
    with torch.no_grad():
        logits = model(
            ids, (torch.tensor(COLOURS) / 127.5 - 1)[..., None, None].expand(-1, -1, 28, 28)
        ).logits_per_image
    return dict(zip(IDS, logits.numpy() @ [0.5, 0.5, -0.5, -0.5], strict=True))


def test_samples_come_best_first_and_a_kept_phrase_follows_growth(root, samples, add, siglip):  # noqa: F811
    talks = add(root, "hat=a hat")
    write(root, samples, 3)
    with pytest.raises(UserError, match=r"no values for the samples .* `faceloom add DATASET search`"):
        talks.search("a hat")
    assert embed_new_samples(root, [], lean(), QUIET, None) == []
    expected = expect_scores(siglip[1], "a hat")
    best = sorted(IDS, key=expected.get, reverse=True)
    found = talks.search(" A  Hat", columns=["clip_id", "search_hat"]).to_pydict()
    assert found["clip_id"] == best
    for column in ("match", "search_hat"):
        assert found[column] == pytest.approx([*map(expected.get, best)], abs=np.ptp(found["match"]) / 30)
    below = f"search_hat < {np.mean(found['match'][:2])}"
    assert talks.search("a hat", where=below, limit=2)["clip_id"].to_pylist() == best[1:3]
    assert talks.search(like=IDS[0], limit=2)["clip_id"].to_pylist() == [IDS[0], IDS[5]]
    assert not len(talks.search("a hat", where="false"))


def test_a_phrase_stays_text_and_needs_no_shard(root, add):
    add(root, "hat=a hat")
    for tar in root.glob("shards/*.tar"):
        tar.write_bytes(b"")
    talks = add(root, "hat=", "odd=';-- {0}=")
    assert [name for name in talks.samples().column_names if "search" in name] == ["search_odd", "search_failure"]
    assert find_vectors_record(root).phrases["search_odd"].text == "';-- {0}="
    assert talks.sql("select count(search_odd) from ledger")[0].to_pylist() == [4]


def test_siglip_2_gets_its_own_padding_and_no_phrase_ends_early(siglip, tmp_path):  # noqa: F811
    text = (siglip[0] / "tokenizer.json").read_text()
    tokenizer = Tokenizer.from_str(text.replace('"drawing"', '"<eos>"'))
    tokenizer.add_special_tokens(["<eos>"])
    tokenizer.save(str(tmp_path / "tokenizer.json"))
    expected = siglip[1].text_model(torch.tensor([[3, 2, 2, 2, 1] + [0] * 7])).pooler_output[0].detach()
    assert TextTower(siglip[1], tmp_path).embed("a <eos>") == pytest.approx(
        (expected / expected.norm()).numpy(), abs=1e-5
    )


def test_a_bad_sample_fails_only_itself(tmp_path, samples, add):
    talks = add(
        write(tmp_path / "set", [samples[0] | {"video.mp4": samples[0]["video.mp4"][:60]}, samples[1]], 1), "hat=a hat"
    )
    assert talks.search("a hat")["clip_id"].to_pylist() == [IDS[1]]
    assert talks.samples("search_hat")[0].is_null().to_pylist() == [True, False]
    with pytest.raises(UserError, match="search_failure says why"):
        talks.search(like=IDS[0])


def test_a_sample_that_a_repair_has_added_gets_its_vector(root, add):
    add(root)
    remove_measure_rows(root, prepared := root.with_name("next"), pa.array([IDS[2]]))
    shutil.copytree(prepared, root, dirs_exist_ok=True)
    assert sorted(add(root).search("a hat")["clip_id"].to_pylist()) == sorted(IDS[:4])


def test_extending_and_searching_ask_for_no_old_block(root, samples, add, s3):
    talks = add(remote := location(s3.put_folder(root, "set")), "hat=a hat")
    s3.put_folder(write(root, samples, 3), "set")
    before = s3.count("part-00001")  # the ledger's first block gives the names of its columns
    assert embed_new_samples(remote, [], lean(), QUIET, None) == []
    assert talks.search(like=IDS[5], limit=1)["clip_id"].to_pylist() == [IDS[5]]
    assert s3.count("part-00001") == before, [line for line in s3.lines if "part-00001" in line][before:]


def test_a_catalogue_that_breaks_off_only_costs_time(root, add, monkeypatch):
    def break_off(file, *_, **__):
        yield from file.read()[:3].to_batches()
        raise OSError("a page is damaged")

    plain = add(root).search("a hat")
    (root / "catalogue").mkdir()
    assert (talks := add(root)).search("a hat") == plain
    monkeypatch.setattr("pyarrow.parquet.ParquetFile.iter_batches", break_off)
    assert talks.search("a hat") == plain


def test_what_cannot_work_is_refused(root, add, siglip, tmp_path):  # noqa: F811
    for phrase, why in {"a hat": "NAME=TEXT", "failure=a": "already", "x=" + "hat " * 9: "shorten it"}.items():
        with pytest.raises(UserError, match=why):
            add(root, phrase)
    with pytest.raises(UserError, match=r"run: faceloom add .* search"):
        add(root, "hat=a hat", plan_only=True).search("a hat")
    talks = add(root, model=(own := shutil.copytree(siglip[0], tmp_path / "model")))
    (own / "tokenizer.json").write_text("{}")
    wrong = {"either": {}, "empty": {"phrase": " "}, "no sample": {"like": "x"}, "limit": {"limit": -1}}
    for why, arguments in (wrong | {"has changed": {"phrase": "a hat"}}).items():
        with pytest.raises(UserError, match=why):
            talks.search(**arguments)
    with pytest.raises(UserError, match="--forget measures/search"):
        add(root)
    record = find_vectors_record(root)
    foreign = record.declaration | {"settings": {"model": "somebody/anything"}}
    record.model_copy(update={"declaration": foreign}).save(root)
    with pytest.raises(UserError, match="not on this machine"):
        talks.search("a hat")
