"""Footage that is added later to a dataset and its layer."""

import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from faceloom.curation.ledger import read_ledger
from faceloom.curation.manifest.clips import Clip, open_manifest, write_manifest
from faceloom.errors import UserError
from faceloom.shards.dataset import DatasetRecord, tar_path
from faceloom.shards.reader import ShardedDataset
from tests.e2e.command import curate, curate_arguments, faceloom, tree

pytestmark = pytest.mark.e2e

LATENTS = ["meta.json", "latents/landmark_latents.safetensors"]
RECORDS = {"dataset.json", "copies.parquet", "README.md", "shards/.huggingface.yaml"}  # of the whole dataset


def test_a_clip_that_is_added_changes_no_file_of_the_others(
    manifest: Path, undisturbed: Path, footage: dict[str, Clip], tmp_path: Path
) -> None:
    out = Path(shutil.copytree(undisturbed, tmp_path / "dataset"))
    (old,) = open_manifest(manifest).blocks(100)
    write_manifest([replace(footage["frozen.mp4"], source_key="new"), *old], tmp_path / "more.parquet")
    before = tree(out)

    curate(tmp_path / "more.parquet", out)

    after = tree(out)
    assert {name for name in before if after.get(name) != before[name]} == RECORDS
    keys = [row["source_key"] for row in read_ledger(out, ["source_key"]).to_pylist()]
    assert keys == [*(clip.source_key for clip in old), "new"]


@pytest.mark.slow
def test_new_clips_are_added_and_the_rest_stays_as_it_is(footage: dict[str, Clip], tmp_path: Path) -> None:
    manifest, out = tmp_path / "manifest.parquet", tmp_path / "dataset"
    man = footage["talking_man.mp4"]
    old = [Clip("test", "whole", man.path, licence="a"), footage["too_short.mp4"], footage["cut_short.mp4"]]
    new = [Clip("test", "earlier", man.path, t0_s=0.4, t1_s=3.9, licence="b"), footage["frozen.mp4"]]
    write_manifest(old, manifest)
    curate(manifest, out)
    faceloom("encode", out)
    before, record = tree(out), DatasetRecord.load(out)

    write_manifest([new[0], *old, new[1]], manifest)
    curate(manifest, out)

    ledger = read_ledger(out, ["source_key", "outcome"]).to_pylist()
    assert [row["source_key"] for row in ledger] == [clip.source_key for clip in (*old, *new)]
    assert [row["outcome"] for row in ledger] == ["kept", "rejected", "failed", "kept", "rejected"]
    after, grown = tree(out), DatasetRecord.load(out)
    assert {name for name in before if after.get(name) != before[name]} == RECORDS
    assert {"a", "b"} < {*grown.licences}
    assert grown.continues == (record.checksum,)
    assert "nothing to do: all 5 videos" in faceloom(*curate_arguments(manifest, out)).stdout
    with pytest.raises(UserError, match=r"videos were added to .* run the same `faceloom encode .*` command again"):
        ShardedDataset(out, LATENTS)

    encoded = tar_path(out, 0, "latents").stat().st_mtime_ns
    assert "2 encoded, 0 failed" in faceloom("encode", out).stdout

    assert tar_path(out, 0, "latents").stat().st_mtime_ns == encoded
    faceloom("verify", out)
    samples = ShardedDataset(out, LATENTS, leave_out=False)
    assert [samples[i]["meta.json"]["clip_id"] for i in range(len(samples))] == [old[0].clip_id, new[0].clip_id]
