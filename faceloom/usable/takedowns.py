"""Find the stored samples that the receipts of takedowns keep out.

A takedown deletes its samples, so a dataset stores such samples only if a backup was restored, or if the takedown was
applied to another dataset alone.
"""

from collections.abc import Callable, Sequence
from functools import partial
from logging import getLogger
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.arrow.id_index import is_among
from faceloom.host.messages.commands import format_command
from faceloom.host.messages.plural import pluralize
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions import left_out
from faceloom.shards.format.source_identity import strip_audio_checksums
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.receipts import COLUMNS, PERSON_COLUMNS, TakedownKeys, key_of, read_takedown_keys
from faceloom.shards.side_tables.relations import concat_relations
from faceloom.storage.atomic_replace import RECEIPTS_FOLDER
from faceloom.storage.urls import is_remote

logger = getLogger(__name__)

_ELSEWHERE_REASON = f"matches footage of another dataset, which {left_out.TAKEN_DOWN_REASON}"
_NAME_COLUMNS = ("clip_id", "of_clip", "dataset", "source_key", "duplicate_of", "track")
"""The columns by which a video is recognised if its bytes are unknown."""


def find_put_back(table: SampleTable) -> pa.Table:
    """Return a left-out row for each sample that was taken down from a local dataset, and that a backup has restored.

    The ledger is read only if the dataset has returned to a state from before one of its receipts. A remote dataset is
    not checked, because finding a receipt that the restored inventory lacks takes a listing.
    """
    record = table.record
    if is_remote(table.root) or not record.complete or not (table.root / RECEIPTS_FOLDER).is_dir():
        return left_out.SCHEMA.empty_table()
    untouched_states = {record.checksum, *record.continues} - {removal.base for removal in record.removals}
    if not any(receipt.samples and receipt.base in untouched_states for receipt in table.receipts):
        return left_out.SCHEMA.empty_table()
    rows = table.read([name for name in (*COLUMNS, "outcome", "part") if name in table.schema.names], None)
    samples = rows.filter(pc.equal(rows["outcome"], "kept"))
    return left_out.make_left_out_rows(samples.filter(table.taken_down.rows(samples)), left_out.TAKEN_DOWN_REASON)


def find_taken_down_elsewhere(tables: Sequence[SampleTable], others: Sequence[Path]) -> list[pa.Table]:
    """Return, for each dataset, a left-out row for each sample that matches a takedown which it has not had itself.

    Args:
        others: Further datasets whose takedowns count, such as the training data for a validation set. Their takedowns of
            licences do not, because footage that may not be trained on may still be a benchmark.
    """
    other_keys = {root: read_takedown_keys(root) for root in others}
    keys_by_root = {root: _drop_licence_keys(keys) for root, keys in other_keys.items()}
    keys_by_root |= {table.root: table.taken_down for table in tables}
    results = []
    for table in tables:
        # A takedown that has reached this dataset has already told its namesakes and bystanders from what had to go.
        lacking = {root: keys.keys & table.taken_down.find_lacking(keys.keys) for root, keys in keys_by_root.items()}
        roots = [root for root, keys in lacking.items() if keys]
        missed = TakedownKeys.join(
            TakedownKeys(lacking[root], lacking[root] & keys_by_root[root].keys_without_checksums) for root in roots
        )
        rows = _find_matches(table, missed) if missed else left_out.SCHEMA.empty_table()
        if len(rows):
            removes_licences = any(other_keys[root].knows("licence") for root in roots if root in other_keys)
            logger.warning(
                "%s: skipping %s a takedown in another dataset; to apply that takedown here%s, run: %s",
                table.root,
                pluralize(len(rows), "sample that matches", "samples that match", grouped=True),
                ", and also delete all footage under the licences that were taken down there" * removes_licences,
                format_command("takedown", *roots, table.root),
            )
        results.append(rows)
    return results


def _drop_licence_keys(taken_down: TakedownKeys) -> TakedownKeys:
    """Return the keys without those that bar a licence."""
    keys = frozenset(key for key in taken_down.keys if not key.startswith("licence:"))
    return TakedownKeys(keys, keys & taken_down.keys_without_checksums)


def _find_matches(table: SampleTable, taken_down: TakedownKeys) -> pa.Table:
    """Return a left-out row for each stored sample that matches another dataset's keys, and for its known duplicates."""
    samples = table.read([name for name in (*COLUMNS, "part") if name in table.schema.names], "stored")

    def has_key(kinds: Sequence[str], name: str) -> bool:
        return any(key_of(kind, name) in taken_down.keys for kind in kinds)

    # A video that has lost only a part is barred as a whole, because another build may divide it differently.
    has_removed_bytes = partial(has_key, [kind for kind in ("content", "partial") if taken_down.knows(kind)])
    checksums = strip_audio_checksums(samples["file_checksum"])
    is_match = _mask_values(checksums, has_removed_bytes)
    is_match |= _mask_values(samples["licence"], partial(has_key, ["licence"]))
    for column in {*PERSON_COLUMNS}.intersection(samples.column_names):
        is_match |= _mask_values(samples[column], taken_down.has_name)

    # Two builds may give one name to different videos, so names count only where the bytes cannot be compared.
    names = samples.select([name for name in _NAME_COLUMNS if name in samples.column_names])
    lacks_checksum = np.asarray(checksums.is_null(), bool)
    is_match[lacks_checksum] |= taken_down.rows(names.filter(lacks_checksum))
    is_match |= TakedownKeys(taken_down.keys_without_checksums).rows(names)

    # `faceloom copies` has recorded the bytes of each track's better version, which may be in the other dataset.
    if table.sources.relations is not None:
        relations = concat_relations([table.sources.relations])
        is_worse = _mask_values(strip_audio_checksums(relations["copy_of_checksum"]), has_removed_bytes)
        is_match |= np.asarray(is_among(get_track_ids(samples), relations["clip_id"].filter(is_worse)), bool)

    # Add the better versions of the matches within this dataset, and then the worse versions of all.
    copies = table.sources.worse_copies
    ids = samples["clip_id"]
    is_match |= np.asarray(is_among(ids, copies["copy_of"].filter(is_among(copies["clip_id"], ids.filter(is_match)))))
    is_match |= np.asarray(is_among(ids, copies["clip_id"].filter(is_among(copies["copy_of"], ids.filter(is_match)))))
    return left_out.make_left_out_rows(samples.filter(is_match), _ELSEWHERE_REASON)


def _mask_values(column: pa.Array | pa.ChunkedArray, is_match: Callable[[str], bool]) -> Flags:
    """Return a mask of the values that pass a test, which is called once for each distinct text that is not empty."""
    matches = [value for value in column.unique().to_pylist() if value and is_match(value)]
    return np.array(pc.is_in(column.cast(pa.string()), pa.array(matches, pa.string())), bool)
