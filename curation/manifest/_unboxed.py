"""Recognises clips that a dataset knows without their box. Released versions took the boxes of a list for labels."""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.curation.manifest.clips import Clip, Manifest
from faceloom.shards._format.receipts import KeptOut

_READ_CLIPS = 4096


def decided_without_box(manifest: Manifest, fragments: Iterable[pa.Table]) -> list[str]:
    """The ids of the clips with a box that the ledger has under the id of their span alone.

    That is the first box of a span, as later ones were dropped as repeats. If a span with several boxes gave no sample, all
    are new. ``fragments`` have ``clip_id`` and ``outcome``; they are read only if the manifest has a box.
    """
    with pq.ParquetFile(manifest.file) as file:
        if all(batch["box"].null_count == len(batch) for batch in file.iter_batches(columns=["box"])):
            return []
    kept: dict[str, bool] = {}
    for fragment in fragments:
        kept.update(
            zip(fragment["clip_id"].to_pylist(), pc.equal(fragment["outcome"], "kept").to_pylist(), strict=True)
        )
    of_span: defaultdict[str, list[str]] = defaultdict(list)
    for clips in manifest.blocks(_READ_CLIPS):
        for clip in clips:
            if (span := replace(clip, box=None).clip_id) in kept:
                of_span[span].append(clip.clip_id)
    return [ids[0] for span, ids in of_span.items() if span not in ids and (kept[span] or len(ids) == 1)]


def stays_out(clip: Clip, taken_down: KeptOut) -> bool:
    """Whether a clip of a manifest was taken down, with its box or without."""
    if not taken_down:
        return False
    whole = None if clip.box is None else replace(clip, box=None).clip_id
    return taken_down.has({"clip_id": clip.clip_id, "of_clip": whole, **vars(clip)})
