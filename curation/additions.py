"""Work out which entries of a manifest are new to an existing dataset, so that a run processes only those.

Committed blocks stay as they are, and new entries go into new blocks after them. Entries that a takedown has removed
are not added again.

A source is identified by ``(dataset, source key)``, where ``dataset`` names the collection of footage that it comes
from. An entry's ``duplicate_of`` is the key of another source with the same bytes, and gets it rejected.

The dataset's record summarises its latest manifest: ``sha256`` identifies that manifest, ``earlier`` has the number of
entries in each block of the manifests before it, and ``clips`` and ``blocks`` are the totals over all manifests.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice
from pathlib import Path

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from faceloom.curation.ledger import find_committed_blocks, manifest_rows, read_fragments
from faceloom.curation.manifest.clips import Clip, Manifest, parse_ids
from faceloom.curation.manifest.migrations.former_names import find_curated_under_former_name, find_taken_down
from faceloom.curation.manifest.migrations.unboxed import find_curated_without_box
from faceloom.curation.migrations import may_have_skipped_entries
from faceloom.curation.pipeline.aliases import find_aliased_videos
from faceloom.errors import UserError
from faceloom.shards.dataset import ManifestSummary, ledger_path
from faceloom.shards.decisions.places import list_committed_blocks
from faceloom.shards.side_tables.receipts import TakedownKeys, read_takedown_keys
from faceloom.storage.location import AnyPath, location


@dataclass(frozen=True)
class Additions:
    """The entries of a manifest that a dataset does not have yet."""

    manifest: Manifest
    limit: int | None
    """The number of entries at the start of the manifest that are considered, or None for all."""
    known_ids: NDArray[np.uint64]
    """The ids of the entries that the dataset already has, in ascending order."""
    blocks_before: tuple[int, ...]
    """The number of entries in each existing block of the dataset. It is 0 for a block that was never written."""
    clips: int
    """The number of new entries."""
    copies: Mapping[tuple[str, str], str]
    """Maps ``(dataset, source key)`` of a new source to the key of a known source that has the same bytes."""
    taken_down: TakedownKeys
    """The footage that takedowns have removed, and that must not enter the dataset again."""
    num_taken_down: int
    """The number of the manifest's entries that are excluded because of a takedown."""
    is_new: NDArray[np.bool_] | None = None
    """A mask of the new entries among the first ``limit`` entries of the manifest. If None, it is computed when needed."""
    _originals: frozenset[tuple[str, str]] = frozenset()
    """The ``(dataset, source key)`` of the originals of the known entries that were rejected as duplicates. If such a
    source is processed again, it must not be rejected as a duplicate in turn.
    """

    def blocks(self, size: int) -> Iterator[list[Clip]]:
        """Yield the new entries in manifest order, in lists of up to ``size``."""
        new_clips = self.new()
        while block := list(islice(new_clips, size)):
            yield block

    def new(self, mask: NDArray[np.bool_] | None = None) -> Iterator[Clip]:
        """Yield the new entries in manifest order, with ``duplicate_of`` adjusted to what the dataset already has.

        Args:
            mask: A mask over the new entries that selects which to yield. By default, all are yielded.
        """
        is_new = self.is_new
        if is_new is None:
            _, is_new = _classify_clips(self.manifest, self.limit, self.known_ids, self.taken_down)
        if mask is not None:
            rows = np.flatnonzero(is_new)[: len(mask)]
            is_new = np.zeros(len(is_new), bool)
            is_new[rows] = mask[: len(rows)]
        for clip in self.manifest.iter_chosen_clips(is_new):
            # Of two identical files, the manifest treats the first listed as the original. In a growing dataset, the
            # original must be the one that was processed first.
            source = clip.dataset, clip.source_key
            original_key = None if source in self._originals else clip.duplicate_of or self.copies.get(source)
            yield clip if original_key == clip.duplicate_of else replace(clip, duplicate_of=original_key)

    def summary(self, block_clips: int) -> ManifestSummary:
        """Return the manifest summary for the dataset's record, with the new entries in blocks of ``block_clips``."""
        return ManifestSummary.of(self.manifest.sha256, self.clips, block_clips, self.blocks_before)


