"""Finds speech in sound with the voice activity detector Silero, so that music and noise do not count."""

import zipfile
from collections.abc import Iterable, Iterator
from pathlib import Path

import numpy as np

SOUND_RATE = 16_000
"""Samples per second of the audio that measures get; one channel."""
SPEECH_FILE = "silero_vad"
"""The network, by its name in ``faceloom/weights/models.toml``."""
FRAME_S = 512 / SOUND_RATE
"""How long the pieces of sound are whose probability of speech the network gives."""
SPEECH = 0.5
"""The probability from which on a frame counts as speech."""

_FRAME, _BEFORE, _AFTER = 512, 64, 64  # samples of a frame, and what the network sees before it and mirrored after it
_AT_ONCE = 512  # frames
_HIDDEN = 128
# The convolutions after the spectrum: output channels, input channels, stride.
_CONVOLUTIONS = ((128, 129, 1), (64, 128, 2), (64, 64, 2), (128, 64, 1))


class SpeechFinder:
    """Silero's network for 16 kHz.

    It is computed here, because OpenCV reads its ONNX file only since version 5 and takes eight times as long, and PyTorch
    would cost each worker hundreds of MB.
    """

    def __init__(self, file: Path) -> None:
        # TorchScript is a zip, and these members are the tensors of the network in the order of its layers.
        with zipfile.ZipFile(file) as archive:
            folder = archive.namelist()[0].split("/")[0]
            tensors = (np.frombuffer(archive.read(f"{folder}/data/{i}"), np.float32) for i in range(2, 17))
            self._waves = next(tensors).reshape(2 * _CONVOLUTIONS[0][1], -1).T
            self._convolutions = [
                (next(tensors).reshape(out, -1).T, next(tensors), stride) for out, _, stride in _CONVOLUTIONS
            ]
            self._input = next(tensors).reshape(4 * _HIDDEN, _HIDDEN).T
            self._recurrence = np.ascontiguousarray(next(tensors).reshape(4 * _HIDDEN, _HIDDEN).T)
            self._bias = next(tensors) + next(tensors)
            self._weights, self._last_bias = next(tensors), next(tensors)

    def probabilities(self, sound: Iterable[np.ndarray]) -> np.ndarray:
        """The probability of speech in each frame of 32 ms, float32 ``[N]``.

        ``sound`` comes in blocks float32 ``[1, n]`` at 16 kHz. The last frame is filled up with silence.
        """
        state = np.zeros(_HIDDEN, np.float32), np.zeros(_HIDDEN, np.float32)
        before = np.zeros(_BEFORE, np.float32)
        found = []
        for samples in _frames(sound):
            # The network sees the end of the previous frame before each.
            context = np.concatenate([before, samples[:-_FRAME].reshape(-1, _FRAME)[:, -_BEFORE:].ravel()])
            before = samples[-_BEFORE:]
            frames = np.concatenate([context.reshape(-1, _BEFORE), samples.reshape(-1, _FRAME)], axis=1)
            probabilities, state = self._run(frames, state)
            found.append(probabilities)
        return np.concatenate(found) if found else np.zeros(0, np.float32)

    def _run(
        self, frames: np.ndarray, state: tuple[np.ndarray, np.ndarray]
    ) -> tuple[np.ndarray, tuple[np.ndarray, np.ndarray]]:
        mirrored = np.concatenate([frames, frames[:, -2 : -2 - _AFTER : -1]], axis=1)
        waves = np.lib.stride_tricks.sliding_window_view(mirrored, len(self._waves), axis=1)[
            :, :: len(self._waves) // 2
        ]
        real, imaginary = np.split(waves @ self._waves, 2, axis=2)
        values = np.hypot(real, imaginary)  # [N, time, channels]
        for weights, bias, stride in self._convolutions:
            padded = np.pad(values, ((0, 0), (1, 1), (0, 0)))
            seen = np.lib.stride_tricks.sliding_window_view(padded, 3, axis=1)[:, ::stride]
            values = np.maximum(seen.reshape(*seen.shape[:2], -1) @ weights + bias, 0)
        driven = values[:, 0] @ self._input + self._bias
        hidden, cell = state
        given = np.empty((len(driven), _HIDDEN), np.float32)
        for i, drive in enumerate(driven):
            gates = drive + hidden @ self._recurrence
            opened = _sigmoid(gates)
            cell = opened[_HIDDEN : 2 * _HIDDEN] * cell + opened[:_HIDDEN] * np.tanh(gates[2 * _HIDDEN : 3 * _HIDDEN])
            hidden = given[i] = opened[3 * _HIDDEN :] * np.tanh(cell)
        return _sigmoid(np.maximum(given, 0) @ self._weights + self._last_bias), (hidden, cell)


def _frames(sound: Iterable[np.ndarray]) -> Iterator[np.ndarray]:
    """The ``sound`` in arrays of up to :data:`_AT_ONCE` whole frames."""
    waiting: list[np.ndarray] = []
    count = 0
    most = _AT_ONCE * _FRAME
    for block in sound:
        waiting.append(block[0])
        count += block.shape[1]
        if count >= most:
            samples = np.concatenate(waiting)
            whole = count // most * most
            yield from np.split(samples[:whole], count // most)
            waiting = [samples[whole:]]
            count = count - whole
    if count:
        yield np.concatenate([*waiting, np.zeros(-count % _FRAME, np.float32)])


def _sigmoid(values: np.ndarray) -> np.ndarray:
    return np.asarray(1 / (1 + np.exp(-values)))
