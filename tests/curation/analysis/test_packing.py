"""Packed arrays come back to the last bit."""

import hashlib

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.extra.numpy import array_shapes, arrays

from faceloom.curation.analysis.store.packing import PACKED_ARRAY_TYPE, pack_array, round_to, unpack_array


def restore(values, axes):
    return unpack_array(pa.array([pack_array(values, axes)], PACKED_ARRAY_TYPE)[0].as_py())


@given(
    arrays(st.sampled_from(["uint8", "float32"]), array_shapes(min_dims=2, min_side=0)),
    st.sampled_from([(), (0,), (0, 1)]),
)
def test_any_array_comes_back(values, axes):
    back = restore(values, axes)
    assert (back.dtype, back.shape, back.tobytes()) == (values.dtype, values.shape, values.tobytes())


@pytest.mark.parametrize("lost", [[], [0, 7, 8]])
def test_a_rounded_mesh_is_small_also_where_the_face_was_lost(lost):
    random = np.random.default_rng(0)
    points = (random.normal(0, 0.01, (478, 3)) + random.normal(0, 0.01, (50, 1, 3))).astype(np.float32)
    points[lost] = -np.nan
    rounded = round_to(points, 2**-12)
    np.testing.assert_allclose(rounded, points, atol=2**-13)
    assert restore(rounded, (0, 1)).tobytes() == rounded.tobytes()
    assert sum(map(len, pack_array(rounded, (0, 1))["planes"])) < points.nbytes / 8


def test_the_order_of_a_stored_mesh_stays():
    numbers = np.arange(478 * 3).astype(np.uint8)
    cell = {"dtype": "uint8", "shape": [1, 478, 3], "axes": [1], "step": None, "planes": [pa.compress(numbers, "zstd")]}
    assert hashlib.sha256(unpack_array(cell).tobytes()).hexdigest()[:16] == "c1fa390bf01d05e7"
