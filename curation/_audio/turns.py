"""Who speaks when in a shot. It is worked out piece by piece, once, and only near the windows that are asked for."""

import math
from collections.abc import Callable, Sequence

import numpy as np

from faceloom.curation._audio.lip_sync import LipSync
from faceloom.curation._audio.roles import MAX_LISTENING_S, MAX_OVERLAP_S
from faceloom.curation._audio.speech import SpeechFinder
from faceloom.curation._audio.voices import MOMENT_S, LipTrack, VoiceStates, attribute_voices

_PIECE, _CONTEXT = 60, 30  # moments that are decided together, and that are heard on both sides of them
_OTHER_TURN = 3  # moments in a row that end a person's turn


class SpeakerTurns:
    """The voices from ``start_s`` to ``stop_s``, for the person with the lips ``own``.

    ``read(start_s, duration_s)`` gives the audio float32 ``[1, N]`` at 16 kHz, or None if there is none.
    """

    def __init__(
        self,
        own: LipTrack,
        others: Sequence[LipTrack],
        read: Callable[[float, float], np.ndarray | None],
        start_s: float,
        stop_s: float,
        finder: SpeechFinder,
        fit: LipSync,
    ) -> None:
        self._own = own
        self._others = others
        self._read = read
        self._finder = finder
        self._start_s = start_s
        self._stop_s = stop_s
        self._fit = fit
        self._moments = max(1, round((stop_s - start_s) / MOMENT_S))
        self._pieces: dict[int, np.ndarray | None] = {}

    def between(self, start_s: float, stop_s: float) -> VoiceStates | None:
        """The moments between these times; None if their audio cannot be decoded."""
        first = min(self._moment(start_s), self._moments - 1)
        end = max(self._moment(stop_s), first + 1)
        found = []
        for number in range(first // _PIECE, math.ceil(end / _PIECE)):
            if number not in self._pieces:
                self._pieces[number] = self._classify_chunk(number * _PIECE)
            if (piece := self._pieces[number]) is None:
                return None
            found.append(piece)
        return VoiceStates(*np.concatenate(found, axis=1)[:, first % _PIECE :][:, : end - first])

    def has_other_voice(self, start_s: float, stop_s: float) -> bool:
        """Whether the measure ``speaker`` finds too much of another voice between these times."""
        found = self.between(start_s, stop_s)
        return found is not None and (
            sum_moments_s(found.listening) > MAX_LISTENING_S or sum_moments_s(found.overlap) > MAX_OVERLAP_S
        )

    def extend_within_turn(self, start_s: float, stop_s: float, reach_s: float) -> tuple[float, float]:
        """These times, widened by up to ``reach_s`` on each side, until another voice is heard."""

        def free_s(found: VoiceStates | None, step: int) -> float:
            if found is None:
                return 0.0
            foreign = np.append((found.listening | found.overlap)[::step], np.ones(_OTHER_TURN, bool))
            begins = np.lib.stride_tricks.sliding_window_view(foreign, _OTHER_TURN).all(axis=1)
            return float(begins.argmax()) * MOMENT_S

        before_s = free_s(self.between(start_s - reach_s, start_s), -1)
        after_s = free_s(self.between(stop_s, stop_s + reach_s), 1)
        return max(self._start_s, start_s - before_s), min(self._stop_s, stop_s + after_s)

    def _moment(self, time_s: float) -> int:
        return min(max(0, round((time_s - self._start_s) / MOMENT_S)), self._moments)

    def _classify_chunk(self, first: int) -> np.ndarray | None:
        """The fields of :class:`VoiceStates` for the piece that begins at the moment ``first``."""
        begin = max(0, first - _CONTEXT)
        end = min(self._moments, first + _PIECE + _CONTEXT)
        start_s = self._start_s + begin * MOMENT_S
        sound = self._read(start_s, (end - begin) * MOMENT_S)
        if sound is None:
            return None
        found = attribute_voices(
            self._own, self._others, sound[0], self._finder.probabilities([sound]), start_s, self._fit
        )
        return np.stack(found)[:, first - begin :][:, :_PIECE]


def sum_moments_s(moments: np.ndarray) -> float:
    """How long those of the ``moments[N]`` last that are True."""
    return round(float(moments.sum()) * MOMENT_S, 3)