def additions(
    manifest: Manifest,
    limit: int | None,
    out: AnyPath,
    before: ManifestSummary | None,
    taken_down: TakedownKeys | None = None,
    *,
    continues: bool = False,
) -> Additions | None:
    """Find the entries that a manifest adds to a dataset.

    If a run with an earlier manifest is unfinished, it is abandoned: its committed blocks stay, and their entries count
    as known.

    Args:
        limit: The number of entries at the start of the manifest that are considered, or None for all.
        out: The dataset folder.
        before: The manifest summary in the dataset's record, or None if there is no record.
        taken_down: The footage that must not come back. By default, this is what was taken down from ``out``.
        continues: Accept a manifest that lists none of the dataset's entries.

    Returns:
        The additions, or None if the run can simply use the whole manifest, as for a new dataset or when resuming its
        first manifest. It is never None after a takedown.

    Raises:
        UserError: If the manifest lists none of the dataset's entries, or if the dataset has grown and ``limit`` now
            leaves fewer entries than it has.
    """
    out = location(out)

    # A `TakedownKeys` is false if nothing was taken down.
    taken_down = taken_down or read_takedown_keys(out)
    find_additions = partial(_find_additions, manifest, limit, out, taken_down=taken_down, continues=continues)

    # Without a record, any committed blocks in the folder count as those of earlier manifests.
    if before is None:
        return find_additions(_count_blocks(out)) if taken_down or continues else None

    # The dataset has only ever had this manifest, and `limit` adds no entries to it.
    is_same_manifest = manifest.sha256 == before.sha256
    if is_same_manifest and not before.earlier and not taken_down and manifest.count(limit) <= before.clips:
        return None

    # The latest run added entries from this same manifest. Resume it, if it still gives the same blocks.
    if is_same_manifest and (before.earlier or taken_down):
        resumed = find_additions(len(before.earlier))
        num_listed = resumed.clips + sum(resumed.blocks_before)
        # The entries of a lost block look new, and would shift the others into blocks that are committed.
        has_all_earlier_blocks = resumed.blocks_before == before.earlier
        if has_all_earlier_blocks and num_listed < before.clips and not taken_down:
            raise UserError(
                f"{out} has or will have {before.clips} videos, but --limit selects only {num_listed}; use the same "
                "limit as before, or none"
            )
        may_lack_clips = (
            resumed.clips
            and may_have_skipped_entries(before)
            and len(find_committed_blocks(out, before.blocks)) == before.blocks
        )
        if has_all_earlier_blocks and num_listed == before.clips and not may_lack_clips:
            return resumed

    # Otherwise, the new entries follow the last committed block.
    committed_blocks = find_committed_blocks(out, before.blocks)
    return (
        find_additions(max(committed_blocks, default=-1) + 1)
        if committed_blocks or taken_down or before.earlier
        else None
    )


def _count_blocks(out: Path) -> int:
    """Return the number of blocks up to and including the last committed one."""
    return max(list_committed_blocks(out), default=-1) + 1


