from collections.abc import Iterator

import cv2
import numpy as np
import pytest
import torch
from torch.utils.flop_counter import FlopCounterMode

from faceloom.curation.flow import estimator as flow
from faceloom.curation.flow.camera import estimate_camera_motion, make_camera_flow
from faceloom.curation.flow.config import FlowConfig
from faceloom.curation.flow.estimator import FlowEstimator
from faceloom.curation.flow.foreground import compute_sample_flow, extract_foreground
from faceloom.curation.flow.pair_flow import iter_pair_flows
from faceloom.curation.flow.winograd import Winograd
from faceloom.errors import UserError
from tests import fetched
from tests.curation.flow.textures import texture


@pytest.fixture(autouse=True)
def _one_thread() -> Iterator[None]:
    before = torch.get_num_threads()
    torch.set_num_threads(1)
    yield
    torch.set_num_threads(before)


def estimator(model: str = "raft-small", **settings: object) -> FlowEstimator:
    config = FlowConfig.model_validate(
        {"model": model, "device": "cpu", "dtype": "fp32", "subtract_camera": False, **settings}
    )
    return FlowEstimator(config, fetched.model(model))


def moving(shifts: list[tuple[int, int]], height: int, width: int) -> np.ndarray:
    """A textured image that has moved by (dx, dy) px in each frame: uint8 [T, height, width, 3]."""
    margin = 40
    image = texture(height + 2 * margin, width + 2 * margin)
    return np.stack([image[margin - dy :, margin - dx :][:height, :width] for dx, dy in shifts])


@pytest.mark.parametrize("model", ["raft-small", "raft-large"])
def test_a_translated_image_gives_its_translation(model):
    frames = moving([(0, 0), (5, 3), (3, 6)], 240, 320)
    first, second = estimator(model).pairs(frames)
    inner = np.s_[32:-32, 32:-32]
    assert np.median(first[inner], axis=(0, 1)) == pytest.approx([5, 3], abs=0.2)
    assert np.median(second[inner], axis=(0, 1)) == pytest.approx([-2, 3], abs=0.2)


def test_flow_of_shrunk_frames_is_in_px_of_the_given_frames():
    frames = moving([(0, 0), (12, -8)], 250, 330)
    (field,) = estimator(scale=0.5).pairs(frames)
    assert field.shape == (250, 330, 2)
    assert field.dtype == np.float32
    assert np.median(field[32:-32, 32:-32], axis=(0, 1)) == pytest.approx([12, -8], abs=0.5)


def test_a_frame_smaller_than_rafts_minimum_is_padded_and_cut_back():
    (field,) = estimator(iterations=2).pairs(moving([(0, 0), (1, 0)], 90, 75))
    assert field.shape == (90, 75, 2)


@pytest.mark.parametrize("model", ["raft-small", "raft-large"])
def test_the_own_forward_pass_equals_torchvisions(model):
    subject = estimator(model, iterations=3, batch_pairs=2)
    frames = moving([(0, 0), (2, 1), (1, 3), (4, 4)], 128, 160)
    images = torch.from_numpy(frames).permute(0, 3, 1, 2).float() / 127.5 - 1
    with torch.inference_mode():
        expected = flow.load_raft(model, fetched.model(model))(images[:-1], images[1:], num_flow_updates=3)[-1]
    found = np.stack(list(subject.pairs(frames)))
    np.testing.assert_allclose(found, expected.permute(0, 2, 3, 1).numpy(), atol=1e-4)


@pytest.mark.parametrize(("model", "share"), [("raft-small", 0.85), ("raft-large", 0.5)])
def test_quick_gives_the_same_flow_with_fewer_multiplications(model, share, monkeypatch):
    monkeypatch.setattr(flow, "_QUICK_BATCH_PX", 2 * 144 * 136)
    frames = moving([(0, 0), (2, 1), (1, 3), (4, 4)], 144, 136)
    found, operations = [], []
    for subject in (estimator(model, iterations=2, batch_pairs=1, quick=quick) for quick in (True, False)):
        with FlopCounterMode(display=False) as counter:
            found.append(np.stack(list(subject.pairs(frames))))
        operations.append(counter.get_total_flops())
    np.testing.assert_allclose(*found, atol=1e-3)
    assert operations[0] < share * operations[1]


