"""Users' own layers, on a dataset whose samples are grey videos of known brightness."""

import gzip
import io
import json
import re
import shutil
import tarfile
from pathlib import Path

import numpy as np
import pytest
import torch

import faceloom
from faceloom.errors import UserError
from faceloom.features.arrays.plan import plan_own_layers
from faceloom.managing.repack import repack
from faceloom.shards.index import DamageError
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.verify import verify
from tests.e2e import command
from tests.features.grey_dataset import IDS, SAMPLES, fields, write  # noqa: F401 - a fixture

pytestmark = pytest.mark.e2e

# The layer raises on the third sample, and skips the fourth.
CODE = """
import os
from pathlib import Path
import numpy as np
from faceloom import Layer

class Grey(Layer):
    offset: float = 0
    arrays = {
        "luma": ("float32", ("frames",), "brightness | plus the frame's number"),
        "mask": ("bool", ("frames", 480, 720), "one more row in each frame"),
        "third": ("bfloat16", (2,), "fractions"),
    }

    def load(self, device):
        with Path(__file__).with_name("loads").open("a") as file:
            print(device, file=file)

    def __call__(self, window):
        if window.length == 7:
            return None
        scale = {49: 1, 25: 1}[window.length]
        numbers = np.arange(window.length)
        mask = np.broadcast_to(np.arange(480)[:, None] < numbers[:, None, None], (window.length, 480, 720))
        return {"luma": window.frames(1).mean() * scale + numbers + self.offset, "mask": mask, "third": [1 / 3, -2 / 3]}
"""
NAMES = ["grey.luma", "grey.mask", "grey.third"]
STORED = [0, 1]


def add(root, layer, settings=(), **options):
    address = command.shared_cluster()["RAY_ADDRESS"]
    settings = {"run.face.workers": 1, **dict(settings)}
    return faceloom.add(root, [layer], settings=settings, address=address, quiet=True, **options)


def check(sample):
    """Compare a sample's arrays with what the layer is known to compute for it."""
    luma, length = SAMPLES[IDS.index(sample["__key__"])]
    numbers = np.minimum(np.arange(49), length - 1)
    assert np.asarray(sample["grey.luma"]) == pytest.approx(luma + numbers, abs=1.1)
    mask = np.asarray(sample["grey.mask"])
    assert mask.dtype == bool
    assert mask.sum((1, 2)).tolist() == (720 * numbers).tolist()
    assert torch.equal(sample["grey.third"], torch.tensor([1 / 3, -2 / 3], dtype=torch.bfloat16))


@pytest.fixture(scope="module")
def code(tmp_path_factory):
    file = tmp_path_factory.mktemp("code") / "mine.py"
    file.write_text(CODE)
    return file


@pytest.fixture(scope="module")
def added(tmp_path_factory, fields, code):  # noqa: F811
    """A dataset of four samples with the layer, the call's result, and the devices that the layer was loaded on."""
    root = write(tmp_path_factory.mktemp("added") / "dataset", fields, 2)
    return root, add(root, f"{code}:Grey"), code.with_name("loads").read_text().split()


@pytest.fixture
def dataset(added, tmp_path):
    return shutil.copytree(added[0], tmp_path / "dataset")


def test_an_exception_fails_one_sample_keeps_the_model_and_shows_the_users_line(added):
    root, tables, loads = added
    rows = tables["grey"].to_pydict()
    assert (rows["clip_id"], rows["outcome"]) == (IDS[:4], ["encoded", "encoded", "failed", "skipped"])
    assert rows["error"][2] == "KeyError"
    assert rows["message"][2] == "13 (mine.py, line 22: scale = {49: 1, 25: 1}[window.length])"
    assert loads == ["cpu"]
    assert verify(root) == []


