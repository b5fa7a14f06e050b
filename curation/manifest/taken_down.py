"""Leave the entries that were taken down out of a manifest."""

from collections.abc import Iterator
from itertools import chain
from pathlib import Path

import pyarrow as pa

from faceloom.curation.manifest.clips import Clip, Manifest, record_batches, write_batches
from faceloom.curation.manifest.migrations.unboxed import make_unboxed_id
from faceloom.shards.side_tables.receipts import TakedownKeys
from faceloom.storage.whole_files import remove_files

_MANIFEST_BATCH_ENTRIES = 4096
"""The number of entries that are read from a manifest at a time."""


def is_video_taken_down(clip: Clip, taken_down: TakedownKeys) -> bool:
    """Return whether a takedown covers a manifest entry, either with its box or without it."""
    if not taken_down:
        return False

    # ``has`` looks up both ``clip_id`` and ``of_clip`` among the ids that were taken down, so the id without the box is
    # passed as the latter. The entry's other fields let it match by source, person or licence too.
    return taken_down.has({"clip_id": clip.clip_id, "of_clip": make_unboxed_id(clip), **vars(clip)})


def write_manifest_without(manifest: Manifest, taken_down: TakedownKeys, path: Path) -> None:
    """Write ``manifest`` to ``path`` without the entries that were taken down. If no entry is left, delete ``path``
    instead.
    """
    batches = iter_remaining_batches(manifest, taken_down)
    if (first_batch := next(batches, None)) is None:
        remove_files([path])
    else:
        write_batches(chain([first_batch], batches), path)


def iter_remaining_batches(manifest: Manifest, taken_down: TakedownKeys) -> Iterator[pa.RecordBatch]:
    """Return an iterator over batches of the manifest's entries that were not taken down."""
    clips = chain.from_iterable(manifest.blocks(_MANIFEST_BATCH_ENTRIES))
    return record_batches(clip for clip in clips if not is_video_taken_down(clip, taken_down))
