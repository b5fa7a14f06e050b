"""Hold some samples of a dataset, with the columns by which they are compared with those of another.

Two datasets are *related* if they come from the same *build*, the dataset that was made from the footage.
"""

from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.arrow.changed_columns import with_columns
from faceloom.lineage.originals import UNREADABLE, find_originals, list_original_states, list_state_ids
from faceloom.shards.contents.table import SampleTable, Scope
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.source_identity import identify_sources, qualify_keys
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.people import COLUMNS as OF_PEOPLE

_SAMPLE_COLUMNS = (
    *("clip_id", "part", "track", "of_clip", "dataset", "source_key", "duplicate_of", "file_checksum"),
    *("person_id", "may_show", *OF_PEOPLE),
)
"""The columns that splits and comparisons read, as far as a dataset has them."""


@dataclass(frozen=True)
class SampleSet:
    """Some samples of a dataset.

    Attributes:
        table: The dataset's table of samples.
        rows: The samples.
    """

    table: SampleTable
    rows: pa.Table

    @classmethod
    def from_dataset(cls, root: Path, scope: Scope = "training") -> "SampleSet":
        """Read the samples in ``scope``, which by default are those that training may use."""
        return cls.from_table(SampleTable(root, DatasetRecord.load_complete(root)), scope)

    @classmethod
    def from_table(cls, table: SampleTable, scope: Scope = "training") -> "SampleSet":
        """Read the samples in ``scope`` from a dataset's table."""
        return cls(table, table.read([name for name in _SAMPLE_COLUMNS if name in table.schema.names], scope))

    def filter(self, mask: Flags) -> "SampleSet":
        """Return the samples for which the mask is true."""
        return SampleSet(self.table, self.rows.filter(mask))

    def is_related(self, other: "SampleSet") -> bool:
        """Return whether both sets come from the same build, so that their ids are comparable."""
        return are_related(self.table.record, other.table.record)

    @cached_property
    def build(self) -> Path:
        """The dataset from which signatures and embeddings are read. For a repack, this is its build if that exists."""
        with suppress(*UNREADABLE):
            if originals := [*find_originals(self.table.root, self.table.record)]:
                return originals[-1]
        return self.table.root

    @cached_property
    def tracks(self) -> pa.Table:
        """The first row of each track, with the track's id as ``clip_id``."""
        track_ids = get_track_ids(self.rows)
        return with_columns(self.rows, clip_id=track_ids).take(pc.index_in(track_ids.unique(), track_ids))

    def mask_tracks(self, track_ids: pa.Array | pa.ChunkedArray) -> Flags:
        """Return a mask of the samples that belong to some tracks."""
        return np.asarray(pc.is_in(get_track_ids(self.rows), track_ids), bool)


def are_related(record: DatasetRecord, other: DatasetRecord) -> bool:
    """Return whether two datasets come from the same build."""
    states, other_states = ({*list_state_ids(each), *list_original_states(each.config)} for each in (record, other))
    return not states.isdisjoint(other_states)


def identify_files(rows: pa.Table, other_rows: pa.Table) -> pa.Array:
    """Return a text for each row of both tables that is equal for the rows of identical files.

    A file without a checksum is identified by its name.
    """
    all_rows = pa.concat_tables(
        table.select(["dataset", "source_key", "file_checksum"]) for table in (rows, other_rows)
    )

    # `identify_sources` joins each row's source name and checksum with "\0". A row without a checksum gets that of
    # another row with the same name, if there is one.
    checksums = pc.list_element(pc.split_pattern(identify_sources(all_rows), "\0"), 1)
    return pc.if_else(pc.equal(checksums, ""), qualify_keys(all_rows), checksums)
