"""SyncNet's arithmetic, with made-up weights that have the names and shapes of the published ones."""

import re
from pathlib import Path

import cv2
import numpy as np
import pytest
import torch
from torch import nn

from faceloom.curation.audio.syncnet import SyncNet, find_best_delay
from faceloom.curation.audio.syncnet_input import cepstrum, face_picture, face_places
from faceloom.errors import UserError

SHAPES = {
    "netcnnlip": {
        0: (96, 3, 5, 7, 7),
        4: (256, 96, 1, 5, 5),
        8: (256, 256, 1, 3, 3),
        11: (256, 256, 1, 3, 3),
        14: (256, 256, 1, 3, 3),
        18: (512, 256, 1, 6, 6),
    },
    "netcnnaud": {
        0: (64, 1, 3, 3),
        4: (192, 64, 3, 3),
        8: (384, 192, 3, 3),
        11: (256, 384, 3, 3),
        14: (256, 256, 3, 3),
        18: (512, 256, 5, 4),
    },
    "netfclip": {0: (512, 512), 3: (1024, 512)},
    "netfcaud": {0: (512, 512), 3: (1024, 512)},
}


@pytest.fixture(scope="module")
def weights() -> dict[str, torch.Tensor]:
    random = torch.Generator().manual_seed(0)
    made = {}
    for part, shapes in SHAPES.items():
        for place, shape in shapes.items():
            inputs = np.prod(shape[1:])
            made[f"{part}.{place}.weight"] = torch.randn(shape, generator=random) * (2 / inputs) ** 0.5
            made[f"{part}.{place}.bias"] = torch.randn(shape[0], generator=random) / 10
            if shape[0] != 1024:
                for name in ("weight", "bias", "running_mean", "running_var"):
                    low = 0.5 if name in ("weight", "running_var") else -0.1
                    made[f"{part}.{place + 1}.{name}"] = torch.rand(shape[0], generator=random) + low
                made[f"{part}.{place + 1}.num_batches_tracked"] = torch.tensor(1)
    # So that lips are nearer to sound than to silence.
    made["netfclip.3.bias"] = made["netfcaud.3.bias"] = torch.randn(1024, generator=random) * 300
    return made