@pytest.mark.parametrize("kernel", [(3, 3), (1, 5), (5, 1)])
@pytest.mark.parametrize("shape", [(1, 4, 1, 2), (7, 4, 37, 48), (2, 4, 130, 101)])
def test_winograd_equals_a_direct_convolution(shape, kernel):
    random = torch.Generator().manual_seed(0)
    images, weight, bias = (torch.randn(each, generator=random) for each in (shape, (3, 4, *kernel), (3,)))
    expected = torch.nn.functional.conv2d(images, weight, bias, padding="same")
    np.testing.assert_allclose(Winograd(weight, bias)(images), expected, atol=1e-3)


def test_quick_changes_nothing_in_bfloat16():
    frames = moving([(0, 0), (2, 1)], 128, 128)
    flows = (next(estimator(iterations=1, dtype="bf16", quick=quick).pairs(frames)) for quick in (True, False))
    assert np.array_equal(*flows)


@pytest.mark.parametrize("every", [2, 3, 4])
def test_raft_on_some_frames_gives_each_pair_its_own_motion_also_where_that_turns(every):
    shifts = [(0, 0), (2, 0), (6, 2), (2, 0), (4, 0), (6, 0), (6, 0), (6, 3)]
    found = np.stack(list(estimator(iterations=6, every=every).pairs(moving(shifts, 125, 150))))
    assert found.shape == (7, 125, 150, 2)
    np.testing.assert_allclose(np.median(found[:, 24:-24, 24:-24], axis=(1, 2)), np.diff(shifts, axis=0), atol=0.3)


def test_raft_sees_every_second_frame_and_no_step_spans_two_latent_frames(monkeypatch):
    subject, seen = estimator(every=2), []

    def of_raft(frames):
        seen.extend(frames[:, 0, 0, 0].tolist())
        return torch.zeros(len(frames) - 1, *frames.shape[1:3], 2)

    monkeypatch.setattr(subject, "run_raft", of_raft)
    assert len(list(subject.pairs(np.arange(9, dtype=np.uint8).repeat(12 * 8 * 3).reshape(9, 12, 8, 3)))) == 8
    assert seen == [0, 1, 3, 5, 7, 8]


def test_the_refinement_goes_towards_fine_motion_that_raft_has_missed():
    image = cv2.cvtColor(texture(128, 160), cv2.COLOR_RGB2GRAY)
    greys = [cv2.warpAffine(image, np.array([[1, 0, 0.25 * at], [0, 1, 0]]), (160, 128)) for at in range(3)]
    for field in iter_pair_flows(np.zeros((128, 160, 2), np.float32), greys):
        assert 0.05 < np.median(field[16:-16, 16:-16, 0]) < 0.3


@pytest.mark.parametrize(("dtype", "px"), [("fp32", 1e-3), ("bf16", 0.1)])
@pytest.mark.parametrize("model", ["raft-small", "raft-large"])
def test_the_streamlined_network_computes_the_same(model, dtype, px):
    frames = moving([(0, 0), (2, 1)], 128, 160)
    (found,) = estimator(model, iterations=3, every=2, dtype=dtype).run_raft(frames)
    (expected,) = estimator(model, iterations=3).pairs(frames)
    assert np.abs(found.numpy() - expected).mean() < px


@pytest.mark.parametrize("settings", [{}, {"every": 2}, {"every": 4, "quick": True}])
def test_the_same_frames_give_the_same_bits(settings):
    frames = moving([(0, 0), (2, 1), (4, 1), (4, 2)], 128, 160)
    runs = [np.stack(list(estimator(iterations=4, **settings).pairs(frames))).tobytes() for _ in range(2)]
    assert runs[0] == runs[1]


