"""Work out whose voice is heard at each moment, from the lips of everybody in the frame.

Each person is in one of four states: the lips rest, they move without a voice, they make a second voice, or they make
the main voice. A hidden Markov model over the joint states of all people weighs two kinds of evidence: whether the lips
move as in speech, and how well they match the audio. So the best match wins, and a moment borrows evidence from its
neighbours only until the speaker changes.

Terms used here:

- A *step* is 20 ms, the resolution of the features. A *moment* is 10 steps, and gets one decision.
- The *flutter* is the quick opening and closing of the lips: the distance of their gap from its running median.
- The *match* is a local correlation of lips and audio. It averages 0 for another person's voice.
- *Evidence* is a log-likelihood ratio, in nats or nats per second. *Costs* have the same units.

A :class:`LipSync` model projects lip and audio features, with its matrices ``lips`` and ``sound``, to K pairs of values
that have known ``correlations`` while a person speaks. Lips and audio may be offset, so the match is computed for D
delays, from -``MAX_STEPS`` to ``MAX_STEPS`` steps.
"""

import itertools
import math
from collections.abc import Sequence
from functools import reduce
from typing import NamedTuple

import numpy as np

from faceloom.curation.audio.lip_sync import (
    IN_SYNC_MS,
    MAX_STEPS,
    STEPS_PER_S,
    LipSync,
    lip_features,
    normalise_locally,
    sound_features,
)
from faceloom.curation.audio.sync_fit import speech_in_steps

_STEPS_PER_MOMENT = 10
MOMENT_S = _STEPS_PER_MOMENT / STEPS_PER_S
"""The duration of a moment, the time for which one decision is made."""

# A person's states: resting lips, moving lips without a voice, the second voice, and the main voice.
_REST, _MOUTHING, _SECOND, _MAIN = range(4)
_MAX_OTHER_PEOPLE = 3
"""How many other people are modelled. The number of joint states grows exponentially with it."""
_MIN_OVERLAP_PROBABILITY = 0.1
"""The probability of two voices above which two moving mouths count as overlapping speech."""
_MIN_SAME_PERSON_CORRELATION = 0.6
"""The correlation above which two mouths count as images of the same person."""
_MAX_FACE_DISTANCE_S = 0.3
"""The lips are unknown at times that are further than this from a frame in which the face was found."""

_MAIN_MATCH = 1.0
"""The expected match of the main speaker's lips."""
_SECOND_MATCH = 0.55
"""The expected match of a second speaker's lips."""
_MATCH_VARIANCE = 0.25
"""The assumed variance of the mean match over one second."""
_TALK_FLUTTER_CM = 0.016
"""The mean flutter above which lips count as talking, provided that they also open far."""
_FAINT_FLUTTER_CM = 0.012
"""The reference level for lips that do not open far: the further their mean flutter is below it, the stronger is the
evidence that they rest.
"""
_MAX_FLUTTER_CM = 0.07
"""The flutter is clipped to this value, so that one quick grimace does not count as many syllables."""
_CLEAR_TALK_RANGE_CM = 0.9
"""By how much the gap between the lips varies within a second of clear speech."""
_SYLLABLE_STEPS = 9
"""The radius of the running filter that separates the flutter. An opening of the lips that lasts longer is not flutter."""
_FLUTTER_RADIUS_STEPS = 20
"""The radius over which the flutter is averaged."""
_MIN_PRECISE_FACE_PX = 64
"""The landmarks of a face below this height are noisy, so its lips must move further to count."""
_SMALL_FACE_EXPONENT = 0.7
"""The exponent with which the lip motion of a smaller face is scaled down."""
_EVIDENCE_PER_LOG_FLUTTER = 6.0
"""The evidence for talking that each factor of e in the flutter adds."""
_MOTION_EVIDENCE_RANGE = (-10.0, 7.0)
"""The bounds of the evidence for talking. Unknown lips get the lower bound."""
_MAX_FAINT_EVIDENCE = -2.0
"""The highest evidence for talking that flutter alone can give, when the lips do not open far."""
_SECOND_VOICE_COST = 0.05
"""The cost of assuming a second voice."""
_OFF_SCREEN_COST = 3.0
"""The cost of assuming that speech comes from nobody in the frame."""
_OUT_OF_SYNC_COST = 3.0
"""The cost of a delay at which lips and audio are out of sync."""
_SEPARATE_DELAY_COST = 2.0
"""The cost of giving one person a different delay from the others."""
_TRANSITION_PROBABILITIES = np.array(
    [[0, 3e-5, 0.05, 0.03], [2e-4, 0, 5e-4, 0.02], [0.05, 5e-4, 0, 0.05], [0.03, 0.02, 0.05, 0]]
)
"""The probability that a person changes from the state of a row to that of a column within one moment. The diagonal is
filled in later. Lips that begin to move as in speech nearly always make a sound.
"""


