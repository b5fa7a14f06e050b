"""Detect speech with the voice activity detector Silero, which ignores music and noise.

The model predicts one probability for each *frame* of 32 ms.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path

import numpy as np

from faceloom.weights.onnx import open_session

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
_BATCH_FRAMES = 512
_STATE_SHAPE = (1, 1, 128)
"""The shape of the hidden state and of the cell state of the model's LSTM."""


class SpeechFinder:
    """Silero's model for audio at 16 kHz.

    Args:
        file: The ONNX file of the variant that takes a sequence of frames.
    """

    def __init__(self, file: Path) -> None:
        self._session = open_session(file)

    def probabilities(self, sound: Iterable[np.ndarray]) -> np.ndarray:
        """Return the probability of speech in each frame of 32 ms, as float32 ``[N]``.

        Args:
            sound: Blocks of float32 ``[1, n]`` at 16 kHz. The last frame is padded with silence.
        """
        hidden = np.zeros(_STATE_SHAPE, np.float32)
        cell = np.zeros(_STATE_SHAPE, np.float32)
        previous_tail = np.zeros((1, _CONTEXT_SAMPLES), np.float32)
        batch_probabilities = []
        for samples in _iter_batches(sound):
            # The model expects each frame to be preceded by the end of the previous one.
            frames = samples.reshape(-1, _FRAME_SAMPLES)
            tails = np.concatenate([previous_tail, frames[:, -_CONTEXT_SAMPLES:]])
            previous_tail = tails[-1:]
            probabilities, hidden, cell = self._session.run(
                ["speech_probs", "hn", "cn"],
                {"input": np.concatenate([tails[:-1], frames], axis=1, dtype=np.float32), "h": hidden, "c": cell},
            )
            batch_probabilities.append(probabilities)
        return np.concatenate(batch_probabilities) if batch_probabilities else np.zeros(0, np.float32)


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