def _find_additions(
    manifest: Manifest, limit: int | None, out: Path, num_blocks: int, taken_down: TakedownKeys, continues: bool
) -> Additions:
    """Compare a manifest with the ledger of the first ``num_blocks`` blocks of the dataset ``out``.

    Raises:
        UserError: If these blocks have entries and the manifest lists none of them, unless it lists an entry that was
            taken down or ``continues`` is set.
    """
    # Collect the entries of each block, and the original of each entry that is a duplicate. `manifest_rows` drops the
    # rows of an entry's further samples.
    committed_blocks = sorted(find_committed_blocks(out, num_blocks))
    block_sizes = [0] * num_blocks
    block_ids = []
    paths = [ledger_path(out, block) for block in committed_blocks]
    fragments = read_fragments(paths, ["clip_id", "of_clip", "dataset", "duplicate_of"])
    original_by_clip_id: dict[str, tuple[str, str]] = {}
    for block, fragment in zip(committed_blocks, fragments, strict=True):
        block_ids.append(manifest_rows(fragment)["clip_id"].combine_chunks())
        block_sizes[block] = len(block_ids[-1])
        if "duplicate_of" in fragment.column_names:
            duplicate_rows = fragment.filter(fragment["duplicate_of"].is_valid()).to_pylist()
            original_by_clip_id |= {row["clip_id"]: (row["dataset"], row["duplicate_of"]) for row in duplicate_rows}

    # An entry is also known if the ledger has it under an id without its box, or under a former name.
    outcomes = read_fragments(paths, ["clip_id", "outcome"])
    ledger_ids = parse_ids(pa.chunked_array(block_ids, pa.string()))
    known_ids = np.sort(np.concatenate([ledger_ids, clip_ids_to_uint64(find_curated_without_box(manifest, outcomes))]))
    is_known, is_new = _classify_clips(manifest, limit, known_ids, taken_down)

    names = read_fragments(paths, ["dataset", "source_key"])
    if paths and (renamed_ids := find_curated_under_former_name(manifest, is_new, names)):
        known_ids = np.sort(np.concatenate([known_ids, clip_ids_to_uint64(renamed_ids)]))
        is_known, is_new = _classify_clips(manifest, limit, known_ids, taken_down)
    num_refused = int((~is_known & ~is_new).sum())

    # The manifest may list a known source B as the duplicate of a source A. B was processed first, so reverse the
    # relation: if A is new, it becomes the duplicate of B.
    copies: dict[tuple[str, str], str] = {}
    for row_slice, batch in manifest.iter_row_batches(limit, ["dataset", "source_key", "duplicate_of"]):
        for row in batch.filter(is_known[row_slice] & np.asarray(batch["duplicate_of"].is_valid())).to_pylist():
            copies.setdefault((row["dataset"], row["duplicate_of"]), row["source_key"])

    if len(known_ids) and not is_known.any() and not num_refused and not continues:
        raise UserError(
            f"{out} has {len(known_ids)} videos, and {manifest.path} lists none of them, so it seems to be the "
            "manifest of another dataset; choose another --out, or, to add to the dataset, list the old and the new "
            "footage in one manifest (`faceloom build` also accepts several manifests)"
        )

    # Find the originals of the known duplicates that the manifest still lists, see `Additions._originals`.
    manifest_ids = (
        clip_id for _, batch in manifest.iter_row_batches(None, ["clip_id"]) for clip_id in batch["clip_id"].to_pylist()
    )
    originals = frozenset(
        filter(None, map(original_by_clip_id.get, manifest_ids)) if original_by_clip_id and is_new.any() else ()
    )
    return Additions(
        manifest,
        limit,
        known_ids,
        tuple(block_sizes),
        int(is_new.sum()),
        copies,
        taken_down,
        num_refused,
        is_new,
        originals,
    )


def _classify_clips(
    manifest: Manifest, limit: int | None, known_ids: NDArray[np.uint64], taken_down: TakedownKeys
) -> tuple[NDArray[np.bool_], NDArray[np.bool_]]:
    """Return masks of the known entries and of the new entries of a manifest. An entry in neither was taken down.

    Args:
        known_ids: The ids of the dataset's entries, in ascending order.
    """
    is_known = np.zeros(manifest.count(limit), bool)
    for row_slice, rows in manifest.iter_row_batches(limit, ["clip_id"]) if len(known_ids) else ():
        ids = parse_ids(rows["clip_id"])
        is_known[row_slice] = known_ids.take(np.searchsorted(known_ids, ids), mode="clip") == ids

    # Exclude the entries that a takedown covers, and then those whose file is such footage under another name.
    is_new = ~is_known & ~find_taken_down(manifest, ~is_known, taken_down)
    return is_known, is_new & ~find_aliased_videos(manifest, is_new, taken_down)


def clip_ids_to_uint64(clip_ids: list[str]) -> NDArray[np.uint64]:
    """Convert hexadecimal entry ids to an array of integers."""
    return np.fromiter((int(clip_id, 16) for clip_id in clip_ids), np.uint64, len(clip_ids))
