"""Run dlib's face recognition model, a ResNet of 29 layers, with NumPy. The weights are read from dlib's own file format.

NumPy is used because the worker processes that analyse faces do not import PyTorch, and dlib itself would need a
compiler. Each convolution is computed as one matrix product.
"""

import math
from dataclasses import dataclass
from pathlib import Path

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

DLIB_FILE = "dlib-resnet"
"""The model's name in ``faceloom/weights/models.toml``."""

_NUM_RESIDUAL_BLOCKS = 14


class DlibResnet:
    """dlib's face recognition model. ``file`` must be the version that is pinned in ``faceloom/weights/models.toml``."""

    def __init__(self, file: Path) -> None:
        stream = _DlibFileReader(file.read_bytes())
        stream.go_to("input_rgb_image_sized")
        self._mean = np.array([stream.real() for _ in "rgb"], np.float32)
        self._stem = _Convolution.read(stream)
        self._blocks = [(_Convolution.read(stream), _Convolution.read(stream)) for _ in range(_NUM_RESIDUAL_BLOCKS)]
        stream.go_to("fc_2")
        num_outputs, num_inputs = stream.integers(2)
        self._projection = stream.tensor().reshape(num_inputs, num_outputs)

    def __call__(self, chip: np.ndarray) -> np.ndarray:
        """Return the unnormalised embedding of an aligned face (uint8 RGB ``[150, 150, 3]``) as float32 ``[128]``."""
        x = np.maximum(self._stem((chip - self._mean) / np.float32(256)), 0)

        # Apply 3 × 3 max pooling with stride 2, first over the rows and then over the columns.
        x = np.maximum(np.maximum(x[:-2:2], x[1:-1:2]), x[2::2])
        x = np.maximum(np.maximum(x[:, :-2:2], x[:, 1:-1:2]), x[:, 2::2])

        for conv1, conv2 in self._blocks:
            y = conv2(np.maximum(conv1(x), 0))
            if conv1.stride == 2:
                x = (x[:-1:2, :-1:2] + x[:-1:2, 1::2] + x[1::2, :-1:2] + x[1::2, 1::2]) / np.float32(4)
                # The average-pooled shortcut may have more rows and columns than the branch, and fewer channels. dlib
                # pads both with zeros.
                shape = np.maximum(x.shape, y.shape)
                x, y = (np.pad(features, [(0, padding) for padding in shape - features.shape]) for features in (x, y))
            x = np.maximum(x + y, 0)
        return np.asarray(x.mean(axis=(0, 1)) @ self._projection, np.float32)


class _DlibFileReader:
    """A reader of dlib's serialisation format. Each layer begins with its name, and layers are stored in execution order."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._offset = 0

    def go_to(self, name: str) -> None:
        """Skip to the fields of the next layer that is called ``name``."""
        marker = bytes([1, len(name)]) + name.encode()
        self._offset = self._data.index(marker, self._offset) + len(marker)

    def integers(self, count: int) -> list[int]:
        """Read ``count`` integers. Each has a control byte with its sign and length, and then its little-endian bytes."""
        values = []
        for _ in range(count):
            control = self._data[self._offset]
            start = self._offset + 1
            self._offset = start + (control & 0x0F)
            magnitude = int.from_bytes(self._data[start : self._offset], "little")
            values.append(-magnitude if control & 0x80 else magnitude)
        return values

    def real(self) -> float:
        """Read a floating-point number, which is stored as an integer mantissa and a binary exponent."""
        mantissa, exponent = self.integers(2)
        return math.ldexp(mantissa, exponent)

    def tensor(self) -> np.ndarray:
        """Read a tensor, and return it as a flat float32 array."""
        _version, *shape = self.integers(5)
        values = np.frombuffer(self._data, "<f4", math.prod(shape), self._offset)
        self._offset += values.nbytes
        return values.astype(np.float32)


@dataclass(frozen=True)
class _Convolution:
    """A convolution layer, with the affine layer that follows it folded in.

    Attributes:
        weights: The filters, ``[side · side · input channels, output channels]``.
        side: The width and height of the kernel.
    """

    weights: np.ndarray
    bias: np.ndarray
    side: int
    stride: int
    padding: int

    @classmethod
    def read(cls, stream: _DlibFileReader) -> "_Convolution":
        """Read the next convolution layer and the affine layer after it."""
        stream.go_to("con_4")

        # The tensor holds the filters and then one bias per output. Kernel size, stride and padding are each stored for
        # both axes, and only the first value is used.
        values = stream.tensor()
        num_outputs, side, _, stride, _, padding, _ = stream.integers(7)
        stream.go_to("affine_")
        scale, shift = stream.tensor().reshape(2, num_outputs)
        filters = (
            values[:-num_outputs].reshape(num_outputs, -1, side, side).transpose(2, 3, 1, 0).reshape(-1, num_outputs)
        )
        return cls(np.ascontiguousarray(filters * scale), values[-num_outputs:] * scale + shift, side, stride, padding)

    def __call__(self, x: np.ndarray) -> np.ndarray:
        """Convolve float32 ``[H, W, input channels]``, and return ``[h, w, output channels]``."""
        if pad := self.padding:
            padded = np.zeros((x.shape[0] + 2 * pad, x.shape[1] + 2 * pad, x.shape[2]), np.float32)
            padded[pad:-pad, pad:-pad] = x
            x = padded
        patches = sliding_window_view(x, (self.side, self.side, x.shape[2]))[:: self.stride, :: self.stride]
        y = patches.reshape(-1, len(self.weights)) @ self.weights
        y += self.bias
        return np.asarray(y.reshape(*patches.shape[:2], -1))
