"""Read the captions of earlier releases, which stored models' refusals and markup, and did not record users' tables."""

from collections.abc import Mapping
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.caption_cleaning import REFUSAL_PREFILTER_PATTERN, clean_stored_caption
from faceloom.shards.side_tables.captions import Caption, StoredCaptions, by_clip
from faceloom.shards.side_tables.table_uses import TableUse

UNKNOWN_TABLE_PATH = "FILE"
"""The ``path`` of a table that was not recorded. A recorded path is absolute."""


def clean_captions(stored: Mapping[str, Caption]) -> dict[str, Caption]:
    """Return stored captions without the refusals and the markup that earlier versions accepted as captions."""
    return {
        clip_id: Caption(text, caption.source)
        for clip_id, caption in stored.items()
        if (text := clean_stored_caption(*caption))
    }


def has_stored_refusals(captions: pa.Table) -> bool:
    """Return whether :func:`clean_captions` would drop any row of a table of stored captions."""
    possible_refusals = captions.filter(
        pc.match_substring_regex(captions["caption"], REFUSAL_PREFILTER_PATTERN, ignore_case=True)
    )
    return not all(clean_stored_caption(*caption) for caption in by_clip(possible_refusals).values())


def infer_caption_tables(dataset: Path, record: DatasetRecord, *, is_reusing: bool) -> list[TableUse]:
    """Return a record for the table of a dataset that has captions from a table but no record of one, or an empty list.

    The table is taken to have reached the blocks from before the last run that added any.

    Args:
        is_reusing: Whether the build has ``--reuse``. Only then can a dataset that has never grown have new samples.
    """
    first_new_block = len(record.manifest.earlier)
    if not (first_new_block or is_reusing):
        return []
    tables = StoredCaptions(dataset).read(range(record.manifest.blocks))
    if not any(table is not None and len(table.filter(pc.field("caption_from") == "table")) for table in tables):
        return []
    return [TableUse(command="captions", path=UNKNOWN_TABLE_PATH, blocks=first_new_block)]
