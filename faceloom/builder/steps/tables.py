"""The step of a build that names the user's tables which have not been applied to the dataset's newest samples.

``faceloom measure --table`` and ``faceloom captions --table`` reach only the samples that a dataset has at the time.
Videos that are added or processed again later go into new blocks, which the tables have not reached.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path

import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.host.messages.commands import format_command
from faceloom.host.messages.plural import pluralize
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.captions import StoredCaptions
from faceloom.shards.side_tables.measures import read_measures
from faceloom.shards.side_tables.table_uses import TableUse, read_table_uses


def check_tables(dataset: Path, reused: Sequence[Path]) -> list[str]:
    """Return a note, with the command to run, for each table that has to be applied to the dataset again.

    Args:
        reused: The datasets of the earlier builds that ``--reuse`` names. Their tables of captions count too.
    """
    record = DatasetRecord.load(dataset)
    # A measure without a `declaration` holds the columns of a table that was passed to `faceloom measure --table`.
    joined_tables = [measure for measure in read_measures(dataset) if measure.declaration is None]
    reasons = [reason for table in joined_tables if (reason := table.explain_unusable(record, dataset))]
    return [f"note: {note}" for note in (*reasons, *_check_caption_tables(dataset, record, reused))]


def _check_caption_tables(dataset: Path, record: DatasetRecord, reused: Sequence[Path]) -> Iterator[str]:
    """Yield a note for each table that has, or may have, captions for samples that it has not reached."""
    num_blocks = record.manifest.blocks
    uses = _inherit_caption_tables(dataset, reused)
    # A `TableUse` records the last application of one table. Its `blocks` is the number of blocks, from the first, for
    # which the table need not be applied again.
    for use in uses:
        if use.blocks >= num_blocks:
            continue
        if finding := _describe_waiting_captions(dataset, Path(use.path), range(use.blocks, num_blocks)):
            yield f"{finding}; run: {use.format_command(dataset)}"
        else:
            # The table has nothing for these blocks, so the next build need not read it.
            use.model_copy(update={"blocks": num_blocks}).save(dataset)

    # Earlier versions did not record their tables, so only the captions show that there was one. `earlier` lists the
    # blocks from before the last run that added any.
    first_new_block = len(record.manifest.earlier)
    if uses or not (first_new_block or reused) or not _read_ids_with_table_caption(dataset, range(num_blocks)):
        return
    if finding := _describe_waiting_captions(dataset, None, range(first_new_block, num_blocks)):
        yield f"{finding}; run: {format_command('captions', dataset, '--table', 'FILE')}"


def _inherit_caption_tables(dataset: Path, reused: Sequence[Path]) -> list[TableUse]:
    """Record the reused datasets' tables of captions as not yet applied, and return all such records of the dataset."""
    uses = {use.file_name: use for use in read_table_uses(dataset) if use.command == "captions"}
    for reused_dataset in reused:
        for use in read_table_uses(reused_dataset):
            if use.command == "captions" and use.file_name not in uses:
                uses[use.file_name] = use.model_copy(update={"blocks": 0})
                uses[use.file_name].save(dataset)
    return list(uses.values())


def _describe_waiting_captions(dataset: Path, table: Path | None, blocks: range) -> str | None:
    """Say how many samples in ``blocks`` a table has, or may have, a caption for. Return None if there are none.

    Samples that have a caption from any table already, such as those of a reviewer's cut, do not count.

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
    from faceloom.captions.user_table import match_caption_table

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