def test_every_reader_returns_the_arrays_and_leaves_out_the_samples_without_them(added, caplog):
    opened = faceloom.open(added[0])
    with opened.loader(NAMES, 2) as loader:
        batch = next(loader)
    readers = [
        list(opened.torch(["video", *NAMES])),
        list(ShardedDataset(added[0], NAMES)),
        list(opened.webdataset(NAMES).decode()),
        sorted(({name: batch[name][row] for name in ("__key__", *NAMES)} for row in (0, 1)), key=key_order),
    ]
    for samples in readers:
        assert [sample["__key__"] for sample in samples] == IDS[:2]
        for sample in samples:
            check(sample)
    assert caplog.text.count("2 of 4 samples are excluded") == len(readers)

    assert np.array_equal(opened[1]["grey.mask"], readers[0][1]["grey.mask"])
    assert "grey.mask" not in opened[3]
    assert torch.equal(opened.torch(["grey.mask.npy.gz"])[0]["grey.mask.npy.gz"], readers[0][0]["grey.mask"])


def key_order(sample):
    return IDS.index(sample["__key__"])


def test_ranks_of_a_stream_share_the_samples_that_have_the_arrays(added):
    opened = faceloom.open(added[0])
    ranks = [[sample["__key__"] for sample in opened.webdataset(NAMES, rank=rank, world=2)] for rank in (0, 1)]
    assert ranks == [IDS[:1], IDS[1:2]]
    assert [sample["__key__"] for sample in opened.webdataset(NAMES, where=f"clip_id <> '{IDS[0]}'")] == IDS[1:2]
    for read in (opened.webdataset, opened.torch):
        with pytest.raises(UserError, match="every sample was skipped"):
            read(NAMES, where=f"clip_id = '{IDS[3]}'")


def test_a_mask_is_a_small_file_that_numpy_reads(added):
    with tarfile.open(added[0] / "shards/part-00000.own-grey.tar") as tar:
        data = tar.extractfile(f"{IDS[0]}.grey.mask.npy.gz").read()
    assert len(data) < 100_000
    assert np.load(io.BytesIO(gzip.decompress(data))).sum() == 720 * sum(range(49))


def test_an_unknown_array_or_layer_is_named(added):
    opened = faceloom.open(added[0])
    for read in (opened.torch, opened.webdataset):
        with pytest.raises(UserError, match=f"has no field 'grey.depth'.*; it has: .*{', '.join(NAMES)}"):
            read(["grey.depth"])
        with pytest.raises(UserError, match="add your own layer speech with: faceloom add"):
            read(["speech.features"])


@pytest.mark.parametrize("misspelt", ["Grey.luma", "gray.luma", "grey.lumen", "grey_luma"])
def test_an_unknown_field_lists_only_the_stored_ones_and_suggests_the_nearest(added, misspelt):
    opened = faceloom.open(added[0])
    for read in (opened.torch, opened.webdataset, lambda names: ShardedDataset(added[0], names)):
        with pytest.raises(UserError, match=re.escape("(did you mean grey.luma?)")) as error:
            read([misspelt])
        choices = str(error.value).partition("?)")[2]
        assert all(name in choices for name in ("video", *NAMES))
        assert "moments" not in choices
        assert "faceloom add" not in choices


def test_an_altered_byte_is_found_by_verify_and_by_readers(dataset):
    path = dataset / "shards/part-00000.own-grey.tar"
    with tarfile.open(path) as tar:
        offset = tar.getmember(member := f"{IDS[1]}.grey.mask.npy.gz").offset_data
    data = bytearray(path.read_bytes())
    data[offset + 200] ^= 1
    path.write_bytes(data)
    assert [problem.member for problem in verify(dataset)] == [member]
    with pytest.raises(DamageError, match=member):
        faceloom.open(dataset).torch(NAMES)[1]


def test_a_shuffled_repack_keeps_each_array_with_its_sample_and_its_card_lists_them(added, tmp_path):
    repack(added[0], out := tmp_path / "repacked", 1, shuffle=3)
    assert verify(out) == []
    samples = list(faceloom.open(out).torch(NAMES))
    assert sorted(map(key_order, samples)) == STORED
    for sample in samples:
        check(sample)
    for root in (added[0], out):
        assert "| grey.mask | bool | 49×480×720 | one more row in each frame |" in (root / "README.md").read_text()


