"""The step of a build that names the user's tables which have not been applied to the dataset's newest samples.

``faceloom measure --table`` and ``faceloom captions --table`` reach only the samples that a dataset has at the time.
Videos that are added or processed again later go into new blocks, which the tables have not reached.
"""

from collections.abc import Sequence
from pathlib import Path

from faceloom import add_ons
from faceloom.captions.migrations import infer_caption_tables
from faceloom.shards.dataset import DatasetRecord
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

    # A `TableUse` records the last application of one table. Its `blocks` is the number of blocks, from the first, for
    # which the table need not be applied again.
    uses = _inherit_caption_tables(dataset, reused) or infer_caption_tables(dataset, record, is_reusing=bool(reused))
    num_blocks = record.manifest.blocks
    if outdated_uses := [use for use in uses if use.blocks < num_blocks]:
        reasons += add_ons.check_caption_tables(dataset, outdated_uses, num_blocks)
    return [f"note: {reason}" for reason in reasons]


def _inherit_caption_tables(dataset: Path, reused: Sequence[Path]) -> list[TableUse]:
    """Record the reused datasets' tables of captions as not yet applied, and return all such records of the dataset."""
    uses = {use.file_name: use for use in read_table_uses(dataset) if use.command == "captions"}
    for reused_dataset in reused:
        for use in read_table_uses(reused_dataset):
            if use.command == "captions" and use.file_name not in uses:
                uses[use.file_name] = use.model_copy(update={"blocks": 0})
                uses[use.file_name].save(dataset)
    return list(uses.values())
