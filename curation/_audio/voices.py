"""Tells whose voice is heard at each moment, from the lips of everybody in the picture.

Each person is in one of four states: the lips rest, they move without a voice, they make a second voice, or the main one.
A hidden Markov model over all people weighs how the lips move, and how well they match the audio. So the best match wins,
and a moment borrows evidence from its neighbours only until the turn changes.
"""

import itertools
import math
from collections.abc import Sequence
from functools import reduce
from typing import NamedTuple

import numpy as np

from faceloom.curation._audio.lip_sync import (
    IN_SYNC_MS,
    MOST_STEPS,
    STEPS_PER_S,
    LipSync,
    lip_features,
    sound_features,
)
from faceloom.curation._audio.sync_fit import speech_in_steps

_STEPS = 10
MOMENT_S = _STEPS / STEPS_PER_S
"""The time for which one decision is made."""

_REST, _MOUTHING, _SECOND, _MAIN = range(4)
_MOST_OTHERS = 3  # the states of all people multiply
_DOUBT = 0.1  # the probability from which on two moving mouths count as two voices
_ALIKE = 0.6  # the correlation from which on two mouths are pictures of one
_GAP_S = 0.3  # further from a frame with the face, nothing is known of the lips

# The match is a local correlation of lips and audio. It averages 0 for another person's voice.
_MAIN_MATCH = 1.0
_SECOND_MATCH = 0.55
_MATCH_VARIANCE = 0.25  # assumed for its mean over a second
_SLOW_STEPS = 45  # on each side, for the mean that is taken away first
_LEAST_POWER = 0.1  # keeps noise from being scaled up
_TALK_CM, _FAINT_CM = 0.016, 0.012  # the mean flutter of the lips in talk, and that below which they rest
_MOST_CM = 0.07  # so that one quick grimace does not count as many syllables
_WIDE_CM = 0.9  # by which the gap between the lips changes within a second of clear talk
_SYLLABLE_STEPS = 9  # an opening of the lips that lasts longer is no flutter
_FLUTTER_STEPS = 20  # on each side, for its mean
_SHARP_PX, _NOISE_POWER = 64, 0.7  # the landmarks of a smaller face are noisy, so its lips must move further
# All that follows is in nats, or nats per second.
_MOTION, _MOST_MOTION = 6.0, (-10.0, 7.0)  # for each factor e in the flutter
_FAINT = -2.0  # the most for lips that flutter, but do not open far
_SECOND_COST, _UNSEEN_COST = 0.05, 3.0  # of a second voice, and of speech that comes from nobody in the picture
_FAR_COST, _OWN_DELAY_COST = 3.0, 2.0  # of a delay that is out of sync, and of another one than the other people have
_CHANGES = np.array([[0, 3e-5, 0.05, 0.03], [2e-4, 0, 5e-4, 0.02], [0.05, 5e-4, 0, 0.05], [0.03, 0.02, 0.05, 0]])
"""How likely a person goes from the state of a row to that of a column within a moment. Lips that
begin to move as in talk nearly always make a sound."""


class LipTrack(NamedTuple):
    """One person's ``shape[T, 3]`` from :func:`lip_shape` at ``times_s[T]``; NaN where the face is lost."""

    times_s: np.ndarray
    shape: np.ndarray
    face_px: float = math.inf
    """The usual height of the face, if it is known."""


class VoiceStates(NamedTuple):
    """What goes on in each moment, as one person sees it; bool ``[N]`` each. Where unsure, the last three are False."""

    speech: np.ndarray
    moving: np.ndarray
    """The person's lips move as in talk."""
    speaking: np.ndarray
    listening: np.ndarray
    """Another voice is heard, but not the person's. A voice off screen counts only while the person's lips rest."""
    overlap: np.ndarray
    """The person speaks, and so does another one in the picture."""


