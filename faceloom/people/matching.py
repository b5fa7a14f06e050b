"""Find the people of a dataset whom some photos show.

The photos are compared with each person's mean embedding, which is more reliable than any single face. The clustering
may have split one real person into several, so the photos may match more than one.
"""

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import scipy

from faceloom.array_types import Floats32
from faceloom.people.clustering.evidence import collect_identity_evidence
from faceloom.people.face_tracks import read_face_tracks
from faceloom.shards.format.photos import PHOTO_DURATION_S
from faceloom.shards.side_tables.reviewed_people import REVIEWED_COLUMN, is_reviewed

_CLOSE_SECOND_MARGIN = 0.09
"""Another person makes a match ambiguous if they are further away than the best match by at most this fraction of the
limit.
"""
_SAME_PERSON_MARGIN = 0.25
"""Another cluster is taken for the same person if it is further away than the best match by at most this fraction of
the limit.
"""
_CANDIDATE_LIMIT_FACTOR = 1.25
"""People within this multiple of the limit are worth a look."""
_MAX_OTHER_CANDIDATES = 4


@dataclass(frozen=True)
class PersonCandidate:
    """A person whom the photos may show.

    Attributes:
        person: The person's id.
        distance: The distance of the person's mean embedding from the photos.
        face_track: The face track that shows the person best, with the columns of ``FACE_TRACKS_SCHEMA``.
    """

    person: str
    distance: float
    face_track: dict[str, Any]


@dataclass(frozen=True)
class PhotoMatch:
    """The result of :meth:`PhotoMatcher.match`. If both lists are empty, nobody resembles the photos closely enough.

    Attributes:
        accepted: The clusters that are accepted as the person in the photos, with the best match first.
        others: Further people who may be that person, the nearest first. If none is accepted, the user must decide
            among these.
    """

    accepted: list[PersonCandidate]
    others: list[PersonCandidate]


