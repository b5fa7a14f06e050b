"""Videos with equal names are told apart: by their bytes across builds, and by their dataset within one."""

from itertools import islice

import numpy as np
import pytest

import faceloom
from faceloom.audit.explain import explain
from faceloom.builder.steps.copies import mark_worse_copies
from faceloom.curation.samples import kept_sample
from faceloom.errors import UserError
from faceloom.managing.relations import relate
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.writer import write_layer
from faceloom.shards.layers import LayerRecord
from faceloom.shards.schema import TOKENS_LAYER, encode_field
from faceloom.takedown.findings import Request
from faceloom.takedown.plan import find
from tests.curation import ledgers
from tests.duplicates.copied_videos import TALK, built
from tests.managing.signed_datasets import ANN, BO, CY, DEE, make_video
from tests.takedown.datasets import take
from tests.training.overlaps import overlap_note


@pytest.fixture
def months(tmp_path):
    """Two builds. `1.mp4` shows a different person in each, `2.mp4` is re-encoded, and `3.mp4` copies January's `1.mp4`."""
    jan = built(tmp_path / "jan", make_video("1.mp4", ANN, "1:a"), make_video("2.mp4", CY, "2:a"))
    feb_videos = [
        make_video("1.mp4", BO, "1:b"),
        make_video("2.mp4", CY, "2:b", px=100),
        make_video("3.mp4", ANN, "3:b", px=100),
    ]
    return [jan, built(tmp_path / "feb", *feb_videos)]


def list_checksums(dataset, **options):
    return sorted(dataset.samples("file_checksum", **options)[0].to_pylist())


@pytest.mark.parametrize("order", [1, -1])
def test_copies_are_found_and_strangers_kept_apart_whatever_their_names(months, order):
    relations = relate(months[::order])
    assert (relations.copies, relations.groups) == (2, 3)
    mix = faceloom.open(months[::order])
    assert list_checksums(mix) == ["1:a", "1:b", "2:a"]
    rows = mix.samples(["file_checksum", "person_group"], scope="stored")
    groups = rows.group_by("person_group").aggregate([("file_checksum", "list")])["file_checksum_list"].to_pylist()
    assert sorted(map(sorted, groups)) == [["1:a", "3:b"], ["1:b"], ["2:a", "2:b"]]
    assert list_checksums(faceloom.open(months[1]), where="with_copies(source_key = '1.mp4')") == ["1:b"]


def test_a_copy_stays_if_the_mix_has_only_a_namesake_of_its_original(months, tmp_path):
    relate(months)
    relate([march := built(tmp_path / "march", make_video("2.mp4", DEE, "2:c"))])
    assert list_checksums(faceloom.open([months[1], march])) == ["1:b", "2:b", "2:c", "3:b"]


def test_every_reader_of_a_mix_gives_different_videos_different_keys(months, tmp_path):
    videos = [make_video("1.mp4", BO, "1:b"), make_video("2.mp4", DEE, "2:b"), make_video("3.mp4", TALK, "3:b")]
    mix = faceloom.open([months[0], built(tmp_path / "march", *videos)])
    ids = mix.samples("clip_id")[0].to_pylist()
    keys = [*ids[:2], f"{ids[0]}@1", f"{ids[1]}@1", ids[4]]
    assert [sample["__key__"] for sample in mix.torch("blendshapes")] == keys
    assert [sample["__key__"] for sample in mix.webdataset([])] == keys
    assert [mix[row]["__key__"] for row in range(5)] == keys
    assert mix[keys[2]]["__dataset__"] == 1
    for field in ("blendshapes", "blendshapes.npy"):
        with mix.loader([field], 1, prefetch_mib=0) as loader:
            assert sorted(batch["__key__"][0] for batch in islice(loader, 5)) == sorted(keys)

    # The same file in another build is the same sample.
    again = built(tmp_path / "again", make_video("1.mp4", ANN, "1:a"))
    for scope, wanted in (("stored", [*ids[:2], ids[0]]), ("training", ids[:2])):
        samples = faceloom.open([months[0], again]).torch("blendshapes", scope=scope)
        assert [sample["__key__"] for sample in samples] == wanted


