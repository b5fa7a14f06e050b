"""Fits a :class:`faceloom.curation._audio.lip_sync.LipSync` to people who talk, without labels."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from faceloom.curation._audio.lip_sync import STEPS_PER_S, LipSync
from faceloom.curation._audio.speech import FRAME_S, SPEECH

_PAIRS = 8
_RIDGE = 0.1  # relative to the mean variance
_TRIED_STEPS = (-20, -10, 10, 20)
_FOUND_MS = 80
_FULL_WEIGHT_STEPS = 10 * STEPS_PER_S  # a longer talk counts as if it had so many


@dataclass(frozen=True, eq=False)
class Talk:
    """A person who talks: the features ``lips[N, L]`` and ``sound[N, S]``, and in which steps there is ``speech[N]``."""

    lips: np.ndarray
    sound: np.ndarray
    speech: np.ndarray

    @property
    def speech_s(self) -> float:
        """How long speech is heard, in seconds."""
        return float(self.speech.sum()) / STEPS_PER_S

    def delayed(self, steps: int) -> "Talk":
        """The same talk, with lips that come later by so many ``steps``."""
        last = len(self.speech) - abs(steps)
        early = max(0, -steps)
        late = max(0, steps)
        return Talk(self.lips[early : early + last], self.sound[late : late + last], self.speech[late : late + last])


def fit(talks: Sequence[Talk]) -> LipSync:
    """The fit to ``talks``, nearly all of which must be in sync.

    It is made twice. For the second time, each talk is moved by the delay that the first fit finds in it.
    """
    first = _fitted([(talk, 0) for talk in talks])
    delays = (first.delay(talk.lips, talk.sound).offset_ms for talk in talks)
    return _fitted([(talk, round(ms / 1000 * STEPS_PER_S)) for talk, ms in zip(talks, delays, strict=True)])


def found_share(sync: LipSync, talks: Sequence[Talk]) -> float:
    """The share of known delays that ``sync`` finds in ``talks`` that are in sync, to within 80 ms."""
    errors = [
        sync.delay((moved := talk.delayed(steps)).lips, moved.sound).offset_ms - steps * 1000 / STEPS_PER_S
        for talk in talks
        for steps in _TRIED_STEPS
    ]
    return float(np.mean(np.abs(errors) <= _FOUND_MS))


def speech_in_steps(probabilities: np.ndarray, steps: int) -> np.ndarray:
    """Whether speech is heard in each step; bool ``[steps]``. ``probabilities[N]`` come from a ``SpeechFinder``."""
    at = (np.arange(steps) / STEPS_PER_S / FRAME_S).astype(int)
    return np.asarray(probabilities[np.minimum(at, len(probabilities) - 1)] >= SPEECH)


def _fitted(talks: list[tuple[Talk, int]]) -> LipSync:
    lips_size = talks[0][0].lips.shape[1]
    sound_size = talks[0][0].sound.shape[1]
    both = np.zeros((lips_size + sound_size,) * 2)
    weight = 0.0
    for talk, delay in talks:
        steps = len(talk.speech)
        seen = slice(max(0, delay), steps + min(0, delay))
        heard = slice(max(0, -delay), steps - max(0, delay))
        values = np.concatenate([talk.lips[seen], talk.sound[heard]], axis=1)[talk.speech[heard]]
        counted = min(len(values), _FULL_WEIGHT_STEPS)
        both += values.T @ values * counted / max(1, len(values))
        weight += counted
    both /= weight
    lips = slice(None, lips_size)
    sound = slice(lips_size, None)
    from_lips = _whitening(both[lips, lips])
    from_sound = _whitening(both[sound, sound])
    left, correlations, right = np.linalg.svd(from_lips @ both[lips, sound] @ from_sound)
    return LipSync(from_lips @ left[:, :_PAIRS], from_sound @ right[:_PAIRS].T, correlations[:_PAIRS])


def _whitening(covariance: np.ndarray) -> np.ndarray:
    """The symmetric matrix that makes data with this ``covariance`` uncorrelated, but for a ridge."""
    size = len(covariance)
    variances, axes = np.linalg.eigh(covariance + _RIDGE * np.trace(covariance) / size * np.eye(size))
    return np.asarray(axes / np.sqrt(variances) @ axes.T)
