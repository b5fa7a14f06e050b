"""Adds clips to a dataset: what earlier manifests led to stays as it is, and only the clips that are new are decided."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice
from pathlib import Path

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from faceloom.curation._pipeline.aliases import find_aliased_clips
from faceloom.curation.ledger import committed, manifest_rows, read_fragments
from faceloom.curation.manifest import _unboxed
from faceloom.curation.manifest.clips import Clip, Manifest, _parse_ids
from faceloom.errors import UserError
from faceloom.shards._decisions.places import list_committed_parts
from faceloom.shards._side_tables.receipts import KeptOut, kept_out
from faceloom.shards.dataset import ManifestSummary, ledger_path
from faceloom.storage.location import AnyPath, location


@dataclass(frozen=True)
class Additions:
    """The clips of a manifest that a dataset does not have yet."""

    manifest: Manifest
    limit: int | None
    """Only the first clips of the manifest count; None for all."""
    known: NDArray[np.uint64]
    """The ids of the clips that the dataset has, ascending."""
    blocks_before: tuple[int, ...]
    """The number of clips in each block that the dataset has; 0 if the block was never written."""
    clips: int
    """How many clips are new."""
    copies: Mapping[tuple[str, str], str]
    """For new sources (dataset, source key) that a known one has the same bytes as: the key of that one."""
    taken_down: KeptOut
    """What must not come into the dataset again."""
    refused: int
    """How many clips of the manifest stay out for that reason."""
    _is_new: NDArray[np.bool_] | None = None
    """For each clip of the manifest that counts."""
    _originals: frozenset[tuple[str, str]] = frozenset()
    """The sources for whose sake a known clip was rejected. If one is decided again, it must not be rejected in turn."""

    def blocks(self, size: int) -> Iterator[list[Clip]]:
        """The new clips in order, ``size`` at a time."""
        new = self._new()
        while block := list(islice(new, size)):
            yield block

    def _new(self, wanted: NDArray[np.bool_] | None = None) -> Iterator[Clip]:
        """The new clips, or those of them that are ``wanted``."""
        is_new = self._is_new
        if is_new is None:
            _, is_new = _sort_clips(self.manifest, self.limit, self.known, self.taken_down)
        if wanted is not None:
            rows = np.flatnonzero(is_new)[: len(wanted)]
            is_new = np.zeros(len(is_new), bool)
            is_new[rows] = wanted[: len(rows)]
        for clip in self.manifest._iter_chosen_clips(is_new):
            # The manifest calls the first of two equal files the original. Here it is the one that was decided first.
            source = clip.dataset, clip.source_key
            copied = None if source in self._originals else clip.duplicate_of or self.copies.get(source)
            yield clip if copied == clip.duplicate_of else replace(clip, duplicate_of=copied)

    def summary(self, block_clips: int) -> ManifestSummary:
        """What the dataset's record says of its manifests when the new clips are in it."""
        return ManifestSummary.of(self.manifest.sha256, self.clips, block_clips, self.blocks_before)


def additions(
    manifest: Manifest,
    limit: int | None,
    out: AnyPath,
    before: ManifestSummary | None,
    taken_down: KeptOut | None = None,
    *,
    _continues: bool = False,
) -> Additions | None:
    """What ``manifest`` adds to the dataset ``out``, made so far as ``before`` says; None if it is the one of ``before``.

    An unfinished run with an earlier manifest is given up: its blocks that are committed stay, and their clips are known.
    What was ``taken_down``, by default from ``out``, does not come back. Raises :class:`UserError` if the manifest has none
    of the clips that the dataset has.
    """
    out = location(out)
    taken_down = taken_down or kept_out(out)
    find = partial(_find, manifest, limit, out, taken_down=taken_down, continues=_continues)
    if before is None:
        return find(_blocks(out)) if taken_down or _continues else None
    is_same = manifest.sha256 == before.sha256
    if is_same and not before.earlier and not taken_down and manifest.count(limit) <= before.clips:
        return None
    if is_same and (before.earlier or taken_down):
        resumed = find(len(before.earlier))
        listed = resumed.clips + sum(resumed.blocks_before)
        # The clips of a lost block look new, and would shift the others into blocks that are committed.
        is_whole = resumed.blocks_before == before.earlier
        if is_whole and listed < before.clips and not taken_down:
            raise UserError(
                f"{out} has or will have {before.clips} clips, but --limit leaves {listed}; use the same limit as before, "
                "or none"
            )
        # Released versions wrote a lost block empty, and counted its clips for later blocks, which do not have them.
        may_lack = resumed.clips and 0 in before.earlier and len(committed(out, before.blocks)) == before.blocks
        if is_whole and listed == before.clips and not may_lack:
            return resumed
    done = committed(out, before.blocks)
    return find(max(done, default=-1) + 1) if done or taken_down or before.earlier else None


