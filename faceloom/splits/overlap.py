"""Find the samples of a training dataset that may show the people of held-out samples in another dataset.

A track's *signature* is a fingerprint for finding copies of the same footage, and may include a face embedding.
"""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.duplicates.groups import MIN_SIMILARITY
from faceloom.duplicates.people import alike
from faceloom.errors import UserError
from faceloom.lineage.faces import find_lookalike_tracks
from faceloom.shards.format.source_identity import qualify_keys
from faceloom.shards.side_tables.people import COLUMNS as OF_PEOPLE
from faceloom.shards.side_tables.people_of_samples import has_people
from faceloom.shards.side_tables.signatures import gather_signatures
from faceloom.splits.sample_set import SampleSet, identify_files


def mask_shared_people(samples: SampleSet, held_out: SampleSet, remedy: str) -> Flags:
    """Return a mask of the samples that may show a held-out person: by their video, an id, a name or a similar face.

    Args:
        remedy: How to validate without holding these people out, which ends the message of the error.

    Raises:
        UserError: If the held-out people were told apart by their faces, but those of the two sets cannot be compared.
    """
    is_shared = np.zeros(len(samples.rows), bool)
    if not len(samples.rows):
        return is_shared

    # A namesake is a video that has the name of a held-out video, but other bytes. Person ids derive from the names of
    # videos, so unrelated builds may give the same id to the different people in two such videos. Between unrelated
    # builds, the ids that occur in a namesake are therefore ignored.
    files = identify_files(samples.rows, held_out.rows)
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
    if lookalikes is None and not has_comparable_ids and has_people(held_out.table.root):
        raise UserError(
            f"{samples.table.root} may show the people who are held out in {held_out.table.root}, but their faces "
            "cannot be compared; that needs both build folders, made with the same people.model; or, if they have no "
            f"person in common, {remedy}"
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