def test_in_bfloat16_the_pooled_flow_stays_the_same(monkeypatch: pytest.MonkeyPatch):
    frames = moving([(0, 0), (3, -2)], 128, 160)
    frames[1, 40:88, 50:110] = moving([(9, 4)], 128, 160)[0][40:88, 50:110]  # a part that moves on its own
    monkeypatch.setattr(flow, "computes_bfloat16", lambda: True)
    short, full = estimator(iterations=4, dtype="auto"), estimator(iterations=4)
    assert (short.dtype, full.dtype) == ("bf16", "fp32")
    magnitudes = (torch.from_numpy(next(each.pairs(frames))).norm(dim=2) for each in (short, full))
    found, expected = (torch.nn.AvgPool2d(8)(extract_foreground(each)[0][None]).numpy() for each in magnitudes)
    assert 0 < np.abs(found - expected).max() < 0.5
    assert np.corrcoef(found.ravel(), expected.ravel())[0, 1] > 0.998


def test_float32_is_used_where_the_processor_lacks_bfloat16(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(flow, "computes_bfloat16", lambda: False)
    assert estimator(dtype="auto").dtype == "fp32"


def test_another_thread_count_than_the_configured_one_is_refused():
    subject = estimator(threads=2)
    with pytest.raises(RuntimeError, match=r"torch has 1 threads, but flow\.threads is 2"):
        next(subject.pairs(np.zeros((2, 128, 128, 3), np.uint8)))


def test_weights_of_the_other_size_are_refused_by_name():
    with pytest.raises(UserError, match=r"not the raft-large checkpoint.*faceloom models fetch raft-large"):
        flow.load_raft("raft-large", fetched.model("raft-small"))


SHAKE = [(0, 0), (7, -4), (-2, 3), (5, 8), (-3, 1)]


def film_head(wall: np.ndarray, shake: list[tuple[int, int]], side: int = 96) -> tuple[np.ndarray, np.ndarray]:
    """A square that sinks by 3 px a frame before ``wall`` [328, 472, 3]: frames with bars of 80 px, and its corners."""
    frames, corners = [], []
    for at, (dx, dy) in enumerate(shake):
        scene, left, top = wall.copy(), 236 - side // 2, 156 - side // 2 + 3 * at
        scene[top : top + side, left : left + side] = texture(side, side, seed=1) * (1, 0.4, 0.1)
        frames.append(np.pad(scene[20 + dy :, 20 + dx :][:288, :432], ((0, 0), (80, 80), (0, 0))))
        corners.append(np.array([[0], [side]]) + np.array([left + 60 - dx, top - 20 - dy]))
    return np.stack(frames), np.stack(corners)


def flow_of_head(frames: np.ndarray, corners: np.ndarray, **settings: object) -> np.ndarray:
    subject = estimator(**{"scale": 0.5, "iterations": 4, "every": 4, "coarse": True, **settings})
    return compute_sample_flow(frames, (80, 512), 5, subject, corners).flow[1].astype(np.float32)


@pytest.mark.parametrize(
    "settings", [{}, {"model": "raft-large", "every": 1, "coarse": False, "iterations": 12}], ids=["cpu", "gpu"]
)
def test_a_shaking_camera_leaves_only_the_heads_own_motion(settings):
    film = film_head(texture(328, 472), SHAKE)
    own, plain = (flow_of_head(*film, subtract_camera=subtract, **settings) for subtract in (True, False))
    head = np.s_[9:27, 28:46]
    assert own[14:21, 34:40].mean() == pytest.approx(3, abs=0.7)
    assert own[head].sum() / own.sum() > 0.6 > 2 * plain[head].sum() / plain.sum()


@pytest.mark.parametrize("scene", ["plain wall", "close-up", "tripod"])
def test_nothing_is_subtracted_unless_the_background_shows_motion(scene):
    wall = texture(328, 472) if scene == "tripod" else np.full((328, 472, 3), 20, np.uint8)
    frames, corners = film_head(wall, [(0, 0)] * 5, 300 if scene == "close-up" else 96)
    frames = np.clip(frames + np.random.default_rng(0).normal(0, 1.5, frames.shape), 0, 255).astype(np.uint8)
    np.testing.assert_array_equal(flow_of_head(frames, corners, subtract_camera=True), flow_of_head(frames, corners))


def test_coarse_flow_drops_motion_that_the_frames_do_not_show():
    wall, imagined = np.full((128, 160), 90, np.uint8), np.ones((128, 160, 2), np.float32)
    assert not np.any(list(iter_pair_flows(imagined, [wall] * 3, coarse=True)))


def test_the_camera_may_roll_and_zoom():
    before = texture(240, 360)[..., 0].copy()
    motion = cv2.getRotationMatrix2D((100, 80), 1.0, 1.02)
    after = cv2.warpAffine(before, motion, (360, 240), borderMode=cv2.BORDER_REFLECT)
    found = make_camera_flow(estimate_camera_motion(before, after, None), 240, 360, torch.device("cpu")).numpy()
    for x, y in ((0, 0), (180, 120), (359, 239)):
        assert found[y, x] == pytest.approx(motion @ (x, y, 1) - (x, y), abs=0.25)


def test_a_hand_before_a_plain_wall_is_not_the_camera():
    before = np.full((144, 216), 128, np.uint8)
    before[20:56, 4:40] = texture(36, 36)[..., 0]
    assert estimate_camera_motion(before, np.roll(before, 2, axis=0), None) is None


def test_bars_change_nothing_inside_the_content():
    content = moving([(i, 0) for i in range(5)], 128, 160)
    barred = np.zeros((5, 128, 320, 3), np.uint8)
    barred[:, :, 80:240] = content
    subject = estimator(iterations=2)
    plain = compute_sample_flow(content, (0, 160), 5, subject)
    padded = compute_sample_flow(barred, (80, 240), 5, subject)
    assert np.array_equal(padded.flow[:, :, 10:30], plain.flow)
    assert not padded.flow[:, :, :10].any()
    assert not padded.flow[:, :, 30:].any()
    assert np.array_equal(padded.pairs, plain.pairs)
    assert padded.p995 == plain.p995


@pytest.mark.parametrize("dtype", ["auto", "tf32"])
def test_a_gpu_convolves_on_tensor_cores_only_if_asked(dtype, monkeypatch):
    monkeypatch.setattr(flow, "torch_device", lambda *_: torch.device("meta"))
    subject, allowed = estimator(dtype=dtype, iterations=1), set()
    for module in subject._raft.modules():
        module.register_forward_pre_hook(lambda *_: allowed.add(torch.backends.cudnn.conv.fp32_precision == "tf32"))
    with pytest.raises(NotImplementedError, match="copy out of meta"):  # the finished flow
        next(subject.pairs(np.zeros((2, 128, 128, 3), np.uint8)))
    assert allowed == {dtype == "tf32"}


def test_a_cpu_has_no_tensor_cores_and_records_none():
    assert estimator(dtype="tf32").dtype == "fp32"


@pytest.mark.parametrize(("pairs", "by_cudnn"), [(12, True), (13, False)])
def test_cudnn_gets_no_batch_that_its_grid_sampler_refuses(pairs, by_cudnn, monkeypatch):
    sample, seen = torch.nn.functional.grid_sample, set()

    def watched(image, *more, **named):
        seen.add((len(image) < 65_536, torch.backends.cudnn.enabled))
        return sample(image, *more, **named)

    monkeypatch.setattr(torch.nn.functional, "grid_sample", watched)
    monkeypatch.setattr(flow, "torch_device", lambda *_: torch.device("meta"))
    with pytest.raises(NotImplementedError, match="copy out of meta"):
        next(estimator(batch_pairs=pairs, iterations=1).pairs(np.zeros((pairs + 1, 480, 720, 3), np.uint8)))
    assert seen == {(by_cudnn, by_cudnn)}
