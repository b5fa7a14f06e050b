"""Work out which manifest entries the damaged blocks contained, and check whether a rebuilt block has lost samples.

- A block's *remains* are what can still be read about it from undamaged files. Their ``rows`` are its fragment, or None
  if that is lost. ``sampled`` holds the known ids of its samples, and ``samples`` all their ids, or None if not all are
  known. ``ids`` holds the known ids of its rows. ``sources`` and ``checksums`` map the ids of some entries to the key
  and the checksum of their source video.
- A row is *replaced* if its entry was later curated again, in a newer *revision*. A *restored* row counts again.
"""

import json
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, fields, replace
from itertools import compress, islice
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.id_index import IdIndex
from faceloom.curation.config import CurationConfig
from faceloom.curation.ledger import manifest_rows
from faceloom.curation.manifest.clips import Clip, Manifest
from faceloom.curation.manifest.stamps import read_stamps
from faceloom.curation.manifest.survey import MISSING_SIZE
from faceloom.curation.manifest.taken_down import is_video_taken_down
from faceloom.curation.planning.lengths import LengthReadOptions, load_stored_lengths
from faceloom.curation.planning.revisions import apply_revisions
from faceloom.curation.planning.segments import split_long_videos
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import ReviewDecision, read_decisions
from faceloom.shards.decisions.replaced import list_replaced_ids
from faceloom.shards.format.ledger_columns import TRIED_TRIMS_COLUMN
from faceloom.shards.repair.damage import BlockRemains, list_other_ids, read_remains
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.shards.side_tables.sources import MovedSources, hash_sources

_UNKNOWN_SOURCE = "a video that is not listed"
"""What messages call a missing source whose name is not known."""


