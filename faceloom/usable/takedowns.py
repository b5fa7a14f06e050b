"""Apply the takedowns of some datasets to the others that are used with them."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import permutations
from logging import getLogger
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.arrow.id_index import is_among
from faceloom.errors import UserError
from faceloom.host.messages.commands import format_command
from faceloom.host.messages.plural import pluralize
from faceloom.lineage.originals import UNREADABLE, find_originals
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions import left_out
from faceloom.shards.format.source_identity import strip_audio_checksums
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.receipts import (
    COLUMNS,
    LATE,
    PERSON_COLUMNS,
    Receipt,
    TakedownKeys,
    key_of,
    read_receipts,
    read_takedown_keys,
)
from faceloom.shards.side_tables.relations import concat_relations

logger = getLogger(__name__)

_ELSEWHERE_REASON = f"matches footage of another dataset, which {left_out.TAKEN_DOWN_REASON}"
_FOOTAGE_KINDS = frozenset(("source", "clip", "track", "lane", "closed", "content", "partial", "person", "name"))
"""The kinds of keys that a takedown of footage or of a person leaves, and one of a licence does not."""
_NAME_COLUMNS = ("clip_id", "of_clip", "dataset", "source_key", "duplicate_of", "track")
"""The columns by which a video is recognised if its bytes are unknown."""


def refuse_unshared_takedowns(tables: Sequence[SampleTable]) -> None:
    """Raise :class:`UserError` if one of the datasets of a mix has missed a takedown of footage or people in another.

    That dataset may have the footage in another file, which nothing can recognise any more, because a takedown deletes
    the signatures. So a dataset that got the takedown late is refused too, until the user has looked through it. The
    takedown of a licence spares such copies, and so does not count.
    """
    roots = [*dict.fromkeys(table.root for table in tables)]
    for table, source in permutations(tables, 2):
        if not any(
            key.partition(":")[0] in _FOOTAGE_KINDS for key in table.taken_down.find_lacking(source.taken_down.keys)
        ):
            continue
        remedy = f"run: {format_command('takedown', *roots)}"
        if any(other.taken_down.knows("licence") for other in tables):
            remedy += (
                "\nThat also deletes, from all of them, the footage under the licences that were taken down; to keep "
                "it, add the --source, --person or --track of each other takedown, and run the command once for each"
            )
        raise UserError(
            f"{table.root} has not had a takedown that {source.root} has had, and may contain the same footage; to "
            f"apply the takedowns to all datasets of the mix, {remedy}\nThe command cannot recognise a copy that was "
            "encoded again, because the fingerprints of the footage were deleted; it says how to remove one yourself"
        )
    for table in tables if len(roots) > 1 else ():
        if unchecked := _find_unchecked_dataset(table):
            raise UserError(
                f"{unchecked} got a takedown after the fingerprints of the footage were deleted, and may still contain "
                "a copy that was encoded again; look through it, take down any copy from all datasets of the mix with "
                f"--source, and then run: {format_command('takedown', unchecked, '--checked')}"
            )


def _find_unchecked_dataset(table: SampleTable) -> Path | None:
    """Return the oldest of a dataset and its originals that got a takedown late, and that the user has not checked."""
    if not table.receipts:
        return None

    # A repack that is cleaned together with its original leaves the record of the gap to the original.
    with suppress(*UNREADABLE):
        for original in reversed(find_originals(table.root, table.record, searches_buckets=False)):
            if any(map(_is_unchecked, read_receipts(original))):
                return original
    return table.root if any(map(_is_unchecked, table.receipts)) else None


def _is_unchecked(receipt: Receipt) -> bool:
    """Return whether a takedown came too late to search for copies, and the user has not passed ``--checked`` since."""
    return TakedownKeys(frozenset(receipt.unsearched).difference(receipt.checked)).knows(LATE)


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
