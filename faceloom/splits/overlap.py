"""Find the samples of a training dataset that share footage or people with held-out samples of another dataset.

A track's *signature* is a fingerprint for finding copies of the same footage, and may include a face embedding. Two
datasets are *related* if they come from the same *build*, the dataset that was made from the footage.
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
from faceloom.duplicates.copies import find_links
from faceloom.duplicates.equal_files import mask_shared_places, read_places
from faceloom.duplicates.groups import MIN_SIMILARITY, codes_of
from faceloom.duplicates.people import alike
from faceloom.errors import UserError
from faceloom.lineage.faces import find_lookalike_tracks
from faceloom.lineage.originals import UNREADABLE, find_originals, list_original_states, list_state_ids
from faceloom.shards.contents.table import SampleTable, Scope
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.source_identity import identify_sources, qualify_keys
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.people import COLUMNS as OF_PEOPLE
from faceloom.shards.side_tables.people_of_samples import has_people
from faceloom.shards.side_tables.signatures import gather_signatures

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
        states, other_states = (
            {*list_state_ids(record), *list_original_states(record.config)}
            for record in (self.table.record, other.table.record)
        )
        return not states.isdisjoint(other_states)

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


def mask_shared_footage(samples: SampleSet, held_out: SampleSet) -> Flags:
    """Return a mask of the samples that show footage of a held-out sample, from the same file or from a copy of it.

    Other passages of a held-out video, and other people in it, are not marked.
    """
    if not len(samples.rows) or not len(held_out.rows):
        return np.zeros(len(samples.rows), bool)
    files = _identify_files(samples.rows, held_out.rows)
    places = []
    for sample_set, set_files in ((samples, files[: len(samples.rows)]), (held_out, files[len(samples.rows) :])):
        stored_places = read_places(sample_set.table)
        set_places = stored_places.take(pc.index_in(sample_set.rows["clip_id"], stored_places["clip_id"]))
        places.append(with_columns(set_places, file=set_files))

    # Related datasets divide a video alike, so a sample whose place is not exactly known matches only one with the same
    # times and face.
    is_in_same_file = mask_shared_places(places[0], places[1], or_possibly=not samples.is_related(held_out))

    # ``order`` gives each signature's position among the tracks of both sets. A link joins one track of each, of which
    # the held-out one comes later. Tracks of equal files are not compared again.
    track_ids = [sample_set.tracks["clip_id"].combine_chunks() for sample_set in (samples, held_out)]
    sources = codes_of(pa.chunked_array([_identify_files(samples.tracks, held_out.tracks)]))
    with gather_signatures([samples.build, held_out.build], track_ids) as (signatures, order):
        links = find_links(signatures, sources[order], order >= len(samples.tracks))
    copied_tracks = track_ids[0].take(np.array([min(order[link.a], order[link.b]) for link in links], np.int64))
    return is_in_same_file | samples.mask_tracks(copied_tracks)


def mask_shared_people(samples: SampleSet, held_out: SampleSet, *, needs_faces: bool) -> Flags:
    """Return a mask of the samples that may show a held-out person: by their video, an id, a name or a similar face.

    Args:
        needs_faces: Whether to raise :class:`UserError` if the held-out people were told apart by their faces, but the
            faces of the two sets cannot be compared.
    """
    is_shared = np.zeros(len(samples.rows), bool)
    if not len(samples.rows):
        return is_shared

    # A namesake is a video that has the name of a held-out video, but other bytes. Person ids derive from the names of
    # videos, so unrelated builds may give the same id to the different people in two such videos. Between unrelated
    # builds, the ids that occur in a namesake are therefore ignored.
    files = _identify_files(samples.rows, held_out.rows)
    own_files = files[: len(samples.rows)]
    held_out_files = files[len(samples.rows) :]
    same_name_rows = pc.index_in(qualify_keys(samples.rows), qualify_keys(held_out.rows))
    is_namesake = pc.not_equal(own_files, held_out_files.take(same_name_rows)).fill_null(False)
    for name in {"person_id", *OF_PEOPLE}.intersection(samples.rows.column_names, held_out.rows.column_names):
        values = held_out.rows[name].filter(pc.not_equal(held_out.rows[name], ""))
        if name == "person" and not samples.is_related(held_out):
            values = values.filter(pc.invert(pc.is_in(values, samples.rows[name].filter(is_namesake))))
        is_shared |= np.asarray(pc.is_in(samples.rows[name], values), bool)

    # If both sets come from one build whose faces were clustered, the ids above say which people of a video are held
    # out. Otherwise, every sample from a file that has a held-out sample is marked.
    has_comparable_ids = samples.is_related(held_out) and has_people(samples.table.root)
    if not has_comparable_ids:
        is_shared |= np.asarray(pc.is_in(own_files, held_out_files), bool)

    lookalikes = _find_lookalikes(samples, held_out)
    if needs_faces and lookalikes is None and not has_comparable_ids and has_people(held_out.table.root):
        raise UserError(
            f"--hold-out-people: {samples.table.root} may show the people who are held out of {held_out.table.root}, "
            "but their faces cannot be compared; that needs both build folders, made with the same people.model; or, if "
            "they have no person in common, split the latter with `faceloom shards repack`, and pass --held-out"
        )
    return is_shared | samples.mask_tracks(pa.array(lookalikes or (), pa.string()))


def _find_lookalikes(samples: SampleSet, held_out: SampleSet) -> set[str] | None:
    """Return the ids of the tracks whose face resembles a held-out one, or None if the faces cannot be compared."""
    lookalikes = find_lookalike_tracks(samples.build, samples.tracks, held_out.build, held_out.tracks)

    # The signatures have embeddings of a second model, if one was set. Only those of equal size are comparable.
    track_ids = [sample_set.tracks["clip_id"].combine_chunks() for sample_set in (samples, held_out)]
    with gather_signatures([samples.build, held_out.build], track_ids) as (signatures, order):
        for indices, embeddings in signatures.persons.values():
            is_held_out = order[indices] >= len(samples.tracks)
            if is_held_out.any() and not is_held_out.all():
                is_similar = alike(embeddings[~is_held_out], embeddings[is_held_out], MIN_SIMILARITY)
                similar_ids = track_ids[0].take(order[indices[~is_held_out][is_similar]])
                lookalikes = {*(lookalikes or ()), *similar_ids.to_pylist()}
    return lookalikes


def _identify_files(rows: pa.Table, other_rows: pa.Table) -> pa.Array:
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
