"""Detect speech with the voice activity detector Silero, which ignores music and noise.

The model consists of a short-time Fourier transform, four convolutions and an LSTM. It predicts one probability for
each *frame* of 32 ms.
"""

import zipfile
from collections.abc import Iterable, Iterator
from pathlib import Path

import numpy as np

SOUND_RATE = 16_000
"""The sample rate in Hz of the mono audio that the speech detector and the other audio analyses get."""
SPEECH_FILE = "silero_vad"
"""The name of the model in ``faceloom/weights/models.toml``."""
FRAME_S = 512 / SOUND_RATE
"""The duration of the audio frames for which the model predicts a probability of speech."""
SPEECH = 0.5
"""The probability from which a frame counts as speech."""

_FRAME_SAMPLES = 512
"""The length of one frame."""
_CONTEXT_SAMPLES = 64
"""How much of the previous frame the model sees before each frame."""
_MIRRORED_SAMPLES = 64
"""How much reflection padding is added after each frame."""
_BATCH_FRAMES = 512
_HIDDEN_SIZE = 128
_CONVOLUTIONS = ((128, 129, 1), (64, 128, 2), (64, 64, 2), (128, 64, 1))
"""The output channels, input channels and stride of each convolution after the Fourier transform."""


class SpeechFinder:
    """Silero's model for audio at 16 kHz, implemented in NumPy.

    OpenCV reads its ONNX file only from version 5 on and takes eight times as long, and PyTorch would cost each worker
    hundreds of MB.

    Args:
        file: The model's TorchScript file.
    """

    def __init__(self, file: Path) -> None:
        # A TorchScript file is a zip archive. These members hold the model's tensors, in the order of its layers.
        with zipfile.ZipFile(file) as archive:
            folder = archive.namelist()[0].split("/")[0]
            tensors = (np.frombuffer(archive.read(f"{folder}/data/{i}"), np.float32) for i in range(2, 17))
            self._fourier_basis = next(tensors).reshape(2 * _CONVOLUTIONS[0][1], -1).T
            self._convolutions = [
                (next(tensors).reshape(out, -1).T, next(tensors), stride) for out, _, stride in _CONVOLUTIONS
            ]
            self._input_weights = next(tensors).reshape(4 * _HIDDEN_SIZE, _HIDDEN_SIZE).T
            self._recurrent_weights = np.ascontiguousarray(next(tensors).reshape(4 * _HIDDEN_SIZE, _HIDDEN_SIZE).T)
            self._lstm_bias = next(tensors) + next(tensors)
            self._output_weights = next(tensors)
            self._output_bias = next(tensors)

    def probabilities(self, sound: Iterable[np.ndarray]) -> np.ndarray:
        """Return the probability of speech in each frame of 32 ms, as float32 ``[N]``.

        Args:
            sound: Blocks of float32 ``[1, n]`` at 16 kHz. The last frame is padded with silence.
        """
        state = np.zeros(_HIDDEN_SIZE, np.float32), np.zeros(_HIDDEN_SIZE, np.float32)
        previous_tail = np.zeros(_CONTEXT_SAMPLES, np.float32)
        batch_probabilities = []
        for samples in _iter_batches(sound):
            # The model expects each frame to be preceded by the end of the previous one.
            context = np.concatenate(
                [previous_tail, samples[:-_FRAME_SAMPLES].reshape(-1, _FRAME_SAMPLES)[:, -_CONTEXT_SAMPLES:].ravel()]
            )
            previous_tail = samples[-_CONTEXT_SAMPLES:]
            frames = np.concatenate(
                [context.reshape(-1, _CONTEXT_SAMPLES), samples.reshape(-1, _FRAME_SAMPLES)], axis=1
            )
            probabilities, state = self._run(frames, state)
            batch_probabilities.append(probabilities)
        return np.concatenate(batch_probabilities) if batch_probabilities else np.zeros(0, np.float32)

    def _run(
        self, frames: np.ndarray, state: tuple[np.ndarray, np.ndarray]
    ) -> tuple[np.ndarray, tuple[np.ndarray, np.ndarray]]:
        """Run the model on consecutive frames, and return their probabilities of speech and the new state.

        Args:
            frames: ``[N, 576]``, each frame with its preceding context.
            state: The hidden state and the cell state of the LSTM.
        """
        # Compute the magnitude spectra of windows that overlap by half, as a product with the model's Fourier basis.
        mirrored = np.concatenate([frames, frames[:, -2 : -2 - _MIRRORED_SAMPLES : -1]], axis=1)
        windows = np.lib.stride_tricks.sliding_window_view(mirrored, len(self._fourier_basis), axis=1)[
            :, :: len(self._fourier_basis) // 2
        ]
        real, imaginary = np.split(windows @ self._fourier_basis, 2, axis=2)
        values = np.hypot(real, imaginary)  # [N, time, channels]

        # Apply each convolution, of width 3, as a matrix product. The strides leave one time step per frame.
        for weights, bias, stride in self._convolutions:
            padded = np.pad(values, ((0, 0), (1, 1), (0, 0)))
            patches = np.lib.stride_tricks.sliding_window_view(padded, 3, axis=1)[:, ::stride]
            values = np.maximum(patches.reshape(*patches.shape[:2], -1) @ weights + bias, 0)

        # Run the LSTM. Its gates are in PyTorch's order: input, forget, cell, output.
        gate_inputs = values[:, 0] @ self._input_weights + self._lstm_bias
        hidden, cell = state
        outputs = np.empty((len(gate_inputs), _HIDDEN_SIZE), np.float32)
        for i, gate_input in enumerate(gate_inputs):
            gates = gate_input + hidden @ self._recurrent_weights
            gate_values = _sigmoid(gates)
            cell = gate_values[_HIDDEN_SIZE : 2 * _HIDDEN_SIZE] * cell + gate_values[:_HIDDEN_SIZE] * np.tanh(
                gates[2 * _HIDDEN_SIZE : 3 * _HIDDEN_SIZE]
            )
            hidden = outputs[i] = gate_values[3 * _HIDDEN_SIZE :] * np.tanh(cell)
        return _sigmoid(np.maximum(outputs, 0) @ self._output_weights + self._output_bias), (hidden, cell)


def _iter_batches(blocks: Iterable[np.ndarray]) -> Iterator[np.ndarray]:
    """Regroup blocks of audio into flat arrays of up to :data:`_BATCH_FRAMES` whole frames, and pad the last frame with
    silence.
    """
    pending_blocks: list[np.ndarray] = []
    num_pending = 0
    batch_samples = _BATCH_FRAMES * _FRAME_SAMPLES
    for block in blocks:
        pending_blocks.append(block[0])
        num_pending += block.shape[1]
        if num_pending >= batch_samples:
            samples = np.concatenate(pending_blocks)
            num_usable = num_pending // batch_samples * batch_samples
            yield from np.split(samples[:num_usable], num_pending // batch_samples)
            pending_blocks = [samples[num_usable:]]
            num_pending = num_pending - num_usable
    if num_pending:
        yield np.concatenate([*pending_blocks, np.zeros(-num_pending % _FRAME_SAMPLES, np.float32)])


def _sigmoid(values: np.ndarray) -> np.ndarray:
    """Apply the logistic function to each value."""
    return np.asarray(1 / (1 + np.exp(-values)))
