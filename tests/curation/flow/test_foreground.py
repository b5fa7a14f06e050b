"""The reduction of a sample's flow, against NumPy and OpenCV."""

import cv2
import numpy as np
import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st

from faceloom.curation.extraction.own_networks import CustomFlowEstimator
from faceloom.curation.flow.config import FlowConfig
from faceloom.curation.flow.foreground import compute_sample_flow, extract_foreground, group_49_to_13


def subtract_frames(before, after):
    """Flow as a function of the frames, without a network."""
    return np.abs(after[..., :2].astype(np.float32) - before[..., :2]) / 8


def make_estimator(network=subtract_frames, **settings):
    return CustomFlowEstimator(FlowConfig(subtract_camera=False, threads=torch.get_num_threads(), **settings), network)


def make_noise(*shape):
    return np.random.default_rng(0).integers(0, 256, (*shape, 3), np.uint8)


def test_foreground_keeps_what_exceeds_the_mean():
    F, stats = extract_foreground(torch.tensor([[0.0, 1, 2], [3, 4, 8]]))
    assert F.tolist() == [[0, 0, 0], [0, 4, 8]]
    assert stats.tolist() == pytest.approx([3, 6, np.percentile([0, 0, 0, 0, 4, 8], 99.5), 8])


@pytest.mark.parametrize("shape", [(1, 1), (8, 8), (480, 720)])
def test_a_uniform_field_has_no_foreground(shape):
    F, stats = extract_foreground(torch.full(shape, 0.1))
    assert not F.any()
    assert not stats[1:].any()


@given(st.lists(st.floats(0, 100, width=32), min_size=48, max_size=48))
def test_grouping_equals_a_slow_loop_over_the_frames_of_each_latent(values):
    frame_of_pair = dict(enumerate(values))
    frame_of_pair[48] = frame_of_pair[47]
    slow = [frame_of_pair[0]]
    for k in range(1, 13):
        frames = range(4 * k - 3, 4 * k + 1)
        slow.append(sum(frame_of_pair[f] for f in frames) / 4)
    pooled = np.array(values, np.float32).reshape(48, 1, 1)
    assert group_49_to_13(pooled)[:, 0, 0] == pytest.approx(slow, rel=1e-5)


def test_the_flow_has_the_shapes_and_types_of_a_sample():
    result = compute_sample_flow(make_noise(49, 480, 720), (0, 720), 49, make_estimator(scale=0.25, coarse=True))
    assert (result.flow.shape, result.flow.dtype) == ((13, 60, 90), np.float16)
    assert (result.pairs.shape, result.pairs.dtype) == ((48, 4), np.float32)


@pytest.mark.parametrize("num_valid", [9, 4, 2])
@pytest.mark.parametrize(("scale", "coarse"), [(1.0, False), (0.4, False), (0.4, True)])
def test_cells_and_statistics_equal_those_of_numpy(scale, coarse, num_valid):
    """The content's edges divide cells, and the frames after ``num_valid`` must count for nothing."""
    flows = []

    def remember(before, after):
        flows.append(subtract_frames(before, after))
        return flows[-1]

    estimator = make_estimator(remember, scale=scale, coarse=coarse)
    result = compute_sample_flow(make_noise(9, 48, 72), (5, 62), num_valid, estimator)

    foregrounds = []
    stats = np.zeros((8, 4))
    pixels = np.zeros((8, 48, 72))
    for index, flow in enumerate(flows):
        scaled = flow.astype(np.float64) * (57 / flow.shape[1], 48 / len(flow))
        magnitude = np.linalg.norm(scaled if coarse else cv2.resize(scaled, (57, 48)), axis=2)
        foregrounds.append(F := np.where(magnitude > magnitude.mean(), magnitude, 0))
        stats[index] = magnitude.mean(), F[F > 0].mean(), np.percentile(F, 99.5), F.max()
        pixels[index, :, 5:62] = cv2.resize(F, (57, 48))
    assert len(flows) == num_valid - 1
    np.testing.assert_allclose(result.pairs, stats, rtol=1e-5)
    assert result.p995 == pytest.approx(np.percentile(foregrounds, 99.5), rel=1e-5)
    np.testing.assert_allclose(result.flow, group_49_to_13(pixels.reshape(8, 6, 8, 9, 8).mean((2, 4))), rtol=1e-3)


def test_the_callers_autocast_changes_nothing():
    frames = make_noise(5, 16, 24)
    expected = compute_sample_flow(frames, (0, 24), 5, make_estimator(scale=0.5))
    with torch.autocast("cpu", torch.bfloat16):
        assert np.array_equal(compute_sample_flow(frames, (0, 24), 5, make_estimator(scale=0.5)).flow, expected.flow)


@pytest.mark.parametrize(("height", "content", "cause"), [(16, (8, 32), r"columns 8\.\.32"), (20, (0, 24), "20×24")])
def test_content_outside_the_frame_and_partial_cells_are_refused(height, content, cause):
    with pytest.raises(ValueError, match=cause):
        compute_sample_flow(np.zeros((5, height, 24, 3), np.uint8), content, 5, make_estimator())
