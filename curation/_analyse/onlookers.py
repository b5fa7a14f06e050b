"""Follows the people who get no sample, because their faces are too small or were not asked for. They may speak too."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache, cached_property, partial
from typing import Any

import numpy as np

from faceloom.curation._analyse.census import Census
from faceloom.curation._analyse.footage import SegmentReader
from faceloom.curation._analyse.sampling import Sampling
from faceloom.curation._analyse.store import NotAnalysed
from faceloom.curation._audio.roles import SPEAKER_MEASURE
from faceloom.curation.character._character import Cast
from faceloom.curation.config import CurationConfig
from faceloom.curation.measure.view import Shot
from faceloom.landmarks.geometry import CanonicalFace
from faceloom.landmarks.landmarker import Face

_MOST = 3  # each costs as much as the landmarks of a character
_LEAST_LOOKS = 2  # what is seen only once is more often a hand or a pattern than a face

LazyTrack = Callable[[], Shot | None]
"""Gives one person's landmarks, which it finds at the first call. None if that needs footage that is not there."""


class OtherPeople(Sequence[Shot]):
    """The other people in a picture. They are followed when they are read, but not to tell whether there are any."""

    def __init__(self, list_people: Callable[[], Sequence[LazyTrack]]) -> None:
        self._list_people = list_people

    def __bool__(self) -> bool:
        return bool(self._list_people())

    def __len__(self) -> int:
        return len(self._shots)

    def __getitem__(self, at: Any) -> Any:
        return self._shots[at]

    @cached_property
    def _shots(self) -> list[Shot]:
        return [shot for follow in self._list_people() if (shot := follow())]


def create_onlooker_tracks(
    followed: Sequence[Census],
    sampling: Sampling,
    footage: SegmentReader,
    canonical: CanonicalFace,
    config: CurationConfig,
    skipped: int = 0,
) -> list[LazyTrack]:
    """How to follow the others in the frames of ``sampling`` who are seen most. ``followed`` is its census, for each
    person with a lane to follow. So many are ``skipped`` for not being the wanted person; they take nobody's place.

    There are none unless the settings ask who speaks. Posters and mirror images do not count.
    """
    probed = footage.part.probed
    if not (followed and probed.has_audio and (SPEAKER_MEASURE in config.measures or config.sound.own_turns)):
        return []
    known = {id(face) for census in followed for face in census.cast.main}
    known |= {id(face) for census in followed for one in census.aside for face in one.faces.values()}
    # Somebody who is never seen together with these people is more often one of them, who has moved.
    together = {look for census in followed for look, face in enumerate(census.cast.main) if face is not None}
    cast = followed[0].cast
    tracks = [
        track
        for track in cast.tracks
        if len(track.keys() & together) >= _LEAST_LOOKS and known.isdisjoint(map(id, track.values()))
    ]
    tracks.sort(key=lambda each: -sum(face.box.height for face in each.values()))

    def follow(track: Mapping[int, Face]) -> Shot | None:
        first_s, last_s = cast.times_s[[max(min(track) - 1, 0), min(max(track) + 1, len(cast.times_s) - 1)]]
        seen = np.flatnonzero((first_s <= sampling.times_s) & (sampling.times_s <= last_s))
        own = Cast(cast.times_s, [track.get(look) for look in range(len(cast.main))], [[] for _ in cast.main])
        frames = replace(sampling, indices=sampling.indices[seen], times_s=sampling.times_s[seen])
        with suppress(NotAnalysed):  # the measures that would hear them are then guessed
            record = footage.track_face(frames, own, one_shot=True, recognise=False).record
            return Shot(probed, frames.times_s, sampling.fps, record, canonical)
        return None

    return [cache(partial(follow, track)) for track in tracks[: _MOST + skipped]]
