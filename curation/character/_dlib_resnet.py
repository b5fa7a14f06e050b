"""dlib's face recognition network, a ResNet of 29 layers, read from its own file and run with NumPy.

Face workers do not import PyTorch, and dlib itself would need a compiler. Each convolution is one product of matrices.
"""

import math
from dataclasses import dataclass
from pathlib import Path

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

DLIB_FILE = "dlib-resnet"
"""Its name in ``faceloom/weights/models.toml``."""

_BLOCKS = 14


class DlibResnet:
    """The network in ``file``, which must be the pinned one."""

    def __init__(self, file: Path) -> None:
        stream = _Stream(file.read_bytes())
        stream.go_to("input_rgb_image_sized")
        self._mean = np.array([stream.real() for _ in "rgb"], np.float32)
        self._stem = _Convolution.read(stream)
        self._blocks = [(_Convolution.read(stream), _Convolution.read(stream)) for _ in range(_BLOCKS)]
        stream.go_to("fc_2")
        outputs, inputs = stream.integers(2)
        self._last = stream.tensor().reshape(inputs, outputs)

    def __call__(self, chip: np.ndarray) -> np.ndarray:
        """The embedding of an aligned face (uint8 RGB ``[150, 150, 3]``): float32 ``[128]``. Its length is not 1."""
        x = np.maximum(self._stem((chip - self._mean) / np.float32(256)), 0)
        x = np.maximum(np.maximum(x[:-2:2], x[1:-1:2]), x[2::2])
        x = np.maximum(np.maximum(x[:, :-2:2], x[:, 1:-1:2]), x[:, 2::2])
        for first, second in self._blocks:
            y = second(np.maximum(first(x), 0))
            if first.stride == 2:
                x = (x[:-1:2, :-1:2] + x[:-1:2, 1::2] + x[1::2, :-1:2] + x[1::2, 1::2]) / np.float32(4)
                # The shortcut may have more cells than the branch, and fewer channels. dlib pads both with zeros.
                shape = np.maximum(x.shape, y.shape)
                x, y = (np.pad(each, [(0, more) for more in shape - each.shape]) for each in (x, y))
            x = np.maximum(x + y, 0)
        return np.asarray(x.mean(axis=(0, 1)) @ self._last, np.float32)


class _Stream:
    """Reads what dlib has serialised. Each layer begins with its name, and they come in the order of computing."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0

    def go_to(self, name: str) -> None:
        """Skip to the fields of the next layer with this ``name``."""
        mark = bytes([1, len(name)]) + name.encode()
        self._at = self._data.index(mark, self._at) + len(mark)

    def integers(self, count: int) -> list[int]:
        """Each has a byte with its sign and its number of bytes, and then those, the lowest first."""
        found = []
        for _ in range(count):
            control = self._data[self._at]
            start = self._at + 1
            self._at = start + (control & 0x0F)
            size = int.from_bytes(self._data[start : self._at], "little")
            found.append(-size if control & 0x80 else size)
        return found

    def real(self) -> float:
        mantissa, exponent = self.integers(2)
        return math.ldexp(mantissa, exponent)

    def tensor(self) -> np.ndarray:
        """Flat float32."""
        _version, *shape = self.integers(5)
        values = np.frombuffer(self._data, "<f4", math.prod(shape), self._at)
        self._at += values.nbytes
        return values.astype(np.float32)


@dataclass(frozen=True)
class _Convolution:
    """With the affine layer after it folded in. ``weights`` is ``[side · side · inputs, outputs]``."""

    weights: np.ndarray
    bias: np.ndarray
    side: int
    stride: int
    padding: int

    @classmethod
    def read(cls, stream: _Stream) -> "_Convolution":
        stream.go_to("con_4")
        values = stream.tensor()
        outputs, side, _, stride, _, padding, _ = stream.integers(7)
        stream.go_to("affine_")
        scale, shift = stream.tensor().reshape(2, outputs)
        filters = values[:-outputs].reshape(outputs, -1, side, side).transpose(2, 3, 1, 0).reshape(-1, outputs)
        return cls(np.ascontiguousarray(filters * scale), values[-outputs:] * scale + shift, side, stride, padding)

    def __call__(self, x: np.ndarray) -> np.ndarray:
        """From float32 ``[H, W, inputs]`` to ``[h, w, outputs]``."""
        if pad := self.padding:
            padded = np.zeros((x.shape[0] + 2 * pad, x.shape[1] + 2 * pad, x.shape[2]), np.float32)
            padded[pad:-pad, pad:-pad] = x
            x = padded
        patches = sliding_window_view(x, (self.side, self.side, x.shape[2]))[:: self.stride, :: self.stride]
        y = patches.reshape(-1, len(self.weights)) @ self.weights
        y += self.bias
        return np.asarray(y.reshape(*patches.shape[:2], -1))
