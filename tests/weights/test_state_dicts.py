"""State dicts in both formats of ``torch.save``."""

import pickle
from pathlib import Path

import pytest
import torch

from faceloom.weights.state_dicts import load_state_dict
from tests import fetched


def assert_same(found, expected):
    assert list(found) == list(expected)
    torch.testing.assert_close(found, expected, rtol=0, atol=0)


@pytest.mark.parametrize("zipped", [False, True])
def test_what_was_saved_comes_back(tmp_path, zipped):
    shared = torch.arange(24.0).reshape(4, 6)
    tensors = torch.nn.BatchNorm1d(3).state_dict()
    tensors |= {"whole": shared, "view": shared[1:, ::2].T, "none": torch.zeros(0, 2), "mask": shared > 5}
    tensors |= {"learnt": torch.nn.Parameter(shared.bfloat16())}
    torch.save(tensors, tmp_path / "a.pt", _use_new_zipfile_serialization=zipped)
    assert_same(load_state_dict(tmp_path / "a.pt"), tensors)


def test_published_weights_are_what_torch_reads_if_it_trusts_them():
    file = fetched.model("raft-small")
    assert_same(load_state_dict(file), torch.load(file, map_location="cpu", weights_only=False))


def test_no_code_runs(tmp_path):
    class Touching:
        def __reduce__(self):
            return Path.touch, (tmp_path / "touched",)

    torch.save({"a": Touching()}, tmp_path / "a.pt", _use_new_zipfile_serialization=False)
    with pytest.raises(pickle.UnpicklingError, match="could run code"):
        load_state_dict(tmp_path / "a.pt")
    assert not (tmp_path / "touched").exists()


@pytest.mark.parametrize("lost", [1, 3000])
def test_a_file_that_is_cut_short_is_refused(tmp_path, lost):
    torch.save({"a": torch.ones(1000)}, file := tmp_path / "a.pt", _use_new_zipfile_serialization=False)
    file.write_bytes(file.read_bytes()[:-lost])
    with pytest.raises(pickle.UnpicklingError, match="truncated"):
        load_state_dict(file)