def test_after_growth_only_the_new_block_is_read_and_computed(dataset, fields, code):  # noqa: F811
    write(dataset, fields, 3)
    with pytest.raises(UserError, match="run the same `faceloom add"):
        faceloom.open(dataset).torch(NAMES)

    # The command must not depend on the old blocks' indexes and fragments, so they are unreadable while it runs.
    old_files = [*dataset.glob("layers/own-grey/*"), *dataset.glob("shards/part-0000[01].*.parquet")]
    contents = {path: path.read_bytes() for path in old_files}
    for path in old_files:
        path.write_bytes(b"")
    output = command.faceloom("add", dataset, f"{code}:Grey", "--set", "run.face.workers=1").stdout
    assert "samples to compute: 2 of 6" in output
    assert re.search(r"grey: stored for 4 of 6 samples, .* MB; 2 skipped or failed earlier", output)
    for path, content in contents.items():
        assert path.read_bytes() == b""
        path.write_bytes(content)

    assert verify(dataset) == []
    samples = list(faceloom.open(dataset).torch(NAMES))
    assert list(map(key_order, samples)) == [0, 1, 4, 5]
    check(samples[-1])


def test_another_version_is_refused_until_it_replaces_the_layer_and_cannot_be_mixed(added, dataset, fields, code):  # noqa: F811
    write(dataset, fields, 3)
    with pytest.raises(UserError, match=r"layers.grey.offset: 0.0 → 100.0\); undo the change, or .* --replace"):
        add(dataset, str(code), {"layers.grey.offset": 100})
    add(dataset, str(code), {"layers.grey.offset": 100}, replace=True)
    assert verify(dataset) == []
    assert faceloom.open(dataset).torch(["grey.luma"])[0]["grey.luma"][0] == pytest.approx(130, abs=1.1)

    mix = faceloom.open([added[0], dataset])
    for read in (mix.torch, mix.webdataset):
        with pytest.raises(UserError, match="layer own-grey"):
            read(["grey.luma"], scope="stored")


def test_a_plan_takes_settings_from_a_file_and_writes_nothing(dataset, code, tmp_path):
    before = command.tree(dataset)
    (config := tmp_path / "mine.yaml").write_text("layers:\n  grey:\n    offset: 5\n  other:\n    depth: 1\n")
    (plan,) = plan_own_layers(dataset, [str(code)], str(config), [], may_replace=True)
    assert plan.record.config["settings"] == {"offset": 5}
    output = command.faceloom("add", dataset, code, "--config", config, "--plan", "--replace").stdout
    assert "grey.mask: bool [49, 480, 720]" in output
    assert "16.935 MB per sample, 67.7 MB in total, before compression" in output
    assert command.tree(dataset) == before


def test_a_layer_that_always_fails_is_an_error_and_its_fix_needs_no_flag(dataset, tmp_path):
    source = "import faceloom\nclass One(faceloom.Layer):\n    arrays = {'x': ('int64', (1,), '')}\n"
    (file := tmp_path / "one.py").write_text(f"{source}    def __call__(self, window): return {{'x': [0.5]}}\n")
    for _ in range(2):
        with pytest.raises(UserError, match="the layer one failed on every sample"):
            add(dataset, str(file))
    file.write_text(file.read_text().replace("0.5", "window.length"))
    add(dataset, str(file))
    assert [int(sample["one.x"]) for sample in faceloom.open(dataset).torch(["one.x", "grey.luma"])] == [49, 25]


def test_forgetting_the_layer_removes_its_files_and_its_rows_of_the_card(dataset):
    command.faceloom("verify", dataset, "--forget", "layers/own-grey")
    assert not [path for path in dataset.rglob("*own-grey*") if path.parent.name != "telemetry"]
    assert "grey." not in (dataset / "README.md").read_text()


def test_the_record_names_no_file_of_the_user_and_has_a_version_that_earlier_releases_refuse(added, code):
    text = Path(added[0], "layers/own-grey.json").read_text()
    assert code.name not in text
    assert json.loads(text)["schema_version"] == 2