class LipTrack(NamedTuple):
    """The lips of one person over time.

    Attributes:
        times_s: The time of each frame, ``[T]``.
        shape: The result of ``lip_shape`` or ``mouth_shape``, ``[T, M]`` in cm, with the gap between the lips first; NaN
            where the face is lost.
    """

    times_s: np.ndarray
    shape: np.ndarray
    face_px: float = math.inf
    """The typical height of the face; infinite if it is not known."""


class VoiceStates(NamedTuple):
    """What happens in each of N moments, from the point of view of one person.

    Each field is bool ``[N]``. Where the model is unsure, ``speaking``, ``listening`` and ``overlap`` are all False.
    """

    speech: np.ndarray
    """The audio has speech."""
    moving: np.ndarray
    """The person's lips move as in speech."""
    speaking: np.ndarray
    """The person's voice is heard."""
    listening: np.ndarray
    """Another voice is heard, but not the person's. A voice off screen counts only while the person's lips rest."""
    overlap: np.ndarray
    """The person speaks, and so does somebody else in the frame."""


def attribute_voices(
    own_lips: LipTrack,
    other_lips: Sequence[LipTrack],
    audio: np.ndarray,
    probabilities: np.ndarray,
    start_s: float,
    lip_sync: LipSync,
) -> VoiceStates:
    """Classify each moment of some audio by whether a person speaks, listens, or speaks together with somebody else.

    Args:
        own_lips: The lips of that person.
        other_lips: The lips of the other people in the frame. Only the most talkative ones are modelled.
        audio: Mono audio at 16 kHz, ``[N]``.
        probabilities: The speech detector's output for this audio.
        start_s: The time at which the audio begins, on the time axis of the lips.
    """
    audio_values = normalise_locally(sound_features(audio) @ lip_sync.sound)
    num_steps = len(audio_values)
    speech_fraction = _average_per_moment(speech_in_steps(probabilities, num_steps))

    # Collect the evidence for each person. The person of ``own_lips`` gets the index 0.
    other_evidence = [
        _compute_lip_evidence(lips, audio_values, start_s, lip_sync)
        for lips in other_lips
        if not _is_same_person(own_lips, lips, start_s, num_steps)
    ]

    # Rank the others by their positive evidence of lip motion, summed over the times with speech.
    most_talkative = sorted(other_evidence, key=lambda evidence: -np.maximum(evidence[0], 0) @ speech_fraction)[
        :_MAX_OTHER_PEOPLE
    ]
    motion, matches = map(
        np.stack, zip(_compute_lip_evidence(own_lips, audio_values, start_s, lip_sync), *most_talkative, strict=True)
    )

    # Keep each person's match at their own delay, ``[P, N]``.
    match = matches[np.arange(len(matches)), _choose_delays(motion, matches)]

    states, posterior = _compute_posterior(motion, match, speech_fraction)

    # Describe each joint state with masks. Multiplying the posterior by a mask gives its probability in each moment.
    has_voice = states >= _SECOND
    has_own_voice = has_voice[:, 0]
    has_other_voice = has_voice[:, 1:].any(axis=1)
    is_moving = states != _REST
    is_speech = speech_fraction > 0.5
    # The softer of two voices hardly matches its lips. So if two mouths move, a low probability of two voices is
    # enough.
    is_overlap = (posterior @ (is_moving[:, 0] & is_moving[:, 1:].any(axis=1)) > 0.5) & (
        posterior @ (has_own_voice & has_other_voice) > _MIN_OVERLAP_PROBABILITY
    )
    is_listening = (posterior @ (~has_own_voice & (has_other_voice | ~is_moving[:, 0])) > 0.5) & ~is_overlap
    return VoiceStates(
        is_speech,
        motion[0] > 0,
        is_speech & (posterior @ has_own_voice > 0.5),
        is_speech & is_listening,
        is_speech & is_overlap,
    )


