"""Finds the people whom photos show. A photo is compared with the mean of each person, which is surer than any one face."""

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import scipy

from faceloom.managing._people.evidence import collect_identity_evidence
from faceloom.managing._people.index import Floats
from faceloom.managing._people.lanes import read_lanes
from faceloom.shards._format.photos import PHOTO_DURATION_S
from faceloom.shards._side_tables.reviewed_people import REVIEWED_COLUMN, is_reviewed

_CLOSE, _SAME, _PERHAPS = 0.09, 0.25, 1.25
"""Shares of the limit: how much further than the best match a close second is, and another group of the same person; and
how far somebody may be who is worth a look."""
_SHOWN = 4


@dataclass(frozen=True)
class PersonCandidate:
    """A ``person`` at this ``distance`` from the photos, and the ``lane`` that shows them best, as a row of ``LANES``."""

    person: str
    distance: float
    lane: dict[str, Any]


@dataclass(frozen=True)
class PhotoMatch:
    """The groups that are ``taken`` for the person in the photos, and ``others`` who may be; the nearest first.

    If none is taken, ``others`` are those among whom the user must decide. If there are none either, nobody is like them.
    """

    taken: list[PersonCandidate]
    others: list[PersonCandidate]


class PhotoMatcher:
    """Matches photos to the ``people`` of the dataset ``root``, who were grouped with ``limit``."""

    def __init__(self, root: Path, people: pa.Table, limit: float) -> None:
        lanes = read_lanes(root, skip_replaced=True)
        self._rows = lanes.rows
        self._limit = limit
        own = people.take(pc.index_in(lanes.rows["lane_id"], people["lane_id"].combine_chunks()))
        self._ids, first, self._person = np.unique(
            np.array(own["person"].to_pylist(), str), return_index=True, return_inverse=True
        )
        self._names = own["person_name"].take(first).to_pylist()
        self._reviewed = own[REVIEWED_COLUMN].to_numpy()[first] if is_reviewed(own) else np.zeros(len(first), bool)
        if not len(own):
            return
        good, links = collect_identity_evidence(lanes, limit)
        self._together = self._person[links.apart]
        self._firm = np.bincount(self._person, good) > 0
        self._filmed = np.bincount(self._person, lanes.rows["t1_s"].to_numpy() != PHOTO_DURATION_S) > 0
        self._weights = lanes.rows["frames"].to_numpy() * (good | ~self._firm[self._person])
        shares = (self._weights / np.bincount(self._person, self._weights)[self._person]).astype(np.float32)
        self._means = scipy.sparse.csr_array((shares, (self._person, np.arange(len(own))))) @ lanes.embeddings.astype(
            np.float32
        )

    def match(self, photos: Floats) -> PhotoMatch:
        """Who is in ``photos[N, D]``, which show one person."""
        if not len(self._ids):
            return PhotoMatch([], [])
        limit = self._limit
        distances = self._distances(photos)
        near = np.flatnonzero(distances <= _PERHAPS * limit)
        near = near[np.argsort(distances[near], kind="stable")]
        # Faces that are small or turned away decide nothing, unless there are no others.
        if not (firm := near[self._firm[near]].tolist() or near.tolist()):
            return PhotoMatch([], [])
        best = firm[0]
        least = distances[firm[0]]
        taken = [best] if least <= limit else []
        # The photo itself may be in the footage. That must not make its person's videos seem far.
        reference = next((distances[each] for each in firm if self._filmed[each] and distances[each] <= limit), least)
        for each in near[distances[near] <= min(limit, reference + _SAME * limit)].tolist() if taken else ():
            if each != best and not any(self._differ(each, other) for other in taken):
                taken.append(each)
        rest = [each for each in firm if each not in taken]
        close = [each for each in rest if distances[each] <= least + _CLOSE * limit]
        if close or not taken:
            taken, others = [], [*taken, *close]
        else:
            others = [each for each in rest if not any(self._differ(each, other) for other in taken)]
        return PhotoMatch(*([self._candidate(each, distances) for each in some] for some in (taken, others[:_SHOWN])))

    def are_different_people(self, one: str, other: str) -> bool:
        """Whether the groups with these ids are known to be two people."""
        return one != other and self._differ(*np.searchsorted(self._ids, [one, other]).tolist())

    def _distances(self, photos: Floats) -> Floats:
        """For each person, the root mean square over the photos. So the limit is the same for any number of them."""
        mean = photos.mean(axis=0)
        spread = np.square(photos - mean).sum(axis=1).mean()
        return np.asarray(np.sqrt(np.square(self._means - mean).sum(axis=1) + spread))

    def _differ(self, one: int, other: int) -> bool:
        names = self._names[one], self._names[other]
        if self._reviewed[[one, other]].all():  # a reviewer has left them apart
            return bool(not all(names) or names[0] != names[1])
        if all(names) and names[0] != names[1] and names[0].partition("/")[0] == names[1].partition("/")[0]:
            return True
        return bool(((self._together == one).any(axis=1) & (self._together == other).any(axis=1)).any())

    def _candidate(self, person: int, distances: Floats) -> PersonCandidate:
        lanes = self._rows.take(np.flatnonzero((self._person == person) & (self._weights > 0)))
        worth = lanes["face_height_px"].to_numpy() * np.cos(np.radians(lanes["turn_deg"].to_numpy()))
        (best,) = lanes.slice(int(worth.argmax()), 1).to_pylist()
        return PersonCandidate(str(self._ids[person]), float(distances[person]), best)
