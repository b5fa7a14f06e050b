"""Videos and landmarks of made-up talkers, and a stand-in for the speech detector."""

from pathlib import Path
from typing import Any

import numpy as np

from faceloom.curation.audio.lip_sync import LipSync
from faceloom.curation.audio.speech import SOUND_RATE
from faceloom.curation.measure.sound import SoundTools
from tests.curation.talkers import FPS, Talker
from tests.landmarks.synthetic import HEAD, photograph
from tests.videos import numbered, write

WIDTH, HEIGHT = 640, 480
POSE = np.eye(4, dtype=np.float32)
POSE[2, 3] = -50


class LoudIsSpeech:
    """Takes every frame of sound for speech that is not silent."""

    def probabilities(self, blocks: Any) -> np.ndarray:
        sound = np.concatenate([np.zeros(0), *(block[0] for block in blocks)])
        frames = sound[: len(sound) // 512 * 512].reshape(-1, 512)
        return (frames.std(axis=1) > 1e-3).astype(np.float32)


TOOLS = SoundTools(LoudIsSpeech(), LipSync.read())  # type: ignore[arg-type]


def face(lips: np.ndarray) -> np.ndarray:
    """The landmarks of a face with the measures ``lips[3]``: gap, width of the mouth, nose to chin."""
    head = HEAD.copy()
    gap, width, chin = lips
    head[[13, 14]] = [[0, -3, 6], [0, -3 - gap, 6]]
    head[[78, 308]] = [[-width / 2, -3, 5], [width / 2, -3, 5]]
    head[[1, 152]] = [[0, 1, 5], [0, 1 - chin, 5]]
    return photograph(head, POSE, WIDTH, HEIGHT)


def video(path: Path, someone: Talker, sound: np.ndarray | None, **how: Any) -> Path:
    frames = [numbered(i % 40) for i in range(len(someone.times_s))]
    return write(path, frames, rate=round(FPS), sound=sound, sound_rate=SOUND_RATE, **how)