def test_a_mix_refuses_face_tokens_of_two_models_with_one_name(tmp_path, monkeypatch):
    monkeypatch.setitem(ledgers._FILES, "face_tokens.npy", np.zeros((729, 1152), np.float16))
    roots = {}
    for name, footage, fingerprint in (("first", ANN, "a"), ("same", BO, "a"), ("other", CY, "b")):
        root = roots[name] = built(tmp_path / name, make_video(f"{name}.mp4", footage, f"1:{name}"))
        DatasetRecord.load(root).model_copy(update={"fingerprints": {"face_tokens": fingerprint * 64}}).save(root)
    assert len(faceloom.open([roots["first"], roots["same"]]).torch("face_tokens")) == 2

    mix = faceloom.open([roots["first"], roots["other"]])
    for read in (mix.torch, mix.webdataset, lambda fields: mix.loader(fields, 1)):
        with pytest.raises(UserError, match="encoder is aaaaaaaaaaaa in the first, and bbbbbbbbbbbb in the second"):
            read(["face_tokens.npy"])
    assert len(mix.torch("blendshapes")) == 2

    # Tokens that were added later take the place of the dataset's own.
    root = roots["other"]
    record = DatasetRecord.load(root)
    (sample_id,) = faceloom.open(root).samples("clip_id")[0].to_pylist()
    tokens = {"face_tokens.npy": encode_field("face_tokens.npy", ledgers._FILES["face_tokens.npy"])}
    shard = write_layer(root, 0, TOKENS_LAYER, [(sample_id, tokens)])
    config = {"face": record.config["face"], "encoder_fingerprint": "a" * 64}
    LayerRecord(
        layer=TOKENS_LAYER, complete=True, config=config, fingerprint="", base=record.checksum, shards=(shard,)
    ).save(root)
    assert len(mix.torch("face_tokens")) == len(list(mix.webdataset())) == 2


def test_held_out_data_shares_a_source_only_if_the_bytes_are_equal(months, tmp_path):
    assert "shares 2 duplicate " in overlap_note(months[:1], months[1])
    assert "shares 1 source " in overlap_note(months[:1], built(tmp_path / "same", make_video("1.mp4", ANN, "1:a")))


def test_a_takedown_by_name_refuses_to_remove_a_stranger_too(months):
    relate(months)
    for request in (Request(sources=("1.mp4",)), Request(same_person=("1.mp4",))):
        with pytest.raises(UserError, match=r"set/1\.mp4 refers to different videos in .*jan and in .*feb"):
            find(months, request)
    by_path = find(months, Request(sources=("/1:a/1.mp4",))).found
    assert [found.rows["file_checksum"].to_pylist() for found in by_path] == [["1:a"], ["3:b"]]  # its copy goes too
    take(months, Request(sources=("2.mp4",)))
    assert list_checksums(faceloom.open(months), scope="stored") == ["1:a", "1:b", "3:b"]


@pytest.mark.parametrize("order", [1, -1])
def test_a_takedown_follows_copies_and_not_ids(months, order):
    relate(months)
    first_ids = faceloom.open(months[0]).samples("clip_id")[0].to_pylist()
    findings = find(months[::order], Request(tracks=tuple(first_ids)))
    removed = sorted(checksum for found in findings.found for checksum in found.rows["file_checksum"].to_pylist())
    # An id is looked up in the first dataset.
    assert removed == (["1:a", "2:a", "2:b", "3:b"] if order == 1 else ["1:b", "2:a", "2:b"])


def test_an_ambiguous_key_is_printed_and_accepted_with_its_dataset(tmp_path, run):
    root = built(
        tmp_path / "both",
        make_video("1.mp4", ANN, "1:a", corpus="jan"),
        make_video("2.mp4", BO, "2:a", corpus="jan"),
        make_video("1.mp4", ANN, "1:b", corpus="feb", px=100),
        make_video("2.mp4", CY, "2:b", corpus="feb"),
        make_video("3.mp4", BO, "3:b", corpus="feb", px=100),
    )
    note = "\n".join(mark_worse_copies(root))
    assert " feb/1.mp4 is a duplicate of jan/1.mp4 " in note
    assert " 3.mp4 is a duplicate of jan/2.mp4 " in note

    assert [*explain(root, "feb/1.mp4").left_out.values()] == ["is a copy of jan/1.mp4"]
    assert run("explain", root, "jan/2.mp4")[1].startswith("jan/2.mp4: 1 sample")
    assert run("explain", root, "feb/3.mp4")[1].startswith("3.mp4: 1 sample")
    assert kept_sample(root, "feb/2.mp4")["meta.json"]["dataset"] == "feb"
    with pytest.raises(UserError, match=r"pass one of feb/2\.mp4, jan/2\.mp4"):
        explain(root, "2.mp4")

    relate([root])
    for request in (Request(sources=("2.mp4",)), Request(same_person=("2.mp4",))):
        with pytest.raises(UserError, match=r"one or more of (feb/2\.mp4, jan/2\.mp4|jan/2\.mp4, feb/2\.mp4)"):
            find([root], request)
    for request in (Request(sources=("feb/2.mp4",)), Request(same_person=("feb/2.mp4",))):
        assert find([root], request).found[0].rows["file_checksum"].to_pylist() == ["2:b"]