@dataclass
class DamagedBlock:
    """A damaged block, with the entries from which it can be rebuilt.

    Attributes:
        rows: The number of manifest rows that the block had.
        replaced: The ids of replaced rows that are in no intact block. They are not rebuilt.
        clips: The block's entries that were identified and may be curated again.
    """

    remains: BlockRemains
    rows: int
    samples: int
    """A lower bound on the number of the block's samples that were not replaced."""
    replaced: frozenset[str]
    clips: list[Clip]

    def list_trims(self, root: Path) -> Iterator[tuple[str, list[ReviewDecision]]]:
        """Yield the id of each entry that was curated with reviewers' manual trims, together with those trims.

        The ids are given without their revision. Nothing is yielded if the block's ledger fragment is lost.
        """
        if (rows := self.remains.rows) is None or TRIED_TRIMS_COLUMN not in rows.column_names:
            return

        # The column holds a JSON object whose keys are the ids of the review decisions. A trim may name time spans
        # (``places``) in several sources, so it is split into one trim for each place in the entry's own source.
        tried_trims_by_clip = dict(zip(rows["clip_id"].to_pylist(), rows[TRIED_TRIMS_COLUMN].to_pylist(), strict=True))
        decisions = {decision.id: decision for decision in read_decisions(root)}
        for clip in self.clips:
            trims = [
                trim.model_copy(update={"places": (place,)})
                for trim in filter(None, map(decisions.get, json.loads(tried_trims_by_clip.get(clip.clip_id) or "{}")))
                for place in trim.places
                if (place.dataset, place.source) == (clip.dataset, clip.source_key)
            ]
            if trims:
                yield replace(clip, revision=None).clip_id, trims

    def find_missing_sources(self) -> set[str]:
        """Return the sources that are known to have given samples but whose files are missing. This needs no rebuilding."""
        clips_with_samples = [clip for clip in self.clips if clip.clip_id in self.remains.sampled]
        return {clip.source_key for clip in _select_missing(clips_with_samples)}

    def find_sources_with_lost_samples(self, rebuilt_rows: pa.Table, recorded_sources: pa.Table) -> set[str]:
        """Return the sources that have changed, failed or disappeared, so that the rebuilt block lacks some of its
        samples.

        A source whose file has changed counts even if the block has as many samples as before. The result is
        :data:`_UNKNOWN_SOURCE` alone if samples are lost and entries are missing, but no source can be named.

        Args:
            rebuilt_rows: The ledger rows of the rebuilt block.
            recorded_sources: The dataset's ``sources.parquet``, which has the sizes of the source files.
        """
        # Look up the recorded size of each row's file, and find the changed files among the rows that were samples
        # before, or among all rows if these are not known.
        sizes = (
            recorded_sources["size"]
            .take(pc.index_in(pa.array(hash_sources(rebuilt_rows)), recorded_sources["source"]))
            .to_pylist()
        )
        rows = rebuilt_rows.to_pylist()
        old_sample_ids = self.remains.samples
        rows_with_sizes = [
            (row, size)
            for row, size in zip(rows, sizes, strict=True)
            if old_sample_ids is None or row["clip_id"] in old_sample_ids
        ]
        lacking_sources = {row["source_key"] for row, size in rows_with_sizes if self._has_file_changed(row, size)}

        kept_ids = {row["clip_id"] for row in rows if row["outcome"] == "kept"}
        # Other algorithms or libraries may select other frames. That is not a loss, as long as all the footage
        # was available.
        if len(kept_ids) < self.samples or self.remains.sampled - self.replaced - kept_ids:
            # A video that is known to have given no sample may have failed before too.
            lacking_sources |= {
                row["source_key"]
                for row in rows
                if row["outcome"] == "failed" and (old_sample_ids is None or row["clip_id"] in self.remains.sampled)
            }
            absent_ids = self.remains.sources.keys() - self.replaced - {row["clip_id"] for row in rows}
            lacking_sources |= {self.remains.sources[clip_id] for clip_id in absent_ids}
            if len(self.clips) + len(self.replaced & self.remains.sources.keys()) < self.rows:
                return lacking_sources or {_UNKNOWN_SOURCE}
        return lacking_sources

    def _has_file_changed(self, row: dict[str, Any], recorded_size: int | None) -> bool:
        """Return whether a rebuilt row was made from another video file than before, by its checksum or else by its size."""
        # A checksum is ``size:crc32c``, followed by ``+`` and that of a separate audio file, if there is one. The row
        # of an entry's further sample names the entry in ``of_clip``.
        if not (new_checksum := (row["file_checksum"] or "").partition("+")[0]):
            return False
        if old_checksum := self.remains.checksums.get(row["of_clip"] or row["clip_id"]):
            return bool(old_checksum.partition("+")[0] != new_checksum)
        return recorded_size is not None and recorded_size > 0 and not new_checksum.startswith(f"{recorded_size}:")


