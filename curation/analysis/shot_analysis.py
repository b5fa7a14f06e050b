"""Hold the people of one analysed shot, and track on demand those whose lips a measure needs.

A *lane* is one person's face through one shot. It is *hopeless* if sparse face detection alone shows that it can give no
sample. An *onlooker* is a person who is tracked only to tell who speaks. A *measure* is a plug-in that scores *windows*,
the ranges of frames that can become samples.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import cache, cached_property, partial

from faceloom.curation.analysis.face_tracks import AnalysedLane
from faceloom.curation.analysis.onlookers import LazyTrack, OtherPeople
from faceloom.curation.measure.view import Shot


@dataclass(frozen=True)
class ShotAnalysis:
    """The lanes of one shot, and the means to track further people who may be speaking.

    Attributes:
        lanes: The lanes that cover the shot.
        find_onlookers: Returns the onlookers, who have no lane, as functions that track them on demand.
        deferred: The hopeless lanes that may be tracked on demand, each with the function that does so.
    """

    lanes: list[AnalysedLane]
    find_onlookers: Callable[[], list[LazyTrack]] = list
    deferred: Mapping[AnalysedLane, Callable[[], AnalysedLane]] = field(default_factory=dict)

    def list_others(self, lane: AnalysedLane) -> OtherPeople:
        """Return the people other than ``lane``, for the measures that score windows.

        Read them before the next shot is analysed.
        """
        return OtherPeople(
            lambda: [
                *(lazy_track for other_lane, lazy_track in self._people.items() if other_lane is not lane),
                *self._onlookers,
            ]
        )

    @cached_property
    def _onlookers(self) -> list[LazyTrack]:
        """The result of ``find_onlookers``, which is shared by all lanes."""
        return self.find_onlookers()

    @cached_property
    def _people(self) -> dict[AnalysedLane, LazyTrack]:
        """For each tracked or deferred lane, a cached function that returns its landmarks."""
        return {
            lane: cache(partial(_make_measure_shot, lane, self.deferred.get(lane)))
            for lane in self.lanes
            if lane.followed or lane in self.deferred
        }


def _make_measure_shot(lane: AnalysedLane, track_lane: Callable[[], AnalysedLane] | None) -> Shot | None:
    """Return a lane's landmarks in the form that measures take, or None if it has none.

    Args:
        track_lane: For a deferred lane, the function that tracks it first.
    """
    clip = (track_lane() if track_lane else lane).followed
    sampling = lane.sampling
    return Shot(lane.part.probed, sampling.times_s, sampling.fps, clip.track.record, clip.canonical) if clip else None