@pytest.fixture(scope="module")
def file(weights: dict[str, torch.Tensor], tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("syncnet") / "syncnet_v2.model"
    torch.save(weights, path, _use_new_zipfile_serialization=False)  # the published file is as old as that format
    return path


def layer_by_layer(weights: dict[str, torch.Tensor], part: str, values: torch.Tensor) -> torch.Tensor:
    """The embeddings by PyTorch's own layers, three-dimensional and with their normalisation."""

    def apply(layer: nn.Module, name: str) -> None:
        nonlocal values
        own = {key: weights[f"{name}.{key}"] for key in layer.state_dict()}
        layer.load_state_dict(own)
        values = layer.eval()(values)

    lip = part == "lip"
    strides = {0: (1, 2, 2), 4: (1, 2, 2)} if lip else {}
    paddings = {0: 0, 18: 0} | ({4: (0, 1, 1), 8: (0, 1, 1), 11: (0, 1, 1), 14: (0, 1, 1)} if lip else {0: 1})
    pools = (
        {0: nn.MaxPool3d((1, 3, 3), (1, 2, 2)), 4: nn.MaxPool3d((1, 3, 3), (1, 2, 2), (0, 1, 1))}
        | {14: nn.MaxPool3d((1, 3, 3), (1, 2, 2))}
        if lip
        else {4: nn.MaxPool2d(3, (1, 2)), 14: nn.MaxPool2d(3, 2)}
    )
    convolution, normalisation = (nn.Conv3d, nn.BatchNorm3d) if lip else (nn.Conv2d, nn.BatchNorm2d)
    for place, (out, into, *kernel) in SHAPES[f"netcnn{part}"].items():
        layer = convolution(into, out, tuple(kernel), strides.get(place, 1), paddings.get(place, 1))
        apply(layer, f"netcnn{part}.{place}")
        apply(normalisation(out), f"netcnn{part}.{place + 1}")
        values = pools.get(place, nn.Identity())(values.relu())
    values = values.flatten(1)
    apply(nn.Linear(512, 512), f"netfc{part}.0")
    apply(nn.BatchNorm1d(512), f"netfc{part}.1")
    values = values.relu()
    apply(nn.Linear(512, 1024), f"netfc{part}.3")
    return values


def test_pictures_and_sound_are_compared_as_by_the_published_network(
    file: Path, weights: dict[str, torch.Tensor]
) -> None:
    random = np.random.default_rng(0)
    colours = random.integers(0, 256, (8, 1, 1, 3))
    faces = (colours * random.random((8, 224, 224, 1))).astype(np.uint8)
    sound = random.normal(0, 0.1, 8 * 640).astype(np.float32)
    pictures, pieces = torch.from_numpy(faces).float().permute(3, 0, 1, 2), torch.from_numpy(cepstrum(sound)).T
    with torch.inference_mode():
        seen = layer_by_layer(weights, "lip", torch.stack([pictures[:, i : i + 5] for i in range(3)]))
        heard = layer_by_layer(weights, "aud", torch.stack([pieces[None, :, 4 * i : 4 * i + 20] for i in range(3)]))
    expected = find_best_delay(seen.numpy(), heard.numpy())
    assert expected.gain > 1
    assert SyncNet(file).delay(iter(faces), sound) == pytest.approx(expected, rel=1e-4)


def test_lips_that_come_later_than_the_sound_have_a_delay_above_0() -> None:
    heard = np.random.default_rng(0).normal(size=(60, 1024))
    found = find_best_delay(np.roll(heard, 3, axis=0)[3:], heard[3:])
    assert found.offset_ms == 120
    # Strangers are the square root of 2 · 1024 apart. Three of the 57 meet the silence before the sound instead.
    assert found.gain == pytest.approx(2048**0.5 - 3 / 57 * 1024**0.5, rel=0.05)


def test_the_cepstrum_is_that_of_python_speech_features() -> None:
    """The numbers are from its version 0.6."""
    t = np.arange(1600)
    samples = np.round(8000 * np.sin(2 * np.pi * t * (300 + t / 4) / 16000))
    samples[1200:] = 0
    found = cepstrum((samples / 32768).astype(np.float32))
    assert found[[0, 4, 7], :5] == pytest.approx(
        np.array(
            [
                [18.895, 22.321, 5.703, -11.105, -25.732],
                [20.031, 24.837, -7.622, -31.459, -31.379],
                [18.814, 4.097, -24.645, -35.191, -21.681],
            ]
        ),
        abs=2e-3,
    )
    assert found[[0, 4, 7], 12] == pytest.approx([8.183, -4.849, 6.646], abs=2e-3)


def test_a_face_is_cut_out_as_a_square_with_grey_around_the_frame() -> None:
    frame = cv2.GaussianBlur(np.random.default_rng(0).integers(0, 256, (300, 400, 3), dtype=np.uint8), (0, 0), 3)
    around = np.pad(frame, ((200, 200), (200, 200), (0, 0)), constant_values=110)
    expected = cv2.resize(around[200 + 100 : 200 + 350, 200 - 25 : 200 + 225], (224, 224))[..., ::-1]
    assert np.abs(face_picture(frame, 100, 225, 250).astype(int) - expected).max() <= 2


def test_the_square_follows_the_face_but_not_a_single_slip() -> None:
    boxes = np.tile([100.0, 50.0, 180.0, 150.0], (40, 1))
    boxes[20] += 60
    places = face_places(boxes)
    assert np.ptp(places, axis=0).max() == 0
    x, y, side = places[0]
    assert x == 140
    assert 100 < y < 125  # more of the neck than of the hair
    assert 140 < side < 180


@pytest.mark.parametrize(
    ("stored", "reason"),
    [
        ({}, "tensor netcnnlip.0.weight of shape [96, 3, 5, 7, 7]"),
        ({"netcnnlip.0.weight": torch.full((96, 3, 5, 7, 7), torch.nan)}, "no finite tensor netcnnlip.0.weight"),
        ({"netcnnlip.0.weight": torch.ones(96, 3, 5, 7, 7), "netcnnlip.0.bias": torch.ones(64)}, "netcnnlip.0.bias"),
        ([torch.ones(3)], "no finite tensor netcnnlip.0.weight"),
        (nn.Linear(1, 1), "Weights only load failed"),  # it would run code from the file
    ],
)
def test_a_file_without_its_weights_is_refused_with_the_reason(tmp_path: Path, stored: object, reason: str) -> None:
    path = tmp_path / "other.model"
    torch.save(stored, path)
    with pytest.raises(UserError, match=re.escape(reason)) as refused:
        SyncNet(path)
    assert str(refused.value).startswith(f"sound.syncnet: {path} does not contain SyncNet's weights")
