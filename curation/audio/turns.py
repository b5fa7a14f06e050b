"""Find out who speaks when in a shot.

Time is divided into *moments* of 0.2 s. They are classified lazily, in cached chunks, so only the audio near the
requested times is analysed. A person's *turn* lasts until another voice is heard.

The result, :class:`VoiceStates`, has five masks with one value per moment. Two of them show another voice:
``listening`` (it is heard without the person's) and ``overlap`` (the person and somebody else in the frame both speak).
"""

import itertools
import math
from collections.abc import Callable, Sequence

import numpy as np

from faceloom.curation.audio.lip_sync import LipSync
from faceloom.curation.audio.roles import MAX_LISTENING_S, MAX_OVERLAP_S
from faceloom.curation.audio.speech import SpeechFinder
from faceloom.curation.audio.stored_turns import StoredTurns, Turn, TurnState
from faceloom.curation.audio.voices import MOMENT_S, LipTrack, VoiceStates, attribute_voices

_CHUNK_MOMENTS = 60
"""The number of moments that are classified together."""
_CONTEXT_MOMENTS = 30
"""The number of moments on each side of a chunk that are analysed with it, as context."""
_TURN_END_MOMENTS = 3
"""How many consecutive moments with another voice end a person's turn."""


class SpeakerTurns:
    """Who speaks in each moment from ``start_s`` to ``stop_s``, from the point of view of one person.

    Args:
        own_lips: The lips of that person.
        other_lips: The lips of the other people in the frame.
        read: ``read(start_s, duration_s)`` returns the audio as float32 ``[1, N]`` at 16 kHz, or None if there is none.
        finder: The speech detector.
        fit: The model that compares lips with audio.
    """

    def __init__(
        self,
        own_lips: LipTrack,
        other_lips: Sequence[LipTrack],
        read: Callable[[float, float], np.ndarray | None],
        start_s: float,
        stop_s: float,
        finder: SpeechFinder,
        fit: LipSync,
    ) -> None:
        self._own_lips = own_lips
        self._other_lips = other_lips
        self._read = read
        self._finder = finder
        self._start_s = start_s
        self._stop_s = stop_s
        self._fit = fit
        self._num_moments = max(1, round((stop_s - start_s) / MOMENT_S))
        self._chunk_cache: dict[int, np.ndarray | None] = {}

    def between(self, start_s: float, stop_s: float) -> VoiceStates | None:
        """Return the states of the moments in a time span, at least one, or None if their audio is missing or cannot be
        decoded.
        """
        first_moment = self._find_first_moment(start_s)
        end_moment = max(self._time_to_moment(stop_s), first_moment + 1)

        # ``_chunk_cache`` caches the result of :meth:`_classify_chunk` by the index of the chunk.
        chunks = []
        for chunk_index in range(first_moment // _CHUNK_MOMENTS, math.ceil(end_moment / _CHUNK_MOMENTS)):
            if chunk_index not in self._chunk_cache:
                self._chunk_cache[chunk_index] = self._classify_chunk(chunk_index * _CHUNK_MOMENTS)
            if (chunk := self._chunk_cache[chunk_index]) is None:
                return None
            chunks.append(chunk)
        return VoiceStates(
            *np.concatenate(chunks, axis=1)[:, first_moment % _CHUNK_MOMENTS :][:, : end_moment - first_moment]
        )

    def list_turns(self, start_s: float, stop_s: float) -> StoredTurns | None:
        """Return the moments of a time span as runs of one state, or None if :meth:`between` does."""
        if (states := self.between(start_s, stop_s)) is None:
            return None

        # The masks are not exclusive, and the first one that is set decides.
        masks = {
            TurnState.OVERLAP: states.overlap,
            TurnState.SPEAKING: states.speaking,
            TurnState.LISTENING: states.listening,
            TurnState.UNCLEAR: states.speech,
            TurnState.MOUTHING: states.moving,
        }
        turns = []
        end_s = self._start_s + self._find_first_moment(start_s) * MOMENT_S
        for state, moments in itertools.groupby(np.select([*masks.values()], [*masks], TurnState.SILENT)):
            turns.append(Turn(end_s, end_s + len([*moments]) * MOMENT_S, TurnState(state)))
            end_s = turns[-1].end_s
        return StoredTurns(tuple(turns))

    def has_other_voice(self, start_s: float, stop_s: float) -> bool:
        """Return whether another voice is heard in a time span for longer than :data:`MAX_LISTENING_S` alone, or
        :data:`MAX_OVERLAP_S` together with the person's.
        """
        states = self.between(start_s, stop_s)
        return states is not None and (
            sum_moments_s(states.listening) > MAX_LISTENING_S or sum_moments_s(states.overlap) > MAX_OVERLAP_S
        )

    def extend_within_turn(self, start_s: float, stop_s: float, reach_s: float) -> tuple[float, float]:
        """Widen a time span by up to ``reach_s`` on each side, until another voice is heard, and return its new start
        and stop.
        """

        def measure_turn_s(states: VoiceStates | None, direction: int) -> float:
            """Return how long the turn goes on in ``states``, from their start (direction 1) or back from their end (-1)."""
            if states is None:
                return 0.0

            # Append moments with another voice, so that a turn that is never interrupted ends where the states do.
            has_other_voice = np.append(
                (states.listening | states.overlap)[::direction], np.ones(_TURN_END_MOMENTS, bool)
            )
            ends_turn = np.lib.stride_tricks.sliding_window_view(has_other_voice, _TURN_END_MOMENTS).all(axis=1)
            return float(ends_turn.argmax()) * MOMENT_S

        before_s = measure_turn_s(self.between(start_s - reach_s, start_s), -1)
        after_s = measure_turn_s(self.between(stop_s, stop_s + reach_s), 1)
        return max(self._start_s, start_s - before_s), min(self._stop_s, stop_s + after_s)

    def _find_first_moment(self, start_s: float) -> int:
        """Return the index of the first moment of a time span. It exists even if the span begins after the shot."""
        return min(self._time_to_moment(start_s), self._num_moments - 1)

    def _time_to_moment(self, time_s: float) -> int:
        """Return the index of the moment that begins nearest to ``time_s``, clipped to the range from 0 to the number
        of moments.
        """
        return min(max(0, round((time_s - self._start_s) / MOMENT_S)), self._num_moments)

    def _classify_chunk(self, first_moment: int) -> np.ndarray | None:
        """Classify the chunk that begins at ``first_moment``.

        Returns:
            The fields of :class:`VoiceStates`, stacked to bool ``[5, N]``, or None if there is no audio.
        """
        context_start = max(0, first_moment - _CONTEXT_MOMENTS)
        context_end = min(self._num_moments, first_moment + _CHUNK_MOMENTS + _CONTEXT_MOMENTS)
        start_s = self._start_s + context_start * MOMENT_S
        audio = self._read(start_s, (context_end - context_start) * MOMENT_S)
        if audio is None:
            return None
        states = attribute_voices(
            self._own_lips, self._other_lips, audio[0], self._finder.probabilities([audio]), start_s, self._fit
        )
        return np.stack(states)[:, first_moment - context_start :][:, :_CHUNK_MOMENTS]


def sum_moments_s(moments: np.ndarray) -> float:
    """Return the total duration in seconds of the moments that are True in the mask ``moments[N]``."""
    return round(float(moments.sum()) * MOMENT_S, 3)