def _blocks(out: Path) -> int:
    """The number of blocks up to the last one that is committed."""
    return max(list_committed_parts(out), default=-1) + 1


def _find(
    manifest: Manifest, limit: int | None, out: Path, blocks: int, taken_down: KeptOut, continues: bool
) -> Additions:
    done = sorted(committed(out, blocks))
    rows = [0] * blocks
    ids = []
    paths = [ledger_path(out, block) for block in done]
    fragments = read_fragments(paths, ["clip_id", "of_clip", "dataset", "duplicate_of"])
    duplicates: dict[str, tuple[str, str]] = {}
    for block, fragment in zip(done, fragments, strict=True):
        ids.append(manifest_rows(fragment)["clip_id"].combine_chunks())
        rows[block] = len(ids[-1])
        if "duplicate_of" in fragment.column_names:
            rejected = fragment.filter(fragment["duplicate_of"].is_valid()).to_pylist()
            duplicates |= {row["clip_id"]: (row["dataset"], row["duplicate_of"]) for row in rejected}
    outcomes = read_fragments(paths, ["clip_id", "outcome"])
    decided = _parse_ids(pa.chunked_array(ids, pa.string()))
    known = np.sort(
        np.concatenate([decided, _clip_ids_to_uint64(_unboxed.find_curated_without_box(manifest, outcomes))])
    )
    is_known, new = _sort_clips(manifest, limit, known, taken_down)
    refused = int((~is_known & ~new).sum())
    copies: dict[tuple[str, str], str] = {}
    for place, batch in manifest._iter_row_batches(limit, ["dataset", "source_key", "duplicate_of"]):
        for row in batch.filter(is_known[place] & np.asarray(batch["duplicate_of"].is_valid())).to_pylist():
            copies.setdefault((row["dataset"], row["duplicate_of"]), row["source_key"])
    if len(known) and not is_known.any() and not refused and not continues:
        raise UserError(
            f"{out} has {len(known)} clips, and {manifest.path} lists none of them: it is the manifest of another dataset; "
            "choose another --out, or list the old footage and the new in one manifest to add to the dataset "
            "(`faceloom build` also takes several manifests)"
        )
    listed = (
        clip for _, batch in manifest._iter_row_batches(None, ["clip_id"]) for clip in batch["clip_id"].to_pylist()
    )
    originals = frozenset(filter(None, map(duplicates.get, listed)) if duplicates and new.any() else ())
    return Additions(manifest, limit, known, tuple(rows), int(new.sum()), copies, taken_down, refused, new, originals)


def _sort_clips(
    manifest: Manifest, limit: int | None, known: NDArray[np.uint64], taken_down: KeptOut
) -> tuple[NDArray[np.bool_], NDArray[np.bool_]]:
    """Which clips of ``manifest`` are ``known``, and which are new. The others were taken down."""
    is_known = np.zeros(manifest.count(limit), bool)
    for place, rows in manifest._iter_row_batches(limit, ["clip_id"]) if len(known) else ():
        ids = _parse_ids(rows["clip_id"])
        is_known[place] = known.take(np.searchsorted(known, ids), mode="clip") == ids
    is_new = ~is_known & ~_unboxed.find_taken_down(manifest, ~is_known, taken_down)
    return is_known, is_new & ~find_aliased_clips(manifest, is_new, taken_down)


def _clip_ids_to_uint64(clip_ids: list[str]) -> NDArray[np.uint64]:
    return np.fromiter((int(clip_id, 16) for clip_id in clip_ids), np.uint64, len(clip_ids))
