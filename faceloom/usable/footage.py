"""Find the samples of one dataset that show footage which another one sets aside for validation or testing."""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.id_index import is_among
from faceloom.duplicates.equal_files import mask_shared_places, read_places
from faceloom.shards.format.tracks import get_track_ids
from faceloom.splits.sample_set import SampleSet, identify_files
from faceloom.usable.comparison import compare_datasets


def mask_shared_footage(samples: SampleSet, held_out: SampleSet) -> Flags:
    """Return a mask of the samples that show footage of a held-out sample, from the same file or from a copy of it.

    Other passages of a held-out video, and other people in it, are not marked. Of a copy, the whole track is.
    """
    if not len(samples.rows) or not len(held_out.rows):
        return np.zeros(len(samples.rows), bool)
    files = identify_files(samples.rows, held_out.rows)
    places = []
    for sample_set, set_files in ((samples, files[: len(samples.rows)]), (held_out, files[len(samples.rows) :])):
        stored_places = read_places(sample_set.table)
        set_places = stored_places.take(pc.index_in(sample_set.rows["clip_id"], stored_places["clip_id"]))
        places.append(with_columns(set_places, file=set_files))

    # Related datasets divide a video alike, so a sample whose place is not exactly known matches only one with the same
    # times and face.
    is_in_same_file = mask_shared_places(places[0], places[1], or_possibly=not samples.is_related(held_out))
    if not len(pairs := compare_datasets(samples.table, held_out.table).pairs):
        return is_in_same_file
    is_held_out = is_among(_read_stored_tracks(held_out).take(pairs["other_row"]), held_out.tracks["clip_id"])
    return is_in_same_file | samples.mask_tracks(_read_stored_tracks(samples).take(pairs["row"]).filter(is_held_out))


def _read_stored_tracks(samples: SampleSet) -> pa.Array:
    """Return the id of the track of every stored sample in the dataset of a set."""
    names = [name for name in ("clip_id", "of_clip", "track") if name in samples.table.schema.names]
    return get_track_ids(samples.table.read(names, "stored"))