def attribute_voices(
    own: LipTrack,
    others: Sequence[LipTrack],
    sound: np.ndarray,
    probabilities: np.ndarray,
    start_s: float,
    fit: LipSync,
) -> VoiceStates:
    """The moments of ``sound[N]``, which is at 16 kHz and begins at ``start_s``. ``probabilities`` are those of speech."""
    heard = _levelled(sound_features(sound) @ fit.sound)
    steps = len(heard)
    speech = _moments(speech_in_steps(probabilities, steps))
    seen = [_evidence(lips, heard, start_s, fit) for lips in others if not _same_person(own, lips, start_s, steps)]
    talkative = sorted(seen, key=lambda each: -np.maximum(each[0], 0) @ speech)[:_MOST_OTHERS]
    motion, matches = map(np.stack, zip(_evidence(own, heard, start_s, fit), *talkative, strict=True))
    match = matches[np.arange(len(matches)), _delays(motion, matches)]

    states, likely = _posterior(motion, match, speech)
    voiced = states >= _SECOND
    mine = voiced[:, 0]
    theirs = voiced[:, 1:].any(axis=1)
    moving = states != _REST
    spoken = speech > 0.5
    # The softer of two voices hardly matches its lips. So if two mouths move, a doubt is enough.
    overlap = (likely @ (moving[:, 0] & moving[:, 1:].any(axis=1)) > 0.5) & (likely @ (mine & theirs) > _DOUBT)
    listening = (likely @ (~mine & (theirs | ~moving[:, 0])) > 0.5) & ~overlap
    return VoiceStates(spoken, motion[0] > 0, spoken & (likely @ mine > 0.5), spoken & listening, spoken & overlap)


