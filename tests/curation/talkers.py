"""Somebody who talks, made up: lips that open for each syllable, and a voice that is as loud as they are open."""

from typing import NamedTuple

import numpy as np

from faceloom.curation.audio.speech import SOUND_RATE

FPS = 12.0


class Talker(NamedTuple):
    """``lips[T, 3]`` in cm, as ``lip_shape`` gives them, at ``times_s[T]``; and ``sound[1, N]`` from time 0 on."""

    lips: np.ndarray
    times_s: np.ndarray
    sound: np.ndarray


def talker(seconds: float, delay_ms: float = 0.0, seed: int = 0) -> Talker:
    """A talker whose lips come later than the sound by ``delay_ms``."""
    random = np.random.default_rng(seed)
    syllables_s = np.cumsum(random.uniform(0.18, 0.4, int(seconds * 4) + 8)) - 1
    lengths_s, sizes = random.uniform(0.06, 0.1, len(syllables_s)), random.uniform(0.4, 1, len(syllables_s))

    def opened(at_s: np.ndarray) -> np.ndarray:
        return np.exp(-(((at_s[:, None] - syllables_s) / lengths_s) ** 2)) @ sizes

    times_s = np.arange(round(seconds * FPS)) / FPS
    gap = opened(times_s - delay_ms / 1000)
    lips = np.stack([0.1 + 1.2 * gap, 5 - 0.3 * gap, 11 + 0.9 * gap], axis=1)
    at_s = np.arange(round(seconds * SOUND_RATE)) / SOUND_RATE
    voice = sum(np.sin(2 * np.pi * 130 * k * at_s) / (1 + ((k * 130 - 700) / 400) ** 2) for k in range(1, 12))
    loudness = np.interp(at_s, at_s[::100], opened(at_s[::100]))
    sound = 0.1 * loudness * voice + random.normal(0, 0.002, len(at_s))
    return Talker(lips, times_s, sound.astype(np.float32)[None])
