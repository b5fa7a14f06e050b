"""The stored form of who speaks when, which is the ledger's column ``turns``.

The column holds a JSON list of ``[start_s, end_s, state]``, without gaps. The times count from the sample's first frame,
and refer to the source's audio, before any correction of the sync. The measure ``speaker`` writes it once, and takes,
masks and roles are all read from it.
"""

import json
from collections.abc import Collection
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, NamedTuple, Self

import numpy as np
from numpy.typing import NDArray

TURNS_MARGIN_S = 0.6
"""How far the stored turns reach beyond a window on each side, which allows for a shift of the audio."""


class TurnState(StrEnum):
    """What is heard, from the point of view of a sample's person."""

    SPEAKING = "speaking"
    OVERLAP = "overlap"
    """The person and somebody else in the frame speak at once."""
    LISTENING = "listening"
    """Only somebody else speaks."""
    UNCLEAR = "unclear"
    """There is speech, but it is not known whose."""
    MOUTHING = "mouthing"
    """There is no speech, but the person's lips move as in speech."""
    SILENT = "silent"


OWN_VOICE = frozenset({TurnState.SPEAKING, TurnState.OVERLAP})
"""The states in which the person's voice is heard."""
OTHER_VOICE = frozenset({TurnState.LISTENING, TurnState.OVERLAP})
"""The states in which somebody else's voice is heard."""
ANY_VOICE = OWN_VOICE | OTHER_VOICE | {TurnState.UNCLEAR}


class Turn(NamedTuple):
    """A time span with one state."""

    start_s: float
    end_s: float
    state: TurnState


@dataclass(frozen=True)
class StoredTurns:
    """One or more consecutive turns, in chronological order."""

    turns: tuple[Turn, ...]

    @classmethod
    def from_json(cls, text: str) -> Self:
        """Parse a value of the column ``turns``."""
        return cls(tuple(Turn(start_s, end_s, TurnState(state)) for start_s, end_s, state in json.loads(text)))

    @classmethod
    def from_cell(cls, cell: Any) -> Self | None:
        """Parse a table's cell, or return None if it has no turns. A user's own column ``turns`` may have any content."""
        try:
            turns = cls.from_json(cell)
        except TypeError, ValueError:
            return None
        return turns if turns.turns else None

    def to_json(self) -> str:
        """Return the value for the column ``turns``. Times are rounded to milliseconds."""
        rows = [(round(start_s, 3), round(end_s, 3), state) for start_s, end_s, state in self.turns]
        return json.dumps(rows, separators=(",", ":"))

    def delay(self, delay_s: float) -> Self:
        """Return the turns with all their times later by ``delay_s``."""
        return type(self)(tuple(Turn(a + delay_s, b + delay_s, state) for a, b, state in self.turns))

    def make_mask(self, states: Collection[TurnState], num_frames: int, fps: float) -> NDArray[np.bool_]:
        """Return whether the middle of each frame has one of ``states``, for frames that begin at time 0.

        Turns end with their shot, and shifted audio may reach a little beyond it. It gets the nearest turn's state.
        """
        starts_s = [turn.start_s for turn in self.turns[1:]]
        turn_indices = np.searchsorted(starts_s, (np.arange(num_frames) + 0.5) / fps, side="right")
        return np.array([turn.state in states for turn in self.turns])[turn_indices]

    def sum_duration_s(self, states: Collection[TurnState], end_s: float) -> float:
        """Return how much of the time from 0 to ``end_s`` has one of ``states``."""
        return round(sum(max(0, min(b, end_s) - max(a, 0)) for a, b, state in self.turns if state in states), 3)
