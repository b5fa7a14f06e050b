"""Assign group numbers to a dataset's samples, so that samples with the same person, video or shot have the same number.

The numbers decide how far a reference is from its clip.

The table of people has one row per *face track*, one face tracked through one shot. Its column ``track`` identifies
those that have samples. A *segment* is a time range of a long source that was processed on its own. A *copy* is the
same footage in another file, such as a re-upload.
"""

from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Ints
from faceloom.arrow.codes import factorize
from faceloom.duplicates.components import label_components
from faceloom.shards.format.tracks import get_track_ids

PEOPLE_COLUMNS = ["clip_id", "dataset", "source_key", "t0_s", "t1_s", "track", "person", "sure"]
"""The columns of the table of people that :func:`compute_group_ids` needs."""
_MAX_SEGMENT_GAP_S = 0.5
"""A shot counts as continuing in the next segment of its source if a face appears there within this time."""
_MIN_OVERLAP_S = 0.1
"""Two face tracks of one segment are in the same shot if they overlap for at least this long."""


@dataclass(frozen=True)
class SampleGroupIds:
    """The person, video, shot and source file of each sample, as arrays of group numbers. Each shot lies within one
    video.
    """

    person: Ints
    video: Ints
    shot: Ints
    source: Ints


def compute_group_ids(samples: pa.Table, people: pa.Table, copies: pa.Table) -> SampleGroupIds:
    """Compute the group numbers of these ledger rows.

    A track whose identity is uncertain counts as a separate person, and so does a sample without a track. Sources count
    as one video if they share footage or an audio file. A copy of a shot counts as that shot.

    Args:
        people: The dataset's table of people, with :data:`PEOPLE_COLUMNS`.
        copies: The dataset's table of copies, in which tracks with the same ``footage`` are copies of each other.
    """
    tracks = get_track_ids(samples)

    # Find each sample's row in the table of people. `sure` says that a face track clearly shows its person and no
    # other.
    face_track_index = pc.index_in(tracks, people["track"].combine_chunks())
    fallback_person = pc.coalesce(samples["track"], samples["clip_id"])
    person = pc.if_else(
        people["sure"].take(face_track_index).fill_null(False), people["person"].take(face_track_index), fallback_person
    )
    footage = copies["footage"].take(pc.index_in(tracks, copies["track"].combine_chunks()))
    source = _make_source_keys(samples)
    shot = pa.array(_number_shots(people)).take(face_track_index)
    video = _find_connected_groups(source, footage, samples["audio_path"])
    return SampleGroupIds(factorize(person), video, _find_connected_groups(tracks, shot, footage), factorize(source))


def _make_source_keys(rows: pa.Table) -> pa.ChunkedArray:
    """Return a string for each row that identifies its source across datasets."""
    return pc.binary_join_element_wise(rows["dataset"], rows["source_key"], "\0")


def _find_connected_groups(*keys: pa.Array | pa.ChunkedArray) -> Ints:
    """Return a group number for each row, such that rows are in one group if a chain of equal values in these columns
    links them.

    A null value links nothing.
    """
    num_rows = len(keys[0])
    codes = np.array([factorize(key) for key in keys])

    # Build a graph with a node for each row and for each distinct value of each column, and link each row to its
    # values.
    key, row = np.nonzero(codes >= 0)
    num_nodes = num_rows * (len(keys) + 1)
    return label_components(row, (key + 1) * num_rows + codes[key, row], num_nodes)[:num_rows]


def _number_shots(people: pa.Table) -> Ints:
    """Return a shot number for each face track in the table of people.

    Face tracks without samples count too, because a long shot may pass through a segment that has no samples.
    """
    sources = factorize(_make_source_keys(people))
    segments = factorize(people["clip_id"])
    starts_s = people["t0_s"].to_numpy()
    ends_s = people["t1_s"].to_numpy()
    shots = np.zeros(len(people), np.int64)
    latest_face_track = -1  # The face track of the current shot that ends last.

    # Go through each source's face tracks by their start. `clip_id` identifies a face track's segment. Within a
    # segment, a face track must overlap the current shot, hence the negative gap. A shot is numbered after its first
    # face track.
    for face_track in np.lexsort((starts_s, sources)):
        max_gap_s = -_MIN_OVERLAP_S if segments[face_track] == segments[latest_face_track] else _MAX_SEGMENT_GAP_S
        is_same_shot = (
            latest_face_track >= 0
            and sources[face_track] == sources[latest_face_track]
            and starts_s[face_track] - ends_s[latest_face_track] <= max_gap_s
        )
        shots[face_track] = shots[latest_face_track] if is_same_shot else face_track
        if not is_same_shot or ends_s[face_track] > ends_s[latest_face_track]:
            latest_face_track = face_track
    return shots
