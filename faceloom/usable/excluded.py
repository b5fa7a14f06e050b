"""Find the copies, in one dataset of a mix, of the footage that a condition excludes by name in another."""

from collections.abc import Iterator, Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.id_index import is_among
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions import left_out
from faceloom.shards.format.source_identity import strip_audio_checksums
from faceloom.splits.sample_set import SampleSet
from faceloom.usable.footage import mask_shared_footage

_REASON = f"{left_out.COPY_REASON_PREFIX}footage in another dataset of the mix, which the condition excludes"


def find_excluded_elsewhere(
    tables: Sequence[SampleTable], excluded_ids: Sequence[pa.Array]
) -> Iterator[tuple[int, pa.Table]]:
    """Yield the index of a dataset with left-out rows for its samples that show footage which another one excludes.

    Args:
        excluded_ids: For each dataset, the ids of the ledger rows that the condition excludes by name.
    """
    sample_sets = [SampleSet.from_table(table, "stored") for table in tables]
    for source, ids in zip(sample_sets, excluded_ids, strict=True):
        if not len(ids):
            continue
        excluded = source.filter(np.asarray(is_among(source.rows["clip_id"], ids), bool))

        # A video that gave no samples here may have given some elsewhere, so it is recognised by its bytes.
        rows = source.table.read(["clip_id", "file_checksum"], None)
        files = strip_audio_checksums(rows["file_checksum"].filter(is_among(rows["clip_id"], ids))).drop_null()
        files = files.filter(pc.invert(pc.is_in(files, strip_audio_checksums(source.rows["file_checksum"]))))
        for index, samples in enumerate(sample_sets):
            if samples.table.record.checksum != source.table.record.checksum:
                is_same_file = np.asarray(pc.is_in(strip_audio_checksums(samples.rows["file_checksum"]), files), bool)
                is_copy = is_same_file | mask_shared_footage(samples, excluded)
                yield index, left_out.make_left_out_rows(samples.rows.filter(is_copy), _REASON)
