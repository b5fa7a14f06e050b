"""Assign ids to people.

An id is inherited through the person's face tracks, so it stays the same when footage is added or divided into samples again.
"""

import hashlib
import itertools
import re
from collections.abc import Collection

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Ints

_ID_ALPHABET = "23456789bcdfghjkmnqrstvwxz"
"""The characters of an id. There are no vowels, so that an id is not a word or a name, and no characters that are
easily misread.
"""
_ID_LENGTH = 6
"""The number of characters after an id's leading ``p``."""


def assign_person_ids(
    face_track_ids: pa.ChunkedArray, person: Ints, earlier: pa.Table
) -> tuple[list[str], dict[str, int]]:
    """Give each person an id, reusing the ids of an earlier clustering where possible.

    An earlier id goes to the person who now has most of its face tracks. A person who gets several keeps the one that
    brings the most face tracks.

    Args:
        person: The person of each face track, numbered from 0.
        earlier: The ``lane_id`` and ``person`` of the earlier clustering. A row without a ``lane_id`` only keeps its id
            from being given to somebody new.

    Returns:
        The id of each person, and a map from each earlier id that still has face tracks to the person who has most of them.
    """
    # Count the face tracks that each earlier id shares with each present person, and hand out the ids from the largest
    # count down.
    earlier_ids = earlier["person"].take(pc.index_in(face_track_ids, earlier["lane_id"].combine_chunks()))
    shared_counts = (
        pa.table({"was": earlier_ids, "now": person})
        .drop_null()
        .group_by(["was", "now"])
        .aggregate([([], "count_all")])
    )
    shared_counts = shared_counts.sort_by([("count_all", "descending"), ("was", "ascending"), ("now", "ascending")])
    heirs: dict[str, int] = {}
    ids: dict[int, str] = {}
    for earlier_id, number in zip(shared_counts["was"].to_pylist(), shared_counts["now"].to_pylist(), strict=True):
        if earlier_id not in heirs:
            heirs[earlier_id] = number
            ids.setdefault(number, earlier_id)
    taken_ids = set(earlier["person"].unique().to_pylist())
    for number, first_face_track_id in enumerate(
        face_track_ids.take(np.unique(person, return_index=True)[1]).to_pylist()
    ):
        if number not in ids:
            ids[number] = make_person_id(first_face_track_id, taken_ids)
            taken_ids.add(ids[number])
    return [ids[number] for number in range(len(ids))], heirs


def is_person_id(text: str) -> bool:
    """Return whether ``text`` has the form of a person's id."""
    return re.fullmatch(f"p[{_ID_ALPHABET}]{{{_ID_LENGTH}}}", text) is not None


def make_person_id(seed: str, taken_ids: Collection[str]) -> str:
    """Return a new id that is derived from ``seed``, and is not among ``taken_ids``.

    It is a hash and not a counter, so that the people of two datasets differ, and nobody gets the id of a person who
    was taken down.
    """
    for attempt in itertools.count():
        digest = hashlib.blake2b(f"{seed} {attempt}".encode(), digest_size=_ID_LENGTH).digest()
        if (person_id := "p" + "".join(_ID_ALPHABET[byte % len(_ID_ALPHABET)] for byte in digest)) not in taken_ids:
            break
    return person_id