class PhotoMatcher:
    """Matches photos to the people of the dataset ``root``.

    Args:
        people: The rows of the dataset's ``people.parquet``.
        limit: The distance limit with which the people were clustered.
    """

    def __init__(self, root: Path, people: pa.Table, limit: float) -> None:
        face_tracks = read_face_tracks(root, skip_replaced=True)
        self._rows = face_tracks.rows
        self._limit = limit
        people_rows = people.take(pc.index_in(face_tracks.rows["lane_id"], people["lane_id"].combine_chunks()))
        self._ids, first_face_tracks, self._person = np.unique(
            np.array(people_rows["person"].to_pylist(), str), return_index=True, return_inverse=True
        )
        self._names = people_rows["person_name"].take(first_face_tracks).to_pylist()

        # For each person, whether a reviewer has named, merged or split them. Only a table with such edits has the
        # column.
        self._reviewed = (
            people_rows[REVIEWED_COLUMN].to_numpy()[first_face_tracks]
            if is_reviewed(people_rows)
            else np.zeros(len(first_face_tracks), bool)
        )
        if not len(people_rows):
            return
        is_good, constraints = collect_identity_evidence(face_tracks, limit)
        self._simultaneous_pairs = self._person[constraints.apart]
        """Pairs of people who are seen at the same time, ``[P, 2]``."""
        self._has_good_face_track = np.bincount(self._person, is_good) > 0
        """For each person, whether a face track shows their face well enough to decide on identity."""
        self._is_in_video = np.bincount(self._person, face_tracks.rows["t1_s"].to_numpy() != PHOTO_DURATION_S) > 0
        """For each person, whether they appear in a video, and not only in photos."""
        self._weights = face_tracks.rows["frames"].to_numpy() * (is_good | ~self._has_good_face_track[self._person])
        """Each face track's weight in its person's mean: its number of embedded frames, or 0 for a poor face track of a
        person with good ones.
        """
        fractions = (self._weights / np.bincount(self._person, self._weights)[self._person]).astype(np.float32)
        self._means = scipy.sparse.csr_array(
            (fractions, (self._person, np.arange(len(people_rows))))
        ) @ face_tracks.embeddings.astype(np.float32)

    def match(self, photos: Floats32) -> PhotoMatch:
        """Return who is shown in some photos of one person, given their embeddings, ``[N, D]``."""
        if not len(self._ids):
            return PhotoMatch([], [])
        limit = self._limit
        distances = self._compute_distances(photos)
        nearby_people = np.flatnonzero(distances <= _CANDIDATE_LIMIT_FACTOR * limit)
        nearby_people = nearby_people[np.argsort(distances[nearby_people], kind="stable")]
        # People whose faces are only seen small or turned away decide nothing, unless there are no others.
        if not (
            candidates := nearby_people[self._has_good_face_track[nearby_people]].tolist() or nearby_people.tolist()
        ):
            return PhotoMatch([], [])
        best = candidates[0]
        best_distance = distances[candidates[0]]
        accepted = [best] if best_distance <= limit else []
        # The photo itself may be part of the footage. That must not make the person's videos seem far, so measure from
        # the best match in a video.
        reference_distance = next(
            (distances[person] for person in candidates if self._is_in_video[person] and distances[person] <= limit),
            best_distance,
        )

        # If the best match is accepted, also accept the clusters that are nearly as close, as parts of the same person.
        for person in (
            nearby_people[
                distances[nearby_people] <= min(limit, reference_distance + _SAME_PERSON_MARGIN * limit)
            ].tolist()
            if accepted
            else ()
        ):
            if person != best and not any(self._are_known_to_differ(person, other) for other in accepted):
                accepted.append(person)

        remaining = [person for person in candidates if person not in accepted]
        close_seconds = [
            person for person in remaining if distances[person] <= best_distance + _CLOSE_SECOND_MARGIN * limit
        ]

        # If somebody else is almost as close as the best match, accept nobody, and leave the choice to the user.
        if close_seconds or not accepted:
            others = [*accepted, *close_seconds]
            accepted = []
        else:
            others = [
                person
                for person in remaining
                if not any(self._are_known_to_differ(person, other) for other in accepted)
            ]
        return PhotoMatch(
            *(
                [self._make_candidate(person, distances) for person in people]
                for people in (accepted, others[:_MAX_OTHER_CANDIDATES])
            )
        )

    def are_different_people(self, first_id: str, second_id: str) -> bool:
        """Return whether the clusters with these two person ids are known to be different people."""
        return first_id != second_id and self._are_known_to_differ(
            *np.searchsorted(self._ids, [first_id, second_id]).tolist()
        )

    def _compute_distances(self, photos: Floats32) -> Floats32:
        """Return the distance of each person's mean from the photos.

        It is the root mean square over the photos, so that the same limit suits any number of them.
        """
        mean = photos.mean(axis=0)
        spread = np.square(photos - mean).sum(axis=1).mean()
        return np.asarray(np.sqrt(np.square(self._means - mean).sum(axis=1) + spread))

    def _are_known_to_differ(self, first: int, second: int) -> bool:
        """Return whether two people, given by index, are known to differ: by a review, by their names, or by being seen
        at the same time.
        """
        names = self._names[first], self._names[second]
        # A reviewer has left these two apart, so only an equal name makes them one person.
        if self._reviewed[[first, second]].all():
            return bool(not all(names) or names[0] != names[1])

        # A name from the manifest has the form `dataset/name`. Two such names prove a difference only within one dataset.
        if all(names) and names[0] != names[1] and names[0].partition("/")[0] == names[1].partition("/")[0]:
            return True
        return bool(
            ((self._simultaneous_pairs == first).any(axis=1) & (self._simultaneous_pairs == second).any(axis=1)).any()
        )

    def _make_candidate(self, person: int, distances: Floats32) -> PersonCandidate:
        """Create the candidate for the person with this index, with the face track whose face is largest and
        most frontal.
        """
        face_tracks = self._rows.take(np.flatnonzero((self._person == person) & (self._weights > 0)))
        scores = face_tracks["face_height_px"].to_numpy() * np.cos(np.radians(face_tracks["turn_deg"].to_numpy()))
        (best_face_track,) = face_tracks.slice(int(scores.argmax()), 1).to_pylist()
        return PersonCandidate(str(self._ids[person]), float(distances[person]), best_face_track)
