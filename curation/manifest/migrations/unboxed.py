"""Recognise manifest entries with a bounding box that a dataset already knows without that box.

An entry's id depends on its box. Earlier releases treated the box columns of a table as plain labels, so their datasets
know such an entry under the id of its source and time span alone. That id may be in the ledger, or in the record of a
takedown.
"""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.manifest.clips import IDENTITY_COLUMNS, Clip, Manifest, make_ids


def find_curated_without_box(manifest: Manifest, fragments: Iterable[pa.Table]) -> list[str]:
    """Return the ids of the manifest's entries that have a box, and that the ledger already holds under their id without it.

    Only the first box of a time span counts, because earlier releases dropped the later ones as repeats. If a span has
    several boxes and was not kept, all of them count as new.

    Args:
        manifest: The entries to look for.
        fragments: The ledger's fragments, with the columns ``clip_id`` and ``outcome``. They are read only if the
            manifest has a box.
    """
    if all(rows["box"].null_count == len(rows) for _, rows in manifest.iter_row_batches(None, ["box"])):
        return []
    if not (tables := list(fragments)):
        return []

    # The column "span" holds the id that each entry would have without its box: the hash of its dataset, source key,
    # start and end. Rows with a ``revision`` ask for footage to be curated again under a new id, and are skipped.
    manifest_ids = pa.concat_tables(
        pa.table({"clip_id": rows["clip_id"], "span": make_ids(rows[name] for name in IDENTITY_COLUMNS[:4])}).filter(
            rows["revision"].is_null()
        )
        for _, rows in manifest.iter_row_batches(None, ["clip_id", *IDENTITY_COLUMNS])
    )

    # Keep the spans that the ledger knows.
    ledger = pa.concat_tables(tables, promote_options="default")
    ledger = ledger.filter(pc.is_in(ledger["clip_id"], manifest_ids["span"]))
    is_kept = dict(zip(ledger["clip_id"].to_pylist(), pc.equal(ledger["outcome"], "kept").to_pylist(), strict=True))

    clip_ids_by_span: defaultdict[str, list[str]] = defaultdict(list)
    for row in manifest_ids.filter(pc.is_in(manifest_ids["span"], ledger["clip_id"])).to_pylist():
        clip_ids_by_span[row["span"]].append(row["clip_id"])

    # If the manifest also lists the span without a box, the ledger's row belongs to that entry.
    return [
        clip_ids[0]
        for span_id, clip_ids in clip_ids_by_span.items()
        if span_id not in clip_ids and (is_kept[span_id] or len(clip_ids) == 1)
    ]


def make_unboxed_id(clip: Clip) -> str | None:
    """Return the id that an earlier release gave to an entry with a box, or None if the entry has no box."""
    return None if clip.box is None else replace(clip, box=None).clip_id
