"""A small measure as a user would write it, and the settings that add it."""

from faceloom import Limit, Measure
from faceloom.curation.config import with_measures
from tests.lean import load_lean


class Level(Measure):
    most: float | None = 5
    gain: float = 1

    statistics = {"value": ("px", "a level")}
    limits = (Limit("high", "value", at_most="most"),)

    def __call__(self, window):
        return {"value": self.gain}


def added(*measures, settings=()):
    return with_measures(load_lean("demo", settings), measures)
