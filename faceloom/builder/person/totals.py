"""Count each person's samples, seconds and photos in a dataset, and how much of their footage was skipped.

A stretch in the ledger names the ``sample`` that was made from it, or the ``rule`` that rejected it. Three stored
columns lead from there to the table of people: ``part`` is the number of a block, ``lane`` the number of a face track
within its shot, and ``track`` the id of a face track that has samples.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.rules.table import NOT_IN_PHOTOS
from faceloom.shards.catalogue.tables import VOLUME_BLOCKS
from faceloom.shards.contents.ledger_table import LedgerTable, concat_ledger_rows
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.photos import PHOTO_DURATION_S
from faceloom.shards.format.tracks import get_track_ids

_COLUMNS = ["clip_id", "of_clip", "track", "outcome", "stretches"]


@dataclass(frozen=True)
class PerPersonTotals:
    """Totals by person id. The key None collects what cannot be attributed to a person."""

    samples: Counter[str | None]
    seconds: Counter[str | None]
    """The duration of each person's samples."""
    skipped_s: Counter[str | None]
    """The duration that was skipped because the face was too unlike the photos with which the build was begun."""
    photos: dict[str | None, list[str]]
    """The entry ids of the photos in the footage that show each person."""

    def count_photos(self, people: Iterable[str | None]) -> int:
        """Return the number of photos that show at least one of these people."""
        return len({photo for person in people for photo in self.photos.get(person, ())})


def count_per_person(dataset: Path, people: pa.Table) -> PerPersonTotals:
    """Count the samples, seconds and photos of each person in a complete dataset.

    Args:
        people: The table of ``people.parquet``.

    Raises:
        UserError: If the ledger cannot be read.
    """
    ledger_table = LedgerTable(dataset, range(DatasetRecord.load(dataset).manifest.blocks))

    # A photo's face tracks are recognised by their nominal end time. An entry is *replaced* if its source was processed
    # again or removed from the input list.
    photo_face_tracks = ledger_table.replaced.drop_replaced(people.filter(pc.equal(people["t1_s"], PHOTO_DURATION_S)))
    totals = PerPersonTotals(Counter(), Counter(), Counter(), {})
    for face_track in photo_face_tracks.select(["person", "clip_id"]).to_pylist():
        totals.photos.setdefault(face_track["person"], []).append(face_track["clip_id"])

    # Read the ledger ``VOLUME_BLOCKS`` blocks at a time, together with the face tracks of those blocks.
    face_track_blocks = people["part"].to_numpy()
    people = people.select(["clip_id", "lane", "t0_s", "track", "person"])
    blocks = (rows for _, rows in ledger_table.iter_blocks(_COLUMNS))
    for first_block in range(0, len(ledger_table.blocks), VOLUME_BLOCKS):
        ledger = concat_ledger_rows(islice(blocks, VOLUME_BLOCKS))
        face_tracks = people.filter(
            (first_block <= face_track_blocks) & (face_track_blocks < first_block + VOLUME_BLOCKS)
        )

        # Each kept row is a sample. Its track leads to its face track, and so to its person.
        sample_rows = ledger.drop_columns("stretches").filter(pc.equal(ledger["outcome"], "kept"))
        sample_people = face_tracks["person"].take(pc.index_in(get_track_ids(sample_rows), face_tracks["track"]))
        totals.samples.update(sample_people.to_numpy())

        # A sample's duration is the sum of the stretches that name it.
        stretch_lists = ledger["stretches"].combine_chunks()
        stretches = pa.Table.from_struct_array(stretch_lists.flatten())
        seconds = pc.subtract(stretches["t1_s"], stretches["t0_s"])
        sample_indices = pc.index_in(stretches["sample"], sample_rows["clip_id"])
        _add_seconds(
            totals.seconds, sample_people.take(sample_indices.drop_null()), seconds.filter(sample_indices.is_valid())
        )

        # A skipped stretch has no sample, so it is matched to its face track by entry, face track number and start time.
        is_skipped = pc.and_(sample_indices.is_null(), pc.equal(stretches["rule"], NOT_IN_PHOTOS))
        stretches = stretches.append_column("clip_id", ledger["clip_id"].take(pc.list_parent_indices(stretch_lists)))
        if len(stretches := stretches.filter(is_skipped)):
            face_track_indices = pc.index_in(_make_face_track_keys(stretches), _make_face_track_keys(face_tracks))
            _add_seconds(totals.skipped_s, face_tracks["person"].take(face_track_indices), seconds.filter(is_skipped))
    return totals


def _make_face_track_keys(rows: pa.Table) -> pa.ChunkedArray:
    """Return a key for each row, made of its entry id, face track number and start time."""
    return pc.binary_join_element_wise(*(rows[name].cast(pa.string()) for name in ("clip_id", "lane", "t0_s")), " ")


def _add_seconds(totals: Counter[str | None], people: pa.ChunkedArray, seconds: pa.ChunkedArray) -> None:
    """Add each duration to the total of the person at the same index."""
    person_ids = people.unique()
    sums = np.bincount(pc.index_in(people, person_ids).to_numpy(), seconds.to_numpy())
    totals.update(dict(zip(person_ids.to_pylist(), sums.tolist(), strict=True)))
