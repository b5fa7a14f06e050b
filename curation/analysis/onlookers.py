"""Track *onlookers*: people who get no sample because their faces are too small or were not asked for.

They may still be the ones who speak, so the measures that judge the audio need their lips.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache, cached_property, partial
from typing import Any

import numpy as np

from faceloom.curation.analysis.census import Census
from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.analysis.segment_reader import SegmentReader
from faceloom.curation.analysis.store.cache import NotAnalysed
from faceloom.curation.audio.roles import SPEAKER_MEASURE
from faceloom.curation.character.main_person import Cast
from faceloom.curation.config import CurationConfig
from faceloom.curation.measure.view import Shot
from faceloom.landmarks.geometry import CanonicalFace
from faceloom.landmarks.landmarker import Face

_MAX_ONLOOKERS = 3
"""The limit per shot. Tracking an onlooker costs as much as tracking a person who gets samples."""
_MIN_SHARED_FRAMES = 2
"""How many census frames an onlooker must share with a face track. A single detection is more often a hand or a pattern."""

LazyTrack = Callable[[], Shot | None]
"""A function that returns one person's landmarks, and tracks them at its first call if necessary.

It returns None if the track is not stored and there is no footage.
"""


class OtherPeople(Sequence[Shot]):
    """The other people in a shot, as a lazy sequence.

    Taking its length or an item tracks them all. Testing its truth value does not track anybody.
    """

    def __init__(self, list_people: Callable[[], Sequence[LazyTrack]]) -> None:
        self._list_people = list_people

    def __bool__(self) -> bool:
        return bool(self._list_people())

    def __len__(self) -> int:
        return len(self._shots)

    def __getitem__(self, index: Any) -> Any:
        return self._shots[index]

    @cached_property
    def _shots(self) -> list[Shot]:
        """The landmarks of each person who could be tracked."""
        return [shot for lazy_track in self._list_people() if (shot := lazy_track())]


def create_onlooker_tracks(
    censuses: Sequence[Census],
    sampling: Sampling,
    footage: SegmentReader,
    canonical: CanonicalFace,
    config: CurationConfig,
    num_skipped: int = 0,
) -> list[LazyTrack]:
    """Return a lazy track for each of the most visible onlookers in a shot.

    The list is empty unless the source has audio and the settings ask who speaks. Posters and mirror images do not count.

    Args:
        censuses: The shot's census, once for each person who has a face track to track, with that person as the main
            character.
        sampling: The sampled frames of the shot.
        num_skipped: How many face tracks were rejected for not showing the wanted person. The limit on onlookers is
            raised by this number, so that these people displace nobody.
    """
    probed = footage.segment.probed

    # Other people's lips are needed by the measure ``speaker``, and by ``sound.own_turns``, which limits the audio
    # statistics to the person's own turn in a dialogue.
    if not (censuses and probed.has_audio and (SPEAKER_MEASURE in config.measures or config.sound.own_turns)):
        return []

    # All censuses of a shot share their face objects, so identity tells which faces are accounted for: those of the
    # face tracks (``cast.main``), and those on posters and in mirrors (``bystanders``).
    known_face_ids = {id(face) for census in censuses for face in census.cast.main}
    known_face_ids |= {
        id(face) for census in censuses for bystander in census.bystanders for face in bystander.faces.values()
    }
    # A face that is never seen together with these people is more often one of them who has moved.
    face_track_frames = {
        census_index for census in censuses for census_index, face in enumerate(census.cast.main) if face is not None
    }

    # ``cast.tracks`` lists everybody but the main character, each as a mapping from census frames to faces.
    cast = censuses[0].cast
    tracks = [
        track
        for track in cast.tracks
        if len(track.keys() & face_track_frames) >= _MIN_SHARED_FRAMES
        and known_face_ids.isdisjoint(map(id, track.values()))
    ]

    # The most visible people have the largest sum of face heights over the census frames.
    tracks.sort(key=lambda track: -sum(face.box.height for face in track.values()))

    def track_onlooker(track: Mapping[int, Face]) -> Shot | None:
        """Track one onlooker, from the census frame before they are first seen to the one after they are last seen."""
        first_s, last_s = cast.times_s[[max(min(track) - 1, 0), min(max(track) + 1, len(cast.times_s) - 1)]]
        visible_frames = np.flatnonzero((first_s <= sampling.times_s) & (sampling.times_s <= last_s))
        onlooker_cast = Cast(
            cast.times_s, [track.get(census_index) for census_index in range(len(cast.main))], [[] for _ in cast.main]
        )
        onlooker_sampling = replace(
            sampling, indices=sampling.indices[visible_frames], times_s=sampling.times_s[visible_frames]
        )
        with suppress(NotAnalysed):  # Without this track, the results of the measures that need it are guessed.
            record = footage.track_face(
                onlooker_sampling, onlooker_cast, canonical, one_shot=True, recognise=False
            ).record
            return Shot(probed, onlooker_sampling.times_s, sampling.fps, record, canonical)
        return None

    return [cache(partial(track_onlooker, track)) for track in tracks[: _MAX_ONLOOKERS + num_skipped]]
