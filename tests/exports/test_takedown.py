"""Exports hold nothing that was taken down, also not as the other half of a pair."""

import json
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.shards.side_tables.receipts import read_receipts, write_receipt
from tests.exports.numbered_footage import export, two_people
from tests.exports.writing import follow_takedowns
from tests.takedown.datasets import take, texts

PAIRED = "nemo:wan-animate2"


@pytest.mark.parametrize("released", [False, True])
def test_she_does_not_drive_another_clip(tmp_path, released):
    dataset, _, _, pairs = two_people(tmp_path, "anna.mp4" if released else "unlike its path")
    take([dataset])
    if released:  # their receipts name no files
        (receipt,) = read_receipts(dataset)
        keys = tuple(key for key in receipt.keys if not key.startswith("file:"))
        write_receipt(dataset, receipt.model_copy(update={"keys": keys}))
    (row,), _ = export(dataset, tmp_path / "out", PAIRED, 5, pairs=pairs)
    assert row["outcome"] == "left out"
    assert not list((tmp_path / "out").rglob("*.mp4"))


@pytest.mark.parametrize("released", [False, True])
def test_an_earlier_export_loses_the_clips_that_she_drives(tmp_path, released):
    dataset, _, _, pairs = two_people(tmp_path)
    out = tmp_path / "out"
    export(dataset, out, PAIRED, 5, pairs=pairs)
    assert len(list(out.rglob("*.mp4"))) == 4
    if released:  # their fragments name no drivers
        path = out / "outcomes/part-00000.parquet"
        pq.write_table(pq.read_table(path).replace_schema_metadata(), path)
    take([dataset])
    assert not prepare(dataset, out, PAIRED, ExportOptions(5, pairs=pairs)).done
    assert [each.parent for each in out.rglob("*.mp4")] == [out / "dropped/target"]  # the other person's own
    assert not (out / "triplets.jsonl").read_text().strip()


@pytest.mark.parametrize("committed", [True, False])
def test_an_earlier_export_loses_her_files(tmp_path, committed):
    dataset, anna, bob, _ = two_people(tmp_path)
    out = tmp_path / "out"
    export(dataset, out, frames=5)
    (out / "video/mine.mp4").touch()
    if not committed:
        (out / "outcomes/part-00000.parquet").unlink()
    take([dataset])
    export(dataset, out, frames=5)
    assert {path.stem for path in (out / "video").iterdir()} == {bob.clip_id, "mine"}
    assert [row["video"] for row in json.loads((out / "metadata.json").read_text())] == [f"video/{bob.clip_id}.mp4"]
    assert anna.clip_id not in texts(out)


@pytest.mark.parametrize("exported", [True, False])
def test_only_clips_that_were_exported_count_as_removed(tmp_path, exported):
    dataset, anna, _, _ = two_people(tmp_path)
    if not exported:
        Path(anna.path).unlink()
    export(dataset, tmp_path / "out", frames=5)
    take([dataset])
    assert follow_takedowns(dataset, tmp_path / "out") == int(exported)
    assert anna.clip_id not in texts(tmp_path / "out")
