"""``build`` makes damaged blocks again, or names the footage that it lacks."""

from unittest.mock import Mock

import pyarrow as pa
import pytest
from PIL import Image

import faceloom
from faceloom.errors import UserError
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.writer import write_layer
from faceloom.shards.layers import LayerRecord, layer_ledger_path
from faceloom.storage.location import location
from faceloom.storage.whole_files import write_table
from tests.histories.build_state import lasting, plain
from tests.histories.history import Reader, Stopped
from tests.shards.layered import add_latents

TAR, FRAGMENT = "shards/part-00000.base.tar", "ledger/part-00000.parquet"


def remove(studio, *patterns):
    for path in [path for pattern in patterns for path in studio.dataset.glob(pattern)]:
        path.unlink()


@pytest.fixture
def grown(studio):
    """Takes 1 and 2 are in block 0, and take 0 in block 1."""
    for takes in ((1, 2), (0,)):
        for take in takes:
            studio.put(take, take)
        studio.build()
    return studio


def test_a_block_gets_its_old_bytes(grown):
    before = lasting(grown.out)
    for lost in ([FRAGMENT], [TAR], ["ledger/*", "shards/part*", "telemetry/part*", "analysis/part-*"]):
        remove(grown, *lost)
        grown.build()
        assert lasting(grown.out) == before, lost
    data = bytearray((grown.dataset / TAR).read_bytes())
    data[5000] ^= 1
    (grown.dataset / TAR).write_bytes(data)
    assert "--repair" in grown.run("verify")[1]
    grown.build(repair=True)
    assert (lasting(grown.out), grown.trained()) == (before, plain(0, 1, 2))


def test_a_block_with_replaced_and_renamed_videos_is_repaired_while_the_dataset_grows(grown):
    grown.put(1, 3)
    (grown.footage / "2.mp4").rename(grown.footage / "other.mp4")
    grown.build()
    remove(grown, FRAGMENT, TAR)
    grown.put(4, 4)
    grown.build()
    assert (grown.trained(), grown.exported(), grown.run("verify")[0]) == (plain(0, 2, 3, 4), plain(0, 2, 3, 4), 0)
    assert [line for line in grown.run("status")[1].splitlines() if line.startswith("change")] == [
        "change 1: growth, 1 sample added",
        "change 2: revision, 1 sample added, 1 row replaced",
        "change 3: repair, 1 sample removed",
        "change 4: growth, 1 sample added",
    ]


@pytest.mark.parametrize(("lost", "overwritten"), [(FRAGMENT, False), (TAR, True)])
def test_footage_that_is_gone_is_named_and_its_loss_can_be_accepted(grown, lost, overwritten):
    (grown.footage / "1.mp4").unlink()
    grown.build()
    if overwritten:
        grown.put(1, 3)
    remove(grown, lost)
    before = lasting(grown.out)
    with pytest.raises(UserError, match=r"cannot be repaired without 1\.mp4 \(.*--forget shards"):
        grown.build()
    assert lasting(grown.out) == before
    assert grown.run("verify", "--forget", "shards")[0] == 0
    grown.build()
    left = plain(0, 2, *[3] * overwritten)
    assert (grown.trained(), grown.exported(), grown.run("verify")[0]) == (left, left, 0)


def test_a_lost_record_costs_neither_blocks_nor_the_export(grown):
    assert "deleted 0" in grown.run("verify", "--forget", "dataset.json")[1]
    for name, file in (("analysis", "analysis/part-00001.json"), ("dataset.json", "dataset.json")):
        (grown.dataset / file).write_text("{")
        assert "deleted 1" in grown.run("verify", "--forget", name)[1]
    grown.build()
    assert (grown.trained(), grown.exported(), grown.run("verify")[0]) == (plain(0, 1, 2), plain(0, 1, 2), 0)


def test_a_layer_stays_with_the_same_samples_and_loses_only_a_block_that_differs(grown):
    for block in (0, 1):
        write_layer(grown.dataset, block, "latents", [])
        write_table(layer_ledger_path(grown.dataset, "latents", block), pa.table({"clip_id": [""]}))
    base = DatasetRecord.load(grown.dataset).checksum
    LayerRecord(layer="latents", complete=True, config={}, fingerprint="", base=base).save(grown.dataset)
    for take, blocks in ((1, ["part-00000", "part-00001"]), (3, ["part-00001"])):
        grown.put(1, take)
        grown.build()
        remove(grown, TAR)
        grown.build()
        assert sorted(path.stem for path in grown.dataset.glob("layers/latents/*")) == blocks
    record = DatasetRecord.load(grown.dataset)
    assert (base in record.continues, base in record.grown_from) == (True, True)


