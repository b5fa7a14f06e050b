"""Tell a build which tables of ``faceloom captions --table`` have captions for the samples that were added since."""

from collections.abc import Iterator, Sequence
from pathlib import Path

import pyarrow.compute as pc

from faceloom.captioning.user_table import match_caption_table
from faceloom.captions.migrations import UNKNOWN_TABLE_PATH
from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.side_tables.captions import StoredCaptions
from faceloom.shards.side_tables.table_uses import TableUse


def check_caption_tables(dataset: Path, uses: Sequence[TableUse], num_blocks: int) -> Iterator[str]:
    """Yield a note for each table that has, or may have, captions for samples that it has not reached.

    Args:
        uses: The records of the tables that have not reached all blocks.
        num_blocks: The number of blocks of the dataset.
    """
    for use in uses:
        table = None if use.path == UNKNOWN_TABLE_PATH else Path(use.path)
        if finding := _describe_waiting_captions(dataset, table, range(use.blocks, num_blocks)):
            yield f"{finding}; run: {use.format_command(dataset)}"
        elif table is not None:
            # The table has nothing for these blocks, so the next build need not read it.
            use.model_copy(update={"blocks": num_blocks}).save(dataset)


def _describe_waiting_captions(dataset: Path, table: Path | None, blocks: range) -> str | None:
    """Say how many samples in ``blocks`` a table has, or may have, a caption for. Return None if there are none.

    Samples that have a caption from any table already, such as those of a reviewer's trim, do not count.

    Args:
        table: The path of the table, or None if that is unknown.
    """
    rows = LedgerTable(dataset, blocks).read(["outcome"])
    sample_ids = set(rows.filter(pc.field("outcome") == "kept")["clip_id"].to_pylist())
    sample_ids -= _read_ids_with_table_caption(dataset, blocks)
    matched_ids = _match_if_readable(table, dataset, blocks) if table and sample_ids else None
    if not (waiting_ids := sample_ids if matched_ids is None else sample_ids & matched_ids):
        return None
    verb = "may have" if matched_ids is None else "has"
    samples_text = pluralize(len(waiting_ids), "new sample", grouped=True)
    return f"{table or 'a table that was applied earlier'} {verb} captions for {samples_text}"


def _match_if_readable(table: Path, dataset: Path, blocks: range) -> set[str] | None:
    """Return the ids of the samples in ``blocks`` that a table has captions for, or None if it is gone or faulty now."""
    try:
        # The table may have been a pipe, and opening that again could wait for ever.
        return set(match_caption_table(table, dataset, blocks=blocks).entries) if table.is_file() else None
    except UserError, OSError:
        return None


def _read_ids_with_table_caption(dataset: Path, blocks: range) -> set[str]:
    """Return the ids of the samples in ``blocks`` whose stored caption comes from a table."""
    return {
        clip_id
        for captions in StoredCaptions(dataset).read(blocks)
        if captions is not None
        for clip_id in captions.filter(pc.field("caption_from") == "table")["clip_id"].to_pylist()
    }
