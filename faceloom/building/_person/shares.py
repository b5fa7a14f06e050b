"""How much of a dataset each person has, and how much of them was skipped."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.rules.table import NOT_IN_PHOTOS
from faceloom.shards._contents.clips import ClipTable, concat_ledger_rows
from faceloom.shards._format.catalogue import VOLUME_BLOCKS
from faceloom.shards._format.photos import PHOTO_DURATION_S
from faceloom.shards._format.tracks import get_track_ids
from faceloom.shards.dataset import DatasetRecord

_COLUMNS = ["clip_id", "of_clip", "track", "outcome", "stretches"]


@dataclass(frozen=True)
class PerPersonTotals:
    """By person's id; under None, what belongs to nobody's lane."""

    samples: Counter[str | None]
    seconds: Counter[str | None]
    """Of the samples."""
    skipped_s: Counter[str | None]
    """Of lanes that were far from the build's photos."""
    photos: dict[str | None, list[str]]
    """The clip ids of their photos in the footage."""

    def count_photos(self, people: Iterable[str | None]) -> int:
        """How many photos show any of these ``people``."""
        return len({photo for each in people for photo in self.photos.get(each, ())})


def count_per_person(dataset: Path, people: pa.Table) -> PerPersonTotals:
    """Count the complete ``dataset``. Raises :class:`UserError` if its ledger cannot be read."""
    clips = ClipTable(dataset, range(DatasetRecord.load(dataset).manifest.blocks))
    in_photos = clips.replaced.drop_replaced(people.filter(pc.equal(people["t1_s"], PHOTO_DURATION_S)))
    shares = PerPersonTotals(Counter(), Counter(), Counter(), {})
    for lane in in_photos.select(["person", "clip_id"]).to_pylist():
        shares.photos.setdefault(lane["person"], []).append(lane["clip_id"])
    people, parts = people.select(["clip_id", "lane", "t0_s", "track", "person"]), people["part"].to_numpy()
    blocks = (rows for _, rows in clips.iter_blocks(_COLUMNS))
    for first in range(0, len(clips.parts), VOLUME_BLOCKS):
        ledger = concat_ledger_rows(islice(blocks, VOLUME_BLOCKS))
        lanes = people.filter((first <= parts) & (parts < first + VOLUME_BLOCKS))
        kept = ledger.drop_columns("stretches").filter(pc.equal(ledger["outcome"], "kept"))
        owners = lanes["person"].take(pc.index_in(get_track_ids(kept), lanes["track"]))
        shares.samples.update(owners.to_numpy())
        lists = ledger["stretches"].combine_chunks()
        stretches = pa.Table.from_struct_array(lists.flatten())
        seconds = pc.subtract(stretches["t1_s"], stretches["t0_s"])
        sample = pc.index_in(stretches["sample"], kept["clip_id"])
        _add(shares.seconds, owners.take(sample.drop_null()), seconds.filter(sample.is_valid()))
        skipped = pc.and_(sample.is_null(), pc.equal(stretches["rule"], NOT_IN_PHOTOS))
        stretches = stretches.append_column("clip_id", ledger["clip_id"].take(pc.list_parent_indices(lists)))
        if len(stretches := stretches.filter(skipped)):
            lane = pc.index_in(_name_starts(stretches), _name_starts(lanes))
            _add(shares.skipped_s, lanes["person"].take(lane), seconds.filter(skipped))
    return shares


def _name_starts(rows: pa.Table) -> pa.ChunkedArray:
    return pc.binary_join_element_wise(*(rows[name].cast(pa.string()) for name in ("clip_id", "lane", "t0_s")), " ")


def _add(totals: Counter[str | None], people: pa.ChunkedArray, seconds: pa.ChunkedArray) -> None:
    names = people.unique()
    sums = np.bincount(pc.index_in(people, names).to_numpy(), seconds.to_numpy())
    totals.update(dict(zip(names.to_pylist(), sums.tolist(), strict=True)))
