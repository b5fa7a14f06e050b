"""The frames that gave no still."""

from collections import Counter
from types import SimpleNamespace

import pyarrow as pa

from faceloom.review.stills import ReviewStills
from faceloom.shards.decisions.stills import SCHEMA


def test_only_those_of_chosen_people_with_too_few_stills_are_listed():
    names = ["short", "served", "other"]
    face_tracks = dict.fromkeys(("lane_id", "person", "clip_id"), names) | {
        "part": [0] * 3,
        "chosen": [True, True, False],
    }
    rows = [
        dict.fromkeys(("still_id", "lane_id", "dataset", "source_key"), name) | {"time_s": time_s, "outcome": outcome}
        for name in names
        for time_s, outcome in [(2.0, "rejected"), (1.0, "rejected"), (None, "rejected"), (3.0, "kept")]
    ]
    stills = SimpleNamespace(num_wanted=2, found=Counter(short=1, served=2), _table=pa.Table.from_pylist(rows, SCHEMA))
    stills._people = SimpleNamespace(face_tracks=pa.table(face_tracks))
    listed = ReviewStills._list_rejected_frames(stills)
    assert [(row["clip_id"], row["time_s"]) for row in listed] == [("short", 1), ("short", 2)]
