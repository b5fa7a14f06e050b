"""Hold the people of one analysed shot, and track on demand those whose lips a measure needs."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import cache, cached_property, partial

from faceloom.curation.analysis.face_tracks import AnalysedFaceTrack
from faceloom.curation.analysis.onlookers import LazyTrack, OtherPeople
from faceloom.curation.measure.view import Shot


@dataclass(frozen=True)
class ShotAnalysis:
    """The face tracks of one shot, and the means to track further people who may be speaking.

    Attributes:
        face_tracks: The face tracks that cover the shot.
        find_onlookers: Returns the onlookers, who have no face track, as functions that track them on demand.
        deferred_trackers: The hopeless face tracks that may be tracked on demand, each with the function that does so.
    """

    face_tracks: list[AnalysedFaceTrack]
    find_onlookers: Callable[[], list[LazyTrack]] = list
    deferred_trackers: Mapping[AnalysedFaceTrack, Callable[[], AnalysedFaceTrack]] = field(default_factory=dict)

    def list_others(self, face_track: AnalysedFaceTrack) -> OtherPeople:
        """Return the people other than ``face_track``, for the measures that score windows."""
        return OtherPeople(
            lambda: [
                *(
                    lazy_track
                    for other_face_track, lazy_track in self._people.items()
                    if other_face_track is not face_track
                ),
                *self._onlookers,
            ]
        )

    @cached_property
    def _onlookers(self) -> list[LazyTrack]:
        """The result of ``find_onlookers``, which is shared by all face tracks."""
        return self.find_onlookers()

    @cached_property
    def _people(self) -> dict[AnalysedFaceTrack, LazyTrack]:
        """For each tracked or deferred face track, a cached function that returns its landmarks."""
        return {
            face_track: cache(partial(_make_measure_shot, face_track, self.deferred_trackers.get(face_track)))
            for face_track in self.face_tracks
            if face_track.followed or face_track in self.deferred_trackers
        }


def _make_measure_shot(
    face_track: AnalysedFaceTrack, track_face: Callable[[], AnalysedFaceTrack] | None
) -> Shot | None:
    """Return a face track's landmarks in the form that measures take, or None if it has none.

    Args:
        track_face: For a deferred face track, the function that tracks it first.
    """
    tracked_face = (track_face() if track_face else face_track).followed
    sampling = face_track.sampling
    return (
        Shot(
            face_track.segment.probed, sampling.times_s, sampling.fps, tracked_face.track.record, tracked_face.canonical
        )
        if tracked_face
        else None
    )
