"""What a user's layer may declare and return, and what its window holds. None of this needs Ray."""

import copy
import gzip
import io
import re

import numpy as np
import pyarrow as pa
import pytest
import safetensors.torch
import torch

import faceloom
from faceloom.curation.measure.loading.own import configure_measure
from faceloom.curation.measure.stored_window import StoredWindow, iter_stored_samples
from faceloom.errors import UserError
from faceloom.features.arrays.plan import plan_own_layers
from faceloom.features.arrays.values import ArrayError, check_declaration, encode_arrays
from faceloom.features.columns.plan import _select_fingerprinted_fields, prepare_measure_plans
from faceloom.fingerprint import fingerprint
from faceloom.shards import schema
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.measures import begin_measure, write_block
from tests.features.grey_dataset import CODE, IDS, fields, write  # noqa: F401 - a fixture

BOTH = f"""{CODE}
from faceloom import Layer

class Zero(Layer):
    uses_gpu = True
    arrays = {{"x": ("uint8", (1,), "")}}

    def __call__(self, window):
        return {{"x": [0]}}
"""


def make_layer(arrays):
    return type("Mine", (faceloom.Layer,), {"arrays": arrays, "__module__": __name__})()


def encode(dtype, value):
    (data,) = encode_arrays(make_layer({"x": (dtype, (3,), "")}), {"x": value}, 49).values()
    return data


@pytest.fixture(scope="module")
def dataset(tmp_path_factory, fields):  # noqa: F811
    return write(tmp_path_factory.mktemp("arrays") / "dataset", fields, 1)


@pytest.fixture
def both(tmp_path):
    """A file with a measure and a layer."""
    (file := tmp_path / "both.py").write_text(BOTH)
    return str(file)


@pytest.mark.parametrize(
    ("arrays", "message"),
    [
        ({}, "has no arrays"),
        ({"x": ("float16", (3,))}, "needs a type, a shape"),
        ({"x": ("float64", (3,), "")}, "has the type 'float64'; use one of"),
        ({"x": (np.float16, (3,), "")}, "use one of"),
        *(
            ({"x": ("bool", shape, "")}, "has the shape")
            for shape in (768, (), (None, 3), (3, "frames"), (-1,), "frames")
        ),
        *(({name: ("bool", (3,), "")}, "layer and array names") for name in ("X", "a.b", "a.npy", "json", "x" * 33)),
        ({"x": ("float32", ("frames", 4096, 4096), "")}, "take 3.06 GiB per sample, but at most 1 GiB"),
    ],
)
def test_a_declaration_that_cannot_be_stored_is_refused(arrays, message):
    with pytest.raises(UserError, match=re.escape(message)):
        check_declaration(make_layer(arrays))


def test_names_and_shapes_that_resemble_refused_ones_are_accepted():
    check_declaration(make_layer({"json_ids": ("int64", ["frames"], ""), "x" * 32: ("bool", (np.int64(3),), "")}))


@pytest.mark.parametrize(
    ("dtype", "value", "message"),
    [
        ("float32", [1, 2], "expected the shape [3], got [2]"),
        ("float32", None, "return None instead"),
        ("float32", [0, 1, np.nan], "NaN or infinity"),
        ("float16", [0, 1, 70_000], "do not fit float16"),
        ("bfloat16", [0, 1, 3.4e38], "do not fit bfloat16"),
        ("uint8", [0, 1, 256], "do not fit uint8"),
        ("uint8", [0, 1, -1], "do not fit uint8"),
        ("bool", [0, 1, 0.5], "do not fit bool"),
    ],
)
def test_a_value_that_would_change_fails_its_sample(dtype, value, message):
    with pytest.raises(ArrayError, match=re.escape(message)):
        encode(dtype, value)


@pytest.mark.parametrize("source", [torch.float64, torch.float32, torch.bfloat16, torch.float16])
def test_tensors_are_rounded_as_pytorch_rounds_them(source):
    tensor = torch.tensor([1 + 2**-8, 1 + 3 * 2**-8, -1 / 3], dtype=source, requires_grad=True)  # two ties of bfloat16
    assert torch.equal(safetensors.torch.load(encode("bfloat16", tensor))["data"], tensor.bfloat16())
    assert np.load(io.BytesIO(encode("float16", tensor))).tolist() == tensor.half().tolist()


def test_integers_keep_every_bit():
    values = [2**62 + 1, -1, 0]
    assert np.load(io.BytesIO(gzip.decompress(encode("int64", torch.tensor(values))))).tolist() == values