def _is_same_person(first_lips: LipTrack, second_lips: LipTrack, start_s: float, num_steps: int) -> bool:
    """Return whether two mouths move alike in ``num_steps`` steps from ``start_s``, as a speaker and a screen behind
    the stage do.
    """
    step_times_s = start_s + np.arange(num_steps) / STEPS_PER_S
    quick_motions = []
    for lips in (first_lips, second_lips):
        has_face = np.isfinite(lips.shape[:, 0])
        if not has_face.any():
            return False
        gap = np.interp(step_times_s, lips.times_s[has_face], lips.shape[has_face, 0])
        quick_motions.append(
            np.clip(
                gap - _get_neighbourhoods(gap, _SYLLABLE_STEPS).mean(axis=-1), -2 * _MAX_FLUTTER_CM, 2 * _MAX_FLUTTER_CM
            )
        )
    # Require a second of clear motion, because short movements are too often alike by chance.
    if min(np.sum(np.abs(motion) > _MAX_FLUTTER_CM) for motion in quick_motions) < STEPS_PER_S:
        return False
    # Allow a shift of up to half a second, because a screen may lag.
    max_correlation = np.correlate(np.pad(quick_motions[0], STEPS_PER_S // 2), quick_motions[1]).max()
    return bool(
        max_correlation
        > _MIN_SAME_PERSON_CORRELATION * np.linalg.norm(quick_motions[0]) * np.linalg.norm(quick_motions[1])
    )


def _compute_lip_evidence(
    lips: LipTrack, audio_values: np.ndarray, start_s: float, lip_sync: LipSync
) -> tuple[np.ndarray, np.ndarray]:
    """Compute the evidence that one person speaks, for each of N moments.

    Args:
        audio_values: The projected and normalised audio features, ``[steps, K]``.
        start_s: The time of the first step.

    Returns:
        The evidence that the lips move as in speech, ``[N]``, and their match with the audio at each delay, ``[D, N]``.
    """
    num_steps = len(audio_values)
    step_times_s = start_s + np.arange(num_steps) / STEPS_PER_S
    is_usable = (step_times_s[0] - _MAX_FACE_DISTANCE_S <= lips.times_s) & (
        lips.times_s <= step_times_s[-1] + _MAX_FACE_DISTANCE_S
    )
    is_usable &= np.isfinite(lips.shape).all(axis=1)
    times_s = lips.times_s[is_usable]
    shape = lips.shape[is_usable]
    if not len(times_s):
        rest_evidence = _average_per_moment(np.full(num_steps, _MOTION_EVIDENCE_RANGE[0]))
        return rest_evidence, np.zeros((2 * MAX_STEPS + 1, len(rest_evidence)))

    # The lips are known in a step if a frame with the face lies within :data:`_MAX_FACE_DISTANCE_S` of it.
    is_known = np.searchsorted(times_s, step_times_s + _MAX_FACE_DISTANCE_S) > np.searchsorted(
        times_s, step_times_s - _MAX_FACE_DISTANCE_S
    )
    motion = np.where(
        is_known,
        _compute_motion_evidence(np.interp(step_times_s, times_s, shape[:, 0]), lips.face_px),
        _MOTION_EVIDENCE_RANGE[0],
    )

    # Correlate the projected lips with the audio at each delay, and give more weight to the more strongly correlated
    # pairs.
    r = lip_sync.correlations
    lip_values = (
        normalise_locally(lip_features(shape, times_s, start_s, num_steps) @ lip_sync.lips)
        * is_known[:, None]
        * (r / (1 - r**2))
    )
    lip_values = np.pad(lip_values, ((MAX_STEPS, MAX_STEPS), (0, 0)))
    matches = [(lip_values[shift : shift + num_steps] * audio_values).sum(axis=1) for shift in range(2 * MAX_STEPS + 1)]
    return _average_per_moment(motion), _average_per_moment(np.stack(matches))


def _compute_motion_evidence(gap_cm: np.ndarray, face_px: float) -> np.ndarray:
    """Return the evidence in each step that the lips move as in speech, from the gap between them, ``[steps]``.

    Args:
        face_px: The height of the face. The motion of a small face counts less.
    """
    gap_cm = gap_cm * min(1.0, face_px / _MIN_PRECISE_FACE_PX) ** _SMALL_FACE_EXPONENT
    # In speech, the lips open and close several times a second. A running median follows a smile or a yawn, but not
    # such quick motion.
    flutter = np.minimum(
        np.abs(gap_cm - np.median(_get_neighbourhoods(gap_cm, _SYLLABLE_STEPS), axis=-1)), _MAX_FLUTTER_CM
    )
    flutter = _get_neighbourhoods(flutter, _FLUTTER_RADIUS_STEPS).mean(axis=-1) + 1e-9
    # The landmarks of parted lips jitter by themselves, but do not move far. Neither do the lips of somebody who
    # mumbles. So flutter without a wide range leaves the decision to the match with the audio.
    range_factor = (
        np.minimum(np.ptp(_get_neighbourhoods(gap_cm, STEPS_PER_S // 2), axis=-1) / _CLEAR_TALK_RANGE_CM, 1) ** 2 + 1e-9
    )
    clear_evidence = _EVIDENCE_PER_LOG_FLUTTER * np.log(flutter * range_factor / _TALK_FLUTTER_CM)
    faint_evidence = np.minimum(_EVIDENCE_PER_LOG_FLUTTER * np.log(flutter / _FAINT_FLUTTER_CM), _MAX_FAINT_EVIDENCE)
    return np.asarray(np.clip(np.maximum(clear_evidence, faint_evidence), *_MOTION_EVIDENCE_RANGE))


def _choose_delays(motion: np.ndarray, matches: np.ndarray) -> np.ndarray:
    """Return the index of each person's delay between lips and audio, ``[P]``. All share one, unless a person clearly
    has another.

    Args:
        motion: The evidence that the lips move as in speech, ``[P, N]``.
        matches: The match at each delay, ``[P, D, N]``.
    """
    evidence = _compute_match_evidence(matches, _MAIN_MATCH) * (motion > 0)[:, None] * MOMENT_S
    # Only the times when a person speaks reveal their delay. Clip the local evidence at 0, so that other times do not
    # count against it.
    support = np.maximum(_get_neighbourhoods(evidence, round(1.5 / MOMENT_S)).mean(axis=-1), 0).sum(axis=-1)

    # Choose the delay that suits all people best, and then let each person deviate from it at a cost.
    delay_costs = _OUT_OF_SYNC_COST * (np.abs(np.arange(-MAX_STEPS, MAX_STEPS + 1)) * 1000 / STEPS_PER_S > IN_SYNC_MS)
    common_delay = (support.sum(axis=0) - delay_costs).argmax()
    return np.asarray(
        (support - (delay_costs + _SEPARATE_DELAY_COST) * (np.arange(len(delay_costs)) != common_delay)).argmax(axis=1)
    )


def _compute_posterior(
    motion: np.ndarray, match: np.ndarray, speech_fraction: np.ndarray
) -> tuple[np.ndarray, np.ndarray]:
    """Run the forward-backward algorithm over the joint states of P people in N moments.

    Args:
        motion: The evidence that each person's lips move as in speech, ``[P, N]``.
        match: The match of each person's lips with the audio, ``[P, N]``.
        speech_fraction: The fraction of each moment that has speech, ``[N]``.

    Returns:
        Each person's state in each of the S joint states, ``[S, P]``, and the probability of each joint state in each
        moment, ``[N, S]``.
    """
    num_people, num_moments = motion.shape
    states = np.array(list(itertools.product(range(4), repeat=num_people)))
    num_main_voices, num_second_voices = ((states == state).sum(axis=1) for state in (_MAIN, _SECOND))

    # Keep the joint states that have exactly one main voice, or no voice at all.
    is_possible = (num_main_voices == 1) | (num_main_voices + num_second_voices == 0)
    states = states[is_possible]
    has_no_speaker = num_main_voices[is_possible] == 0

    # People change their states independently, so the joint transition matrix is a Kronecker product.
    transitions = _TRANSITION_PROBABILITIES + np.diag(1 - _TRANSITION_PROBABILITIES.sum(axis=1))
    transitions = reduce(np.kron, [transitions] * num_people)[np.ix_(is_possible, is_possible)]

    # Compute the evidence for each state. Resting lips do not count against a speaker during a pause.
    talk_evidence = np.where(motion > 0, motion, motion * speech_fraction)
    state_evidence = np.stack(
        [
            np.zeros_like(motion),
            talk_evidence,
            talk_evidence + _compute_match_evidence(match, _SECOND_MATCH) - _SECOND_VOICE_COST,
            talk_evidence + _compute_match_evidence(match, _MAIN_MATCH),
        ]
    )

    # Sum the evidence over the people of each joint state, ``[N, S]``. It is per second, so it is multiplied by the
    # duration of a moment.
    evidence = (
        state_evidence[states, np.arange(num_people)].sum(axis=1).T
        - _OFF_SCREEN_COST * speech_fraction[:, None] * has_no_speaker
    )
    likelihoods = np.exp((evidence - evidence.max(axis=1, keepdims=True)) * MOMENT_S)

    # The forward pass.
    posterior = np.empty_like(likelihoods)
    prior = np.where(states == _MOUTHING, 0.2, 1.0).prod(axis=1)
    for moment in range(num_moments):
        forward = prior * likelihoods[moment]
        posterior[moment] = forward / forward.sum()
        prior = posterior[moment] @ transitions

    # The backward pass.
    backward = np.ones(len(states))
    for moment in reversed(range(num_moments)):
        posterior[moment] *= backward
        backward = transitions @ (backward * likelihoods[moment])
        backward /= backward.sum()
    return states, posterior / posterior.sum(axis=1, keepdims=True)


def _compute_match_evidence(match: np.ndarray, expected_match: float) -> np.ndarray:
    """Return the evidence that ``match`` comes from a voice with the mean ``expected_match``, rather than from chance
    with the mean 0.
    """
    return np.asarray((match - expected_match / 2) * expected_match / _MATCH_VARIANCE)


def _get_neighbourhoods(values: np.ndarray, radius: int) -> np.ndarray:
    """Return each entry of the last axis with ``radius`` neighbours on both sides, along a new last axis. The ends are
    mirrored.
    """
    padded = np.pad(values, [*[(0, 0)] * (values.ndim - 1), (radius, radius)], mode="symmetric")
    return np.lib.stride_tricks.sliding_window_view(padded, 2 * radius + 1, axis=-1)


def _average_per_moment(values: np.ndarray) -> np.ndarray:
    """Average the steps on the last axis over each moment. The last moment may have fewer steps."""
    first_steps = np.arange(0, values.shape[-1], _STEPS_PER_MOMENT)
    return np.asarray(
        np.add.reduceat(values.astype(float), first_steps, axis=-1) / np.diff([*first_steps, values.shape[-1]])
    )
