"""Finds the clips that damaged blocks had, and judges whether a block that was made again has lost samples."""

import json
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, fields, replace
from itertools import compress, islice
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.id_index import IdIndex
from faceloom.curation._planning.lengths import LengthReadOptions, load_stored_lengths
from faceloom.curation._planning.pieces import split_long_clips
from faceloom.curation._planning.revisions import apply_revisions
from faceloom.curation.config import CurationConfig
from faceloom.curation.ledger import manifest_rows
from faceloom.curation.manifest._stamps import MISSING_SIZE, read_stamps
from faceloom.curation.manifest._unboxed import is_clip_taken_down
from faceloom.curation.manifest.clips import Clip, Manifest
from faceloom.shards._decisions.decisions import ReviewDecision, read_decisions
from faceloom.shards._decisions.replaced import list_replaced_ids
from faceloom.shards._format.ledger_columns import TRIED_CUTS_COLUMN
from faceloom.shards._repairing.damage import BlockRemains, list_other_ids, read_remains
from faceloom.shards._side_tables.receipts import kept_out
from faceloom.shards._side_tables.sources import MovedSources, hash_sources
from faceloom.shards.dataset import DatasetRecord

_UNKNOWN = "a video that is not listed"


@dataclass
class DamagedBlock:
    """A damaged block that had so many ``rows`` of the manifest, and the ``clips`` of them that can be decided again."""

    remains: BlockRemains
    rows: int
    samples: int
    """The least number of its samples that were not replaced."""
    replaced: frozenset[str]
    clips: list[Clip]

    def list_cuts(self, root: Path) -> Iterator[tuple[str, list[ReviewDecision]]]:
        """The reviewers' cuts that each clip was decided with, as far as the ledger remains. Ids have no revision."""
        if (rows := self.remains.rows) is None or TRIED_CUTS_COLUMN not in rows.column_names:
            return
        tried = dict(zip(rows["clip_id"].to_pylist(), rows[TRIED_CUTS_COLUMN].to_pylist(), strict=True))
        decisions = {each.id: each for each in read_decisions(root)}
        for clip in self.clips:
            cuts = [
                cut.model_copy(update={"places": (place,)})
                for cut in filter(None, map(decisions.get, json.loads(tried.get(clip.clip_id) or "{}")))
                for place in cut.places
                if (place.dataset, place.source) == (clip.dataset, clip.source_key)
            ]
            if cuts:
                yield replace(clip, revision=None).clip_id, cuts

    def find_missing_sources(self) -> set[str]:
        """The sources that are known to be lacking before any work is done."""
        sampled = [clip for clip in self.clips if clip.clip_id in self.remains.sampled]
        return {clip.source_key for clip in _select_missing(sampled)}

    def find_sources_with_lost_samples(self, made: pa.Table, seen: pa.Table) -> set[str]:
        """The sources for whose sake the rows ``made`` lack samples. ``seen`` is the dataset's ``sources.parquet``."""
        sizes = seen["size"].take(pc.index_in(pa.array(hash_sources(made)), seen["source"])).to_pylist()
        rows = made.to_pylist()
        had = self.remains.samples
        sampled = [(row, size) for row, size in zip(rows, sizes, strict=True) if had is None or row["clip_id"] in had]
        lacking = {row["source_key"] for row, size in sampled if self._is_other_file(row, size)}
        kept = {row["clip_id"] for row in rows if row["outcome"] == "kept"}
        # Other libraries may also choose other windows. That is no loss, as long as all the footage was there.
        if len(kept) < self.samples or self.remains.sampled - self.replaced - kept:
            lacking |= {row["source_key"] for row in rows if row["outcome"] == "failed"}
            absent = self.remains.sources.keys() - self.replaced - {row["clip_id"] for row in rows}
            lacking |= {self.remains.sources[clip] for clip in absent}
            if len(self.clips) + len(self.replaced & self.remains.sources.keys()) < self.rows:
                return lacking or {_UNKNOWN}
        return lacking

    def _is_other_file(self, row: dict[str, Any], size: int | None) -> bool:
        if not (now := (row["file_checksum"] or "").partition("+")[0]):
            return False
        if then := self.remains.checksums.get(row["of_clip"] or row["clip_id"]):
            return bool(then.partition("+")[0] != now)
        return size is not None and size > 0 and not now.startswith(f"{size}:")