def test_a_remote_block_is_repaired(studio, s3):
    studio.put(1, 1)
    studio.build()
    out = location(s3.put_folder(studio.dataset, "out/dataset")).parent
    for name in (TAR, FRAGMENT):
        (out / "dataset" / name).unlink()
    studio.build(out=out, target=None, frames=None, size=None)
    stored = s3.objects("out/dataset/")
    assert all(stored[name] == (studio.dataset / name).read_bytes() for name in (TAR, FRAGMENT, "dataset.json"))
    assert not [name for name in stored if name.startswith("next/")]


def test_a_build_that_skips_other_people_is_repaired_with_its_photos(studio, man, tmp_path):
    Image.fromarray(man[0]).resize((704, 576)).save(photo := tmp_path / "him.png")
    studio.put(1, 1)
    studio.build(person=[photo])
    before = lasting(studio.dataset)
    remove(studio, TAR)
    with pytest.raises(UserError, match="to --person again"):
        studio.build()
    studio.build(person=[photo])
    assert lasting(studio.dataset) == before


def test_a_renamed_video_of_an_emptied_block_stays_dropped(grown):
    grown.decide("drop", 2)
    (grown.footage / "2.mp4").rename(grown.footage / "other.mp4")
    grown.build()
    remove(grown, TAR)
    grown.run("verify", "--forget", "shards")
    grown.build()
    assert (grown.trained(), grown.exported(), grown.stored()) == (plain(0, 1), plain(0, 1), {0, 1, 2})


def test_the_stills_of_an_emptied_block_go_with_its_footage(grown):
    grown.build(stills=1)
    assert 2 in grown.stills()
    (grown.footage / "2.mp4").unlink()
    remove(grown, TAR)
    grown.run("verify", "--forget", "shards")
    grown.build()
    assert grown.stills() in ({0}, {1})


@pytest.mark.parametrize("lost", [TAR, FRAGMENT])
def test_a_repair_finds_the_footage_in_a_renamed_folder(grown, tmp_path, lost):
    grown.given = grown.footage.rename(tmp_path / "renamed")
    remove(grown, lost)
    grown.build()
    assert (grown.trained(), grown.exported(), grown.run("verify")[0]) == (plain(0, 1, 2), plain(0, 1, 2), 0)


@pytest.mark.parametrize("lost", [TAR, FRAGMENT, "shards/part-00000.base.parquet"])
def test_a_run_resumes_after_a_repair_has_left_out_replaced_samples(grown, lost):
    grown.decide("cut", 1)
    grown.build()
    reader = Reader(grown.dataset, None)
    with reader.loader:
        reader.check(set())
        remove(grown, lost)
        grown.build()
        assert list(grown.takes("part-00000").values()) == [2]
        for _ in range(3):
            reader.check(set())


def test_a_repair_makes_a_reviewers_cut_again_with_its_bytes(grown):
    grown.decide("cut", 1)
    grown.build()
    data = (tar := max(grown.dataset.glob("shards/*.tar"))).read_bytes()
    tar.unlink()
    grown.build()
    assert (tar.read_bytes() == data, max(grown.dataset.glob("shards/*.tar"))) == (True, tar)


def test_a_stopped_growth_whose_video_is_deleted_leaves_no_tar(grown, monkeypatch):
    grown.put(4, 4)
    with monkeypatch.context() as patch:
        patch.setattr("faceloom.curation.execution.block_writer.write_signatures", Mock(side_effect=Stopped))
        with pytest.raises(Stopped):
            grown.build()
    assert 4 in grown.stored()
    (grown.footage / "4.mp4").unlink()
    grown.build()
    assert (grown.stored(), grown.run("verify")[0]) == ({0, 1, 2}, 0)


def test_a_run_on_latents_resumes_after_such_a_repair_without_encoding(grown):
    grown.decide("cut", 1)
    grown.build()
    add_latents(grown.dataset)
    name = "latents/video_moments.safetensors"
    with faceloom.open(grown.dataset).loader([name], 3) as loader:
        next(loader)
        state, due = loader.state(), next(loader)[name].tolist()
    remove(grown, TAR)
    grown.build()
    with faceloom.open(grown.dataset).loader([name], 3, state=state) as loader:
        assert (next(loader)[name].tolist() == due, grown.run("verify")[0]) == (True, 0)
