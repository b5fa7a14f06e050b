"""Reading head poses from datasets of both conventions."""

import warnings

import pytest

import faceloom
from faceloom.shards.dataset import DatasetRecord
from tests.shards.casts import Role, cast, scene


@pytest.fixture
def open_mix(tmp_path):
    def open_mix(*fix_levels):
        roots = [tmp_path / f"set{number}" for number in range(len(fix_levels))]
        for root, fixes in zip(roots, fix_levels, strict=True):
            cast(root, scene(f"{root.name}.mp4", Role(root.name)))
            record = DatasetRecord.load(root)
            history = {"history": {"fixes": fixes}} if fixes else {}
            record.model_copy(update={"config": {**record.config, **history}}).save(root)
        return faceloom.open(roots)

    return open_mix


READERS = {
    "torch": lambda mix: mix.torch(["pose"]),
    "loader": lambda mix: mix.loader(["pose.npy"], 1, prefetch_mib=0).close(),
    "stream": lambda mix: mix.webdataset(),
}


@pytest.mark.parametrize("reader", READERS)
def test_poses_of_both_conventions_give_a_warning_that_names_the_former(open_mix, reader):
    with pytest.warns(UserWarning, match=r"two conventions in this mix: in \S+set0 and \S+set2, .* --reuse"):
        READERS[reader](open_mix(1, 2, 0))


@pytest.mark.parametrize(("fix_levels", "field"), [((0, 1), "pose"), ((2, 2), "pose"), ((1, 2), "blendshapes")])
def test_one_convention_or_other_fields_give_none(open_mix, fix_levels, field):
    with warnings.catch_warnings():
        warnings.filterwarnings("error", ".*two conventions")
        assert len(open_mix(*fix_levels).torch([field])) == 2