def _same_person(one: LipTrack, other: LipTrack, start_s: float, steps: int) -> bool:
    """Whether the lips move alike in these ``steps``, as do those of a speaker and of the screen behind the stage."""
    at_s = start_s + np.arange(steps) / STEPS_PER_S
    quick = []
    for lips in (one, other):
        found = np.isfinite(lips.shape[:, 0])
        if not found.any():
            return False
        gap = np.interp(at_s, lips.times_s[found], lips.shape[found, 0])
        quick.append(np.clip(gap - _around(gap, _SYLLABLE_STEPS).mean(axis=-1), -2 * _MOST_CM, 2 * _MOST_CM))
    # A short movement is too often alike by chance.
    if min(np.sum(np.abs(each) > _MOST_CM) for each in quick) < STEPS_PER_S:
        return False
    shared = np.correlate(np.pad(quick[0], STEPS_PER_S // 2), quick[1]).max()  # a screen may be late
    return bool(shared > _ALIKE * np.linalg.norm(quick[0]) * np.linalg.norm(quick[1]))


def _evidence(lips: LipTrack, heard: np.ndarray, start_s: float, fit: LipSync) -> tuple[np.ndarray, np.ndarray]:
    """For each moment, the evidence ``[N]`` that the lips move as in talk, and their match at each delay, ``[D, N]``."""
    steps = len(heard)
    at_s = start_s + np.arange(steps) / STEPS_PER_S
    near = (at_s[0] - _GAP_S <= lips.times_s) & (lips.times_s <= at_s[-1] + _GAP_S)
    near &= np.isfinite(lips.shape).all(axis=1)
    times_s = lips.times_s[near]
    shape = lips.shape[near]
    if not len(times_s):
        rests = _moments(np.full(steps, _MOST_MOTION[0]))
        return rests, np.zeros((2 * MOST_STEPS + 1, len(rests)))
    known = np.searchsorted(times_s, at_s + _GAP_S) > np.searchsorted(times_s, at_s - _GAP_S)
    motion = np.where(known, _motion(np.interp(at_s, times_s, shape[:, 0]), lips.face_px), _MOST_MOTION[0])

    r = fit.correlations
    moved = _levelled(lip_features(shape, times_s, start_s, steps) @ fit.lips) * known[:, None] * (r / (1 - r**2))
    moved = np.pad(moved, ((MOST_STEPS, MOST_STEPS), (0, 0)))
    matches = [(moved[first : first + steps] * heard).sum(axis=1) for first in range(2 * MOST_STEPS + 1)]
    return _moments(motion), _moments(np.stack(matches))


def _motion(gap: np.ndarray, face_px: float) -> np.ndarray:
    """The evidence in each step that lips with this ``gap[steps]`` move as in talk."""
    gap = gap * min(1.0, face_px / _SHARP_PX) ** _NOISE_POWER
    # In talk the lips open and close several times a second. A running median follows a smile or a yawn, but not that.
    flutter = np.minimum(np.abs(gap - np.median(_around(gap, _SYLLABLE_STEPS), axis=-1)), _MOST_CM)
    flutter = _around(flutter, _FLUTTER_STEPS).mean(axis=-1) + 1e-9
    # The landmarks of parted lips flutter by themselves, but do not go far. Neither do the lips of somebody who mumbles,
    # so a flutter alone leaves the decision to the match.
    far = np.minimum(np.ptp(_around(gap, STEPS_PER_S // 2), axis=-1) / _WIDE_CM, 1) ** 2 + 1e-9
    clear = _MOTION * np.log(flutter * far / _TALK_CM)
    faint = np.minimum(_MOTION * np.log(flutter / _FAINT_CM), _FAINT)
    return np.asarray(np.clip(np.maximum(clear, faint), *_MOST_MOTION))


def _delays(motion: np.ndarray, matches: np.ndarray) -> np.ndarray:
    """Which delay of ``matches[P, D, N]`` each person has. It is the same for all, unless a person clearly has another."""
    evidence = _for_voice(matches, _MAIN_MATCH) * (motion > 0)[:, None] * MOMENT_S
    # Only a person's own turns tell the delay, so other stretches must not count against it.
    support = np.maximum(_around(evidence, round(1.5 / MOMENT_S)).mean(axis=-1), 0).sum(axis=-1)
    far = _FAR_COST * (np.abs(np.arange(-MOST_STEPS, MOST_STEPS + 1)) * 1000 / STEPS_PER_S > IN_SYNC_MS)
    common = (support.sum(axis=0) - far).argmax()
    return np.asarray((support - (far + _OWN_DELAY_COST) * (np.arange(len(far)) != common)).argmax(axis=1))


def _posterior(motion: np.ndarray, match: np.ndarray, speech: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """The joint states ``[S, P]``, and how likely each is in each moment, ``[N, S]``. The first two are ``[P, N]``."""
    people, moments = motion.shape
    states = np.array(list(itertools.product(range(4), repeat=people)))
    mains, seconds = ((states == state).sum(axis=1) for state in (_MAIN, _SECOND))
    possible = (mains == 1) | (mains + seconds == 0)
    states, unseen = states[possible], mains[possible] == 0
    changes = _CHANGES + np.diag(1 - _CHANGES.sum(axis=1))
    changes = reduce(np.kron, [changes] * people)[np.ix_(possible, possible)]

    talks = np.where(motion > 0, motion, motion * speech)  # in a pause, the lips of a speaker may rest too
    each = np.stack(
        [
            np.zeros_like(motion),
            talks,
            talks + _for_voice(match, _SECOND_MATCH) - _SECOND_COST,
            talks + _for_voice(match, _MAIN_MATCH),
        ]
    )
    evidence = each[states, np.arange(people)].sum(axis=1).T - _UNSEEN_COST * speech[:, None] * unseen
    fits = np.exp((evidence - evidence.max(axis=1, keepdims=True)) * MOMENT_S)

    likely = np.empty_like(fits)
    before = np.where(states == _MOUTHING, 0.2, 1.0).prod(axis=1)
    for moment in range(moments):
        now = before * fits[moment]
        likely[moment] = now / now.sum()
        before = likely[moment] @ changes
    after = np.ones(len(states))
    for moment in reversed(range(moments)):
        likely[moment] *= after
        after = changes @ (after * fits[moment])
        after /= after.sum()
    return states, likely / likely.sum(axis=1, keepdims=True)


def _for_voice(match: np.ndarray, usual: float) -> np.ndarray:
    """The evidence that a ``match`` comes from a voice whose match is ``usual``, and not from chance."""
    return np.asarray((match - usual / 2) * usual / _MATCH_VARIANCE)


def _levelled(values: np.ndarray) -> np.ndarray:
    """``values[steps, K]`` at the same level in each second, so that a soft talker counts as much as a loud one."""
    # What lasts longer than some words belongs to the person, or to the turn.
    values = values - _around(values.T, _SLOW_STEPS).mean(axis=-1).T
    power = _around((values**2).mean(axis=1), STEPS_PER_S // 2).mean(axis=-1)
    return np.asarray(np.clip(values / np.sqrt(power + _LEAST_POWER)[:, None], -2, 2))


def _around(values: np.ndarray, reach: int) -> np.ndarray:
    """Each entry of the last axis with ``reach`` neighbours on both sides, on a new last axis."""
    padded = np.pad(values, [*[(0, 0)] * (values.ndim - 1), (reach, reach)], mode="symmetric")
    return np.lib.stride_tricks.sliding_window_view(padded, 2 * reach + 1, axis=-1)


def _moments(values: np.ndarray) -> np.ndarray:
    """The mean of each moment, from steps on the last axis."""
    firsts = np.arange(0, values.shape[-1], _STEPS)
    return np.asarray(np.add.reduceat(values.astype(float), firsts, axis=-1) / np.diff([*firsts, values.shape[-1]]))
