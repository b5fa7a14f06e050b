"""Find the doubtful tracks, which stay in a dataset after a person is taken down although they may show that person.

A track is doubtful if its face may be the person's, or if it shows somebody else but its crop or its audio may include
the person. The user must decide about each one.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.dataset import index_path, tar_path
from faceloom.shards.decisions.decisions import ReviewDecision
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.index import DamageError, read_field, read_index
from faceloom.shards.schema import decode_field
from faceloom.shards.side_tables.receipts import TakedownKeys
from faceloom.takedown.erasure.face_tracks import StoredFaceTrack
from faceloom.takedown.search.people_shown import TrackSummary, summarise_face_track
from faceloom.takedown.search.recognition import RecognisedFaceTracks, to_stored_face_tracks

MAY_BE_PERSON_REASON = "may be the person"
"""The reason for doubting a track whose own face may be the person's."""
IN_CROP_REASON = "the person may be in the crop"
"""The reason for doubting a track whose crop may include the person."""
HEARD_REASON = "the person's voice may be heard"
"""The reason for doubting a track with speech from a video that loses somebody."""
_MIN_OVERLAP_S = 0.05
"""Two face tracks count as visible at the same time if they overlap by more than this many seconds."""


@dataclass(frozen=True)
class DoubtfulTrack:
    """A track that may show the removed person, and about which the user must decide.

    Attributes:
        reason: :data:`MAY_BE_PERSON_REASON`, :data:`IN_CROP_REASON` or :data:`HEARD_REASON`.
        drop: A new review decision that keeps the track out of exports and training until then, if one is needed.
    """

    face_track: StoredFaceTrack
    reason: str
    drop: ReviewDecision | None = None

    @property
    def track(self) -> TrackSummary:
        """The track's id, time and position in the frame, for showing it to the user."""
        return summarise_face_track(self.face_track)


def find_doubtful_tracks(
    root: Path,
    recognised: RecognisedFaceTracks,
    remaining_samples: pa.Table,
    earlier_keys: TakedownKeys,
    heard: Sequence[StoredFaceTrack],
) -> list[DoubtfulTrack]:
    """Return the doubtful tracks of the dataset ``root``, sorted by source and time.

    A track that is doubtful for several reasons gets the first of those that :class:`DoubtfulTrack` lists.

    Args:
        recognised: The dataset's face tracks that show the person (``matching``), that may do so (``doubtful``), and
            the table of all its face tracks (``people``).
        remaining_samples: The ledger rows of the samples that stay, with the column ``part``.
        earlier_keys: The receipt keys of earlier takedowns of the same people, which remember the tracks that had them
            in the crop.
        heard: The face tracks in whose audio the person may be heard.
    """
    remaining_face_tracks = recognised.people.filter(
        pc.is_in(recognised.people["track"], get_track_ids(remaining_samples), skip_nulls=True)
    )
    remaining_tracks = set(remaining_face_tracks["track"].to_pylist())

    # An earlier takedown has removed the person's face tracks, so the overlap cannot be computed again. Its ``beside``
    # keys name the tracks that it found.
    in_crop_face_tracks = [
        *to_stored_face_tracks(
            remaining_face_tracks.filter(earlier_keys.among("beside", remaining_face_tracks["track"]))
        )
    ]
    in_crop_face_tracks += _iter_face_tracks_with_person_in_crop(
        root, recognised.matching, remaining_face_tracks, remaining_samples
    )
    doubt_by_track = {face_track.track: DoubtfulTrack(face_track, HEARD_REASON) for face_track in heard}
    doubt_by_track |= {
        face_track.track: DoubtfulTrack(face_track, why)
        for why, face_tracks in ((IN_CROP_REASON, in_crop_face_tracks), (MAY_BE_PERSON_REASON, recognised.doubtful))
        for face_track in face_tracks
        if face_track.track in remaining_tracks
    }
    return sorted(
        doubt_by_track.values(), key=lambda doubt: (doubt.track.source, doubt.face_track.t0_s, doubt.face_track.lane)
    )


