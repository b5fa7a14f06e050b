"""Find what a dataset still knows of a removed source after the source's block was emptied.

A takedown finds footage by its ledger rows. ``verify --forget shards`` empties the damaged blocks, which deletes these
rows. But their face tracks stay in ``people.parquet`` until the next build, so that the people keep their ids. So do
the stills of these face tracks, the reviewers' decisions, and the clips in exports. Here, such face tracks are called
*leftover*. A takedown that removes them also removes the rest.
"""

from collections.abc import Collection, Iterable, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.receipts import key_of
from faceloom.takedown.erasure.face_tracks import StoredFaceTrack
from faceloom.takedown.search.recognition import add_face_track_names, to_stored_face_tracks
from faceloom.takedown.survey import TakedownSurvey


def read_leftover_face_tracks(survey: TakedownSurvey, ledger_blocks: pa.ChunkedArray) -> list[StoredFaceTrack]:
    """Return the face tracks of the blocks that have no ledger row. Nothing is read unless there is such a block.

    Args:
        ledger_blocks: The block number of each of the dataset's ledger rows.
    """
    empty_blocks = set(range(survey.record.manifest.blocks)).difference(ledger_blocks.unique().to_pylist())
    if not empty_blocks or survey.record.repacked:  # A repack has other blocks than those that its face tracks name.
        return []
    people = read_people(survey.root)
    return to_stored_face_tracks(add_face_track_names(people.filter(pc.field("part").isin(sorted(empty_blocks)))))


def find_leftover_source(leftover_face_tracks: Iterable[StoredFaceTrack], name: str) -> str | None:
    """Return the ``DATASET/KEY`` of the source that ``--source name`` means, or None unless exactly one matches."""
    sources = {
        _name_source(face_track)
        for face_track in leftover_face_tracks
        if name in (face_track.source_key, _name_source(face_track))
    }
    return sources.pop() if len(sources) == 1 else None


def close_leftover_sources(
    leftover_face_tracks: Collection[StoredFaceTrack], removed_face_tracks: Sequence[StoredFaceTrack]
) -> set[str]:
    """Return the keys that keep the next build from adding again a source from which a leftover face track is removed."""
    removed_names = {face_track.name for face_track in removed_face_tracks}
    return {
        key_of("closed", _name_source(face_track))
        for face_track in leftover_face_tracks
        if face_track.name in removed_names
    }


def choose_leftover_face_tracks(
    leftover_face_tracks: Iterable[StoredFaceTrack], keys: Collection[str]
) -> list[StoredFaceTrack]:
    """Return the leftover face tracks of the sources that lose anything, according to a takedown's ``keys``.

    All of a source's face tracks go, because the rows that would tell the removed footage from the rest are lost.
    """
    kinds = ("source", "closed", "lost")
    return [
        face_track
        for face_track in leftover_face_tracks
        if any(key_of(kind, _name_source(face_track)) in keys for kind in kinds)
    ]


def _name_source(face_track: StoredFaceTrack) -> str:
    """Return the name by which receipts know the source of a face track."""
    return f"{face_track.dataset}/{face_track.source_key}"
