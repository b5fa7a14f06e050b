"""The ids of people. They are inherited through lanes, so they stay when footage is added or cut again."""

import hashlib
import itertools
import re
from collections.abc import Collection

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.managing._people.index import Ints

_LETTERS = "23456789bcdfghjkmnqrstvwxz"
"""No vowels, so that an id is no word or name, and nothing that is easily misread."""
_LENGTH = 6


def assign_person_ids(lane_ids: pa.ChunkedArray, person: Ints, earlier: pa.Table) -> tuple[list[str], dict[str, int]]:
    """The id of each person, and for each earlier id the person who has most of its lanes now.

    ``person`` numbers the people of the lanes from 0. ``earlier`` has ``lane_id`` and ``person`` of the last grouping. An id
    goes to the person with most of its lanes. Who gets several keeps the one that brings most lanes. A row without a
    ``lane_id`` only keeps its id from being given anew.
    """
    was = earlier["person"].take(pc.index_in(lane_ids, earlier["lane_id"].combine_chunks()))
    shared = pa.table({"was": was, "now": person}).drop_null().group_by(["was", "now"]).aggregate([([], "count_all")])
    shared = shared.sort_by([("count_all", "descending"), ("was", "ascending"), ("now", "ascending")])
    heirs: dict[str, int] = {}
    ids: dict[int, str] = {}
    for name, number in zip(shared["was"].to_pylist(), shared["now"].to_pylist(), strict=True):
        if name not in heirs:
            heirs[name] = number
            ids.setdefault(number, name)
    taken = set(earlier["person"].unique().to_pylist())
    for number, founder in enumerate(lane_ids.take(np.unique(person, return_index=True)[1]).to_pylist()):
        if number not in ids:
            ids[number] = make_person_id(founder, taken)
            taken.add(ids[number])
    return [ids[number] for number in range(len(ids))], heirs


def is_person_id(text: str) -> bool:
    """Whether ``text`` has the form of an id."""
    return re.fullmatch(f"p[{_LETTERS}]{{{_LENGTH}}}", text) is not None


def make_person_id(seed: str, taken: Collection[str]) -> str:
    """A hash and not a count, so that the people of two datasets differ, and nobody gets the id of one who was taken down."""
    for attempt in itertools.count():
        digest = hashlib.blake2b(f"{seed} {attempt}".encode(), digest_size=_LENGTH).digest()
        if (name := "p" + "".join(_LETTERS[byte % len(_LETTERS)] for byte in digest)) not in taken:
            break
    return name
