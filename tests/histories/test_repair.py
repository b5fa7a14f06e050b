"""``build`` makes damaged blocks again, or names the footage that it lacks."""

import pytest

from faceloom.errors import UserError
from tests.curation.exports.test_following import tree

TAR, FRAGMENT = "shards/part-00000.base.tar", "ledger/part-00000.parquet"


def plain(*takes):
    return [(take, "plain") for take in takes]


def lasting(folder):
    return {name: data for name, data in tree(folder).items() if "telemetry" not in name}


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
    with pytest.raises(UserError, match=r"its repair lacks 1\.mp4 \(.*--forget shards"):
        grown.build()
    assert lasting(grown.out) == before
    assert grown.run("verify", "--forget", "shards")[0] == 0
    grown.build()
    left = plain(0, 2, *[3] * overwritten)
    assert (grown.trained(), grown.exported(), grown.run("verify")[0]) == (left, left, 0)


def test_a_lost_record_costs_neither_blocks_nor_the_export(grown):
    remove(grown, "dataset.json")
    grown.build()
    assert (grown.trained(), grown.exported(), grown.run("verify")[0]) == (plain(0, 1, 2), plain(0, 1, 2), 0)
