"""Which runs over stored samples need a Ray cluster."""

from dataclasses import replace

import pytest

from bench.scaling.own_layers import write_blank_dataset
from faceloom import Layer
from faceloom.features.arrays.plan import plan_own_layers


class Plain(Layer):
    arrays = {"x": ("uint8", (2**20,), "one MiB")}

    def __call__(self, _window):
        return None


class Network(Plain):
    uses_gpu = True


@pytest.fixture(scope="module")
def dataset(tmp_path_factory):
    return write_blank_dataset(tmp_path_factory.mktemp("workload") / "dataset", 3, 2)


def test_only_the_remaining_samples_and_their_arrays_count(dataset):
    (plan,) = plan_own_layers(dataset, [Plain], None, [], may_replace=False)
    workload = replace(plan, done=frozenset({1})).workload
    assert (workload.num_items, workload.item_mib) == (4, 1)


@pytest.mark.parametrize(
    ("layer", "overrides", "is_small"), [(Plain, [], True), (Network, [], False), (Plain, ["run.face.gpus=1"], False)]
)
def test_a_layer_that_can_use_the_machines_gpus_runs_on_ray(dataset, monkeypatch, layer, overrides, is_small):
    monkeypatch.setattr("faceloom.runtime.workload.may_have_gpus", lambda: True)
    (plan,) = plan_own_layers(dataset, [layer], None, overrides, may_replace=False)
    assert plan.workload.is_small == is_small