def test_a_compressed_array_cannot_take_more_memory_than_the_index_says():
    data = schema.encode_field("mine.x.npy.gz", np.zeros(1 << 20, bool))
    assert len(schema.decompress("mine.x.npy.gz", data, 1 << 20)) > 1 << 20
    with pytest.raises(ValueError, match="more than 100 bytes"):
        schema.decompress("mine.x.npy.gz", data, 100)


def test_one_file_may_hold_a_measure_and_a_layer_and_neither_is_taken_for_the_other(both):
    assert type(configure_measure(both, {})).__name__ == "Brightness"
    assert type(configure_measure(both, {}, faceloom.Layer)).__name__ == "Zero"
    with pytest.raises(UserError, match="Zero is a layer, not a measure; run it with: faceloom add"):
        configure_measure(f"{both}:Zero", {})
    with pytest.raises(UserError, match="Brightness is a measure, not a layer; run it with: faceloom measure"):
        configure_measure(f"{both}:Brightness", {}, faceloom.Layer)


@pytest.mark.parametrize(
    ("override", "message"),
    [
        ("layers.nought.a=1", "layers being added: zero"),
        ("layers.zero.a=1", "layers.zero.a: no such key"),
        ("layers.zero=1", "mapping of settings"),
        ("flow.scale=1", "has no effect on your own layer"),
    ],
)
def test_a_setting_that_would_be_lost_is_refused(dataset, both, override, message):
    with pytest.raises(UserError, match=message):
        plan_own_layers(dataset, [both], None, [override], may_replace=False)


@pytest.mark.parametrize(
    ("overrides", "num_gpus", "expected"),
    [
        ([], 4, (1, 4)),
        ([], 0, (0, 64)),
        (["run.measure.gpus=0.25"], 4, (0.25, 16)),
        (["run.measure.gpus=0"], 4, (0, 64)),
    ],
)
def test_a_layer_that_uses_gpus_gets_one_per_worker_unless_a_setting_decides(
    dataset, both, overrides, num_gpus, expected
):
    resources = {"CPU": 64, "GPU": num_gpus}
    (plan,) = plan_own_layers(dataset, [both], None, overrides, may_replace=False)
    plan = plan.with_default_gpus(resources)
    assert (plan.workers.config.gpus, plan.workers.count(resources)) == expected


def test_a_windows_audio_is_what_a_trainer_reads_without_the_padding(dataset):
    ((_, samples),) = iter_stored_samples(dataset, DatasetRecord.load(dataset), [0])
    audio = StoredWindow(dataset, samples[1]).audio()
    assert len(audio) == round(25 / 12 * 16_000)
    assert np.array_equal(audio, faceloom.open(dataset).torch(["audio"])[1]["audio"][: len(audio)])


@pytest.mark.parametrize("name", ["acoustics", "transcript"])
def test_values_of_former_algorithms_are_extended_under_their_record(tmp_path, fields, name):  # noqa: F811
    root = write(tmp_path / "dataset", fields, 1)
    (plan,) = prepare_measure_plans(root, [name])
    declaration = copy.deepcopy(plan.record.declaration)
    assert declaration.pop("exact_audio")
    assert declaration["settings"].pop("keep_signs", False) == (name == "transcript")
    former_fingerprint = fingerprint(**_select_fingerprinted_fields(declaration))
    record = plan.record.model_copy(update={"declaration": declaration, "fingerprint": former_fingerprint})
    begin_measure(root, record, keep=False)
    write_block(root, record, 0, pa.Table.from_pylist([{"clip_id": key} for key in IDS[:2]], record.file_schema))
    record.seal(root, plan.base, {})

    write(root, fields, 2)
    (resumed,) = prepare_measure_plans(root, [name])
    assert resumed.left == (1,)
    assert (resumed.record.declaration, resumed.record.fingerprint) == (declaration, former_fingerprint)
    (replaced,) = prepare_measure_plans(root, [name], replace=True)
    assert (replaced.left, replaced.record.declaration) == ((0, 1), plan.record.declaration)


@pytest.mark.parametrize(("declaration", "expected_s"), [("window_s = 5", 5), ("window_s = 900", 900), ("", 300)])
def test_window_s_is_a_layers_time_limit_per_sample(dataset, tmp_path, declaration, expected_s):
    (file := tmp_path / "timed.py").write_text(BOTH.replace("uses_gpu = True", declaration))
    (plan,) = plan_own_layers(dataset, [str(file)], None, [], may_replace=False)
    assert plan.workers.config.deadline_s == expected_s
