"""Summarise ``people.parquet`` into one entry per person.

A face track is ``sure`` if it clearly shows its person and no other. In a summary, ``seen_s`` is the total duration of
the person's face tracks, ``kept_s`` that of their samples, and ``lanes`` their number.
"""

from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray


def summarise_people(people: pa.Table, tracks: pa.Array, seconds: NDArray[np.float64]) -> list[dict[str, Any]]:
    """Return a summary of each person, starting with those who have the most kept footage.

    The entry ``seen`` is the middle of the face track that shows the person best. Sure face tracks are preferred, and
    then those with the most kept footage.

    Args:
        people: The rows of ``people.parquet``.
        tracks: The track id of each kept sample, which identifies its face track.
        seconds: The duration of each kept sample.
    """
    face_track = pc.index_in(tracks, people["track"].combine_chunks()).fill_null(-1).to_numpy()
    kept_s = np.bincount(face_track[face_track >= 0], seconds[face_track >= 0], len(people)).astype(np.float64)
    face_tracks = people.append_column("kept_s", [kept_s])
    face_tracks = face_tracks.append_column("seen_s", pc.subtract(people["t1_s"], people["t0_s"]))
    face_tracks = face_tracks.append_column(
        "source", pc.binary_join_element_wise(people["dataset"], people["source_key"], "/")
    )
    aggregations = [("kept_s", "sum"), ("seen_s", "sum"), ("source", "distinct"), ("sure", "sum"), ([], "count_all")]
    totals = face_tracks.group_by("person", use_threads=False).aggregate(aggregations)
    totals = totals.sort_by([("kept_s_sum", "descending"), ("seen_s_sum", "descending"), ("person", "ascending")])

    # Sort the best face tracks to the front, because `index_in` finds each person's first row.
    face_tracks = face_tracks.sort_by([(name, "descending") for name in ("sure", "kept_s", "seen_s", "lane_id")])
    best_face_tracks = face_tracks.take(pc.index_in(totals["person"], face_tracks["person"].combine_chunks()))
    return [
        {
            "person": total["person"],
            "name": best_face_track["person_name"],
            "chosen": best_face_track["chosen"],
            "kept_s": round(total["kept_s_sum"], 3),
            "seen_s": round(total["seen_s_sum"], 3),
            "lanes": total["count_all"],
            "sure_lanes": total["sure_sum"],
            "sources": sorted(total["source_distinct"]),
            "seen": {
                "source_key": best_face_track["source_key"],
                "time_s": round((best_face_track["t0_s"] + best_face_track["t1_s"]) / 2, 3),
                "face": best_face_track["face"] and [round(coordinate, 3) for coordinate in best_face_track["face"]],
            },
        }
        for total, best_face_track in zip(totals.to_pylist(), best_face_tracks.to_pylist(), strict=True)
    ]