def load_damaged_blocks(
    root: Path, parts: Sequence[int], config: CurationConfig, manifests: Iterable[Manifest]
) -> dict[int, DamagedBlock]:
    """The damaged ``parts``. ``manifests`` are read as far as clips or their files are still sought.

    Replaced clips stay out. So do the sources of a takedown, which would show the person again.
    """
    record = DatasetRecord.load(root)
    moves = MovedSources(root)
    taken_down = kept_out(root)
    elsewhere = IdIndex(list_other_ids(root, parts))
    old = list_replaced_ids(record.in_work(root).revisions)
    replaced = frozenset(old.filter(elsewhere.find(old).is_null()).to_pylist()) - {*record.restored}
    blocks = {}
    for part in parts:
        remains = read_remains(root, record, part)
        rows = [] if remains.rows is None else moves.update_paths(manifest_rows(remains.rows)).to_pylist()
        clips = [Clip(**{each.name: row[each.name] for each in fields(Clip) if each.name in row}) for row in rows]
        samples = record.shards[part].samples - len(replaced if remains.samples is None else replaced & remains.samples)
        blocks[part] = DamagedBlock(remains, record.manifest.block_rows(part), samples, replaced, clips)
    sought = iter(manifests)
    while any(len(each.clips) < each.rows or _select_missing(each.clips) for each in blocks.values()):
        if (manifest := next(sought, None)) is None:
            break
        if config.video.piece_s:
            manifest = split_long_clips(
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
        is_lost = [
            np.asarray(elsewhere.find(ids[0]).is_null()) for _, ids in manifest._iter_row_batches(None, ["clip_id"])
        ]
        listed = (
            clip
            for clip in manifest._iter_chosen_clips(np.concatenate(is_lost))
            if not is_clip_taken_down(clip, taken_down)
        )
        _assign(blocks.values(), {clip.clip_id: clip for clip in listed}, manifest.sha256 == record.manifest.sha256)
    for block in blocks.values():
        block.clips = [
            clip for clip in block.clips if clip.clip_id not in replaced and not taken_down.may_show(vars(clip))
        ]
    return blocks


def _assign(blocks: Iterable[DamagedBlock], listed: dict[str, Clip], is_recorded: bool) -> None:
    """Give each block the ``listed`` clips that its remains name, and today's paths for the files that have moved.

    The manifest that ``is_recorded`` has no new clips, so its other clips fill the blocks up, in order.
    """
    order = {clip: at for at, clip in enumerate(listed)}
    wanting = []
    for block in blocks:
        own = {clip.clip_id: clip for clip in block.clips}
        named = {clip: listed.pop(clip) for clip in (*own, *block.remains.ids) if clip in listed}
        for clip in _select_missing(block.clips):
            if now := named.get(clip.clip_id):
                own[clip.clip_id] = replace(clip, path=now.path, audio_path=now.audio_path)
        block.clips = list((own if block.remains.rows is not None else named | own).values())
        wanting += [block] if block.remains.rows is None else []
    # A clip that is known by name keeps its room, even if it is not found.
    unclaimed = iter(listed.values() if is_recorded else ())
    for block in wanting:
        known = {clip.clip_id for clip in block.clips}.union(block.remains.sources, block.remains.checksums)
        block.clips += islice(unclaimed, max(0, block.rows - len(known)))
        block.clips.sort(key=lambda clip: order.get(clip.clip_id, -1))


def _select_missing(clips: Sequence[Clip]) -> list[Clip]:
    return list(compress(clips, read_stamps(clip.path for clip in clips)["size"] == MISSING_SIZE))