def _iter_face_tracks_with_person_in_crop(
    root: Path, person_face_tracks: Sequence[StoredFaceTrack], other_face_tracks: pa.Table, samples: pa.Table
) -> Iterator[StoredFaceTrack]:
    """Yield the other face tracks whose crop overlaps the typical face box of a simultaneous face track of the person.

    A face track may be yielded several times. If a block cannot be read, all its candidates are yielded.

    Args:
        person_face_tracks: The face tracks of the removed person.
        other_face_tracks: The rows of ``people.parquet`` for the tracks that stay.
        samples: The ledger rows of the samples that stay.
    """
    person_face_tracks_by_source: defaultdict[tuple[str, str], list[StoredFaceTrack]] = defaultdict(list)
    for face_track in person_face_tracks:
        person_face_tracks_by_source[face_track.dataset, face_track.source_key].append(face_track)

    # The candidates are the tracks that are visible at the same time as the person. Each comes with the person's face
    # boxes.
    candidate_by_track: dict[str | None, tuple[StoredFaceTrack, list[list[float]]]] = {}
    source_keys = pa.array({key for _, key in person_face_tracks_by_source}, pa.string())
    for other_face_track in to_stored_face_tracks(
        other_face_tracks.filter(pc.is_in(other_face_tracks["source_key"], source_keys))
    ):
        source_face_tracks = person_face_tracks_by_source[other_face_track.dataset, other_face_track.source_key]
        simultaneous_face_tracks = (
            person_face_track
            for person_face_track in source_face_tracks
            if min(person_face_track.t1_s, other_face_track.t1_s) - max(person_face_track.t0_s, other_face_track.t0_s)
            > _MIN_OVERLAP_S
        )
        if faces := [
            person_face_track.face for person_face_track in simultaneous_face_tracks if person_face_track.face
        ]:
            candidate_by_track[other_face_track.track] = other_face_track, faces

    # Read the crops of the candidates' samples from the tars, one block at a time.
    rows = pa.table({"part": samples["part"], "clip_id": samples["clip_id"], "track": get_track_ids(samples)})
    rows = rows.filter(pc.is_in(rows["track"], pa.array(candidate_by_track.keys(), pa.string()))).sort_by("part")
    for block, block_rows in groupby(rows.to_pylist(), lambda row: row["part"]):
        candidate_by_sample = {row["clip_id"]: candidate_by_track[row["track"]] for row in block_rows}
        try:
            index = read_index(index_path(root, block))
            for sample, (face_track, faces) in candidate_by_sample.items():
                meta = decode_field("meta.json", read_field(tar_path(root, block), index.entry(sample, "meta.json")))
                if any(_crop_overlaps_face(meta, face) for face in faces):
                    yield face_track
        except DamageError, KeyError:  # Damage must neither stop a takedown nor hide anything from it.
            yield from (face_track for face_track, _ in candidate_by_sample.values())


def _crop_overlaps_face(meta: Mapping[str, Any], face: Sequence[float]) -> bool:
    """Return whether any crop of a sample, or of the clips that are exported from it, overlaps a face box.

    Args:
        meta: The sample's ``meta.json``.
        face: The box as x0, y0, x1, y1 in fractions of the source frame.
    """
    width, height = meta["source_wh"]
    x0, y0, x1, y1 = (fraction * size for fraction, size in zip(face, (width, height) * 2, strict=True))

    # `longer` is a longer time span around the sample, and `framed` holds the crop of an exported clip.
    windows = meta, meta.get("longer", {})
    crops = (framing["crop_xywh"] for window in windows for framing in (window, window.get("framed")) if framing)
    return any(x < x1 and x0 < x + w and y < y1 and y0 < y + h for x, y, w, h in crops)
