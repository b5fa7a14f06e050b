"""Recognises clips that a dataset knows without their box. Released versions took the boxes of a list for labels."""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.curation.manifest.clips import _IDENTITY_COLUMNS, Clip, Manifest, _make_ids
from faceloom.shards._side_tables.receipts import KeptOut


def find_curated_without_box(manifest: Manifest, fragments: Iterable[pa.Table]) -> list[str]:
    """The ids of the clips with a box that the ledger has under the id of their span alone.

    That is the first box of a span, as later ones were dropped as repeats. If a span with several boxes gave no sample, all
    are new. ``fragments`` have ``clip_id`` and ``outcome``; they are read only if the manifest has a box.
    """
    if all(rows["box"].null_count == len(rows) for _, rows in manifest._iter_row_batches(None, ["box"])):
        return []
    if not (tables := list(fragments)):
        return []
    listed = pa.concat_tables(
        pa.table({"clip_id": rows["clip_id"], "span": _make_ids(rows[name] for name in _IDENTITY_COLUMNS[:4])}).filter(
            rows["revision"].is_null()
        )
        for _, rows in manifest._iter_row_batches(None, ["clip_id", *_IDENTITY_COLUMNS])
    )
    ledger = pa.concat_tables(tables, promote_options="default")
    ledger = ledger.filter(pc.is_in(ledger["clip_id"], listed["span"]))
    kept = dict(zip(ledger["clip_id"].to_pylist(), pc.equal(ledger["outcome"], "kept").to_pylist(), strict=True))
    of_span: defaultdict[str, list[str]] = defaultdict(list)
    for row in listed.filter(pc.is_in(listed["span"], ledger["clip_id"])).to_pylist():
        of_span[row["span"]].append(row["clip_id"])
    return [ids[0] for span, ids in of_span.items() if span not in ids and (kept[span] or len(ids) == 1)]


def is_clip_taken_down(clip: Clip, taken_down: KeptOut) -> bool:
    """Whether a clip of a manifest was taken down, with its box or without."""
    if not taken_down:
        return False
    whole = None if clip.box is None else replace(clip, box=None).clip_id
    return taken_down.has({"clip_id": clip.clip_id, "of_clip": whole, **vars(clip)})


def find_taken_down(manifest: Manifest, asked: NDArray[np.bool_], taken_down: KeptOut) -> NDArray[np.bool_]:
    """Which of the clips of ``manifest`` that are ``asked`` for stay out."""
    found = np.zeros(len(asked), bool)
    if taken_down:
        found[asked] = [is_clip_taken_down(clip, taken_down) for clip in manifest._iter_chosen_clips(asked)]
    return found
