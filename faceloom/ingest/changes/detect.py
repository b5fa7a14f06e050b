"""Find the sources whose files have changed since they were curated.

Stamps decide which files are suspect, and checksums confirm a change. Revisions are numbered. A negative ``size`` means
that the file is missing or its size is unknown.

Of a curated source, ``failed`` says that all its entries failed, and ``part`` is the first block that has it. ``stale``
says that it changed while it was curated, or that the file which it duplicates has changed since.
"""

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.arrow.flags import to_numpy_mask
from faceloom.curation.pipeline.contents import SourceChecksumReader
from faceloom.ingest.changes.tables import hash_originals, is_in_array, parse_sizes
from faceloom.shards.format.commits import is_newer_than_block
from faceloom.shards.format.source_identity import strip_audio_checksums


def find_changed(
    dataset: Path, listed: pa.Table, curated: pa.Table, last_seen: pa.Table, checksum_reader: SourceChecksumReader
) -> tuple[Flags, Flags]:
    """Find out which sources have changed, reading as few files as possible.

    A file is read only if its stamp or revision differs from the last listing's, and its size does not already prove a
    change. The three tables are aligned: row ``i`` of each describes the same source, or is null if that table lacks
    it.

    Args:
        listed: The sources in the current listing, with their ``revision``. Those with a null stamp are skipped.
        curated: The sources as they were curated, from :func:`read_curated_sources`.
        last_seen: The sources in the last listing, from ``sources.parquet``.

    Returns:
        Two bool masks: the sources that have changed, and those that could not be read to find out.
    """
    was_seen = to_numpy_mask(last_seen["source"].is_valid())
    has_checksum = to_numpy_mask(curated["checksum"].is_valid())
    has_stamp = to_numpy_mask(listed["stamp"].is_valid())
    # A build stores a changed file's new stamp, with the number of the revision that it plans, before it curates the
    # file again. If it is killed in between, the stamps agree although the ledger still describes the old file. The
    # source's revision in the dataset then differs from the one in the last listing.
    was_interrupted = to_numpy_mask(pc.not_equal(listed["revision"], last_seen["revision"]))
    is_suspect = has_stamp & (was_interrupted | ~to_numpy_mask(pc.equal(listed["stamp"], last_seen["stamp"])))

    old_sizes = pc.coalesce(parse_sizes(curated["checksum"]), last_seen["size"])
    is_resized = to_numpy_mask(pc.not_equal(listed["size"], old_sizes)) & to_numpy_mask(
        pc.greater_equal(pc.min_element_wise(listed["size"], old_sizes), 0)
    )

    # A source that failed without a checksum is retried if its stamp changes. If the last listing lacks it, the file's
    # time is compared with that of its block instead.
    is_failed_without_checksum = ~has_checksum & to_numpy_mask(curated["failed"])
    is_unseen_failure = is_failed_without_checksum & has_stamp & ~was_seen
    files = zip(
        listed["path"].filter(is_unseen_failure).to_pylist(),
        curated["part"].filter(is_unseen_failure).to_pylist(),
        strict=True,
    )
    is_failed_without_checksum[is_unseen_failure] = [is_newer_than_block(path, dataset, block) for path, block in files]

    # Settle the cases that need no reading. A suspect has changed if its size has. It also counts as changed if it has
    # no checksum to compare, and has failed or was interrupted. A stale source counts in any case. Then compare the
    # checksums of the remaining suspects.
    is_changed = (is_suspect & (is_resized | is_failed_without_checksum | (was_interrupted & ~has_checksum))) | (
        has_stamp & to_numpy_mask(curated["stale"])
    )

    must_read = is_suspect & has_checksum & ~is_changed
    is_unreadable = np.zeros(len(listed), bool)
    new_checksums = checksum_reader.read(listed.filter(must_read))
    old_checksums = curated["checksum"].filter(must_read)
    # Decide where the separate audio files are compared too. The new checksum must include one, because deleting an
    # audio file is no change. If the old checksum includes none, the audio counts as added only if the source is in the
    # last listing, because a ledger need not have a checksum for unused audio. A duplicate's audio is not
    # compared, because its old checksum may be that of its original.
    compares_audio = _has_audio(new_checksums) & (_has_audio(old_checksums) | was_seen[must_read])
    compares_audio &= to_numpy_mask(curated["duplicate_of"].is_null())[must_read]
    is_changed[must_read] = to_numpy_mask(
        pc.not_equal(strip_audio_checksums(new_checksums), strip_audio_checksums(old_checksums))
    ) | (compares_audio & to_numpy_mask(pc.not_equal(new_checksums, old_checksums)))
    is_unreadable[must_read] = to_numpy_mask(new_checksums.is_null())

    # A duplicate was rejected without analysis, in favour of its original. So it counts as changed if the original has.
    return is_changed | (
        has_stamp & is_in_array(hash_originals(curated), listed["source"].filter(is_changed))
    ), is_unreadable


def _has_audio(checksums: pa.Array | pa.ChunkedArray) -> Flags:
    """Return a mask of the checksums that include a separate audio file."""
    return to_numpy_mask(pc.match_substring(checksums, "+"))
