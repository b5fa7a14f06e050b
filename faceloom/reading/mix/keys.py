"""The keys that a mix adds to samples and to a loader's state, and its ``__key__``.

A sample's ``__key__`` is its id. Ids are hashes of names, so two datasets may give one id to samples of different
videos. In a mix, the sample of the later dataset then gets the key ``ID@INDEX``, with its dataset's index in the list.
"""

from collections.abc import Mapping, Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.format.source_identity import pair_with_checksums

DATASET_INDEX_KEY = "__dataset__"
"""The key in a sample that holds the index of its dataset in the mix."""
DATASET_STATES_KEY = "datasets"
"""The key in a loader's state that lists what each dataset needs to resume, with None for one that had no samples."""
ID_COLUMNS = ("clip_id", "file_checksum")
"""The columns that tell the samples of different videos apart."""
_SEPARATOR = "@"


class MixKeys:
    """Gives the samples of a mix keys that differ for different videos.

    Args:
        samples: The :data:`ID_COLUMNS` of each dataset, by its index in the mix. Pass all stored samples, so that a key
            does not depend on which of them are selected.
    """

    def __init__(self, samples: Mapping[int, pa.Table]) -> None:
        self._clashing_ids: dict[int, frozenset[str]] = {}
        """For each dataset, the ids that the first dataset with that id uses for another video."""
        if len(samples) < 2:
            return
        rows = pa.concat_tables(samples.values(), promote_options="default")
        dataset_indices = np.repeat(list(samples), list(map(len, samples.values())))
        identities = pair_with_checksums(rows["clip_id"], rows["file_checksum"])
        first_identities = identities.take(pc.index_in(rows["clip_id"], rows["clip_id"]))
        is_clash = np.asarray(pc.not_equal(identities, first_identities), bool)
        for index in samples:
            clashing_ids = rows["clip_id"].filter(is_clash & (dataset_indices == index))
            self._clashing_ids[index] = frozenset(clashing_ids.to_pylist())

    def get_key(self, dataset_index: int, clip_id: str) -> str:
        """Return the ``__key__`` of a dataset's sample."""
        is_clash = clip_id in self._clashing_ids.get(dataset_index, ())
        return f"{clip_id}{_SEPARATOR}{dataset_index}" if is_clash else clip_id


def parse_key(key: str, num_datasets: int) -> tuple[str, Sequence[int]]:
    """Split a sample's id or an ``ID@INDEX`` into the id and the indices of the datasets in which to look for it."""
    clip_id, _, index = key.partition(_SEPARATOR)
    if index.isdecimal() and int(index) < num_datasets:
        return clip_id, [int(index)]
    return key, range(num_datasets)