def load_damaged_blocks(
    root: Path, block_numbers: Sequence[int], config: CurationConfig, manifests: Iterable[Manifest]
) -> dict[int, DamagedBlock]:
    """Find out which entries each damaged block contained, and return the blocks by number.

    Replaced entries are left out. So are the sources of a takedown, which would show the person again.

    Args:
        manifests: The manifests to search. They are read in order, only as long as some entries or their files are missing.
    """
    record = DatasetRecord.load(root)
    moved_sources = MovedSources(root)
    taken_down = read_takedown_keys(root)
    intact_ids = IdIndex(list_other_ids(root, block_numbers))

    # ``in_work`` returns the record of an unfinished run that is adding entries, if there is one.
    replaced_ids = list_replaced_ids(record.in_work(root).revisions)
    replaced = frozenset(replaced_ids.filter(intact_ids.find(replaced_ids).is_null()).to_pylist()) - {*record.restored}

    # Take the entries from each block's ledger fragment, if that has survived.
    blocks = {}
    for block_number in block_numbers:
        remains = read_remains(root, record, block_number)
        rows = [] if remains.rows is None else moved_sources.update_paths(manifest_rows(remains.rows)).to_pylist()
        clips = [Clip(**{field.name: row[field.name] for field in fields(Clip) if field.name in row}) for row in rows]

        # If the block's samples are not all known, assume that all replaced rows were among them.
        num_samples = record.shards[block_number].samples - len(
            replaced if remains.samples is None else replaced & remains.samples
        )
        blocks[block_number] = DamagedBlock(
            remains, record.manifest.block_rows(block_number), num_samples, replaced, clips
        )

    # Search the manifests for the other entries, and for the new paths of files that have moved.
    remaining_manifests = iter(manifests)
    while any(
        len(damaged_block.clips) < damaged_block.rows or _select_missing(damaged_block.clips)
        for damaged_block in blocks.values()
    ):
        if (manifest := next(remaining_manifests, None)) is None:
            break

        # Give the manifest's entries the ids that they have in the dataset. With ``video.piece_s``, long videos were
        # split into segments that are entries of their own, and revised entries have new ids in either case. The two
        # None arguments mean no limit on the number of entries, and no earlier split to reuse.
        if config.video.piece_s:
            manifest = split_long_videos(
                manifest,
                None,
                config,
                load_stored_lengths(root),
                taken_down,
                LengthReadOptions(),
                None,
                record.revisions,
            ).manifest
        else:
            manifest = apply_revisions(manifest, record.revisions)

        # Select the manifest's entries that are in no intact block. ``ids[0]`` is the batch's only column.
        is_lost = [
            np.asarray(intact_ids.find(ids[0]).is_null()) for _, ids in manifest.iter_row_batches(None, ["clip_id"])
        ]
        lost_clips = (
            clip
            for clip in manifest.iter_chosen_clips(np.concatenate(is_lost))
            if not is_video_taken_down(clip, taken_down)
        )
        _assign_clips(
            blocks.values(), {clip.clip_id: clip for clip in lost_clips}, manifest.sha256 == record.manifest.sha256
        )

    for block in blocks.values():
        block.clips = [
            clip for clip in block.clips if clip.clip_id not in replaced and not taken_down.may_show(vars(clip))
        ]
    return blocks


def _assign_clips(blocks: Iterable[DamagedBlock], lost_clips: dict[str, Clip], is_original_manifest: bool) -> None:
    """Add to each block the manifest entries that its remains name, and update the paths of files that have moved.

    Args:
        lost_clips: The manifest's entries that are in no intact block, by id. Those that a block names are removed.
        is_original_manifest: Whether this is the very manifest that the dataset records. It then has no new entries, so
            its other entries fill up the blocks that have lost their ledger fragment, in order.
    """
    order = {clip: index for index, clip in enumerate(lost_clips)}
    blocks_without_ledger = []
    for block in blocks:
        block_clips = {clip.clip_id: clip for clip in block.clips}
        named_clips = {clip: lost_clips.pop(clip) for clip in (*block_clips, *block.remains.ids) if clip in lost_clips}
        for clip in _select_missing(block.clips):
            if listed_clip := named_clips.get(clip.clip_id):
                block_clips[clip.clip_id] = replace(clip, path=listed_clip.path, audio_path=listed_clip.audio_path)

        # A surviving fragment already names all entries of its block, so entries are added only to a block without one.
        block.clips = list((block_clips if block.remains.rows is not None else named_clips | block_clips).values())
        blocks_without_ledger += [block] if block.remains.rows is None else []

    # An entry whose id is known keeps its slot in the block, even if it is not in the manifest.
    unclaimed = iter(lost_clips.values() if is_original_manifest else ())
    for block in blocks_without_ledger:
        known_ids = {clip.clip_id for clip in block.clips}.union(block.remains.sources, block.remains.checksums)
        block.clips += islice(unclaimed, max(0, block.rows - len(known_ids)))
        block.clips.sort(key=lambda clip: order.get(clip.clip_id, -1))


def _select_missing(clips: Sequence[Clip]) -> list[Clip]:
    """Return the entries whose source file is missing."""
    return list(compress(clips, read_stamps(clip.path for clip in clips)["size"] == MISSING_SIZE))
