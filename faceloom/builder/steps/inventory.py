"""Check and update the inventory and the card of a build's dataset.

The inventory makes sure that the loss of a file is noticed. The *card* describes the dataset for its users.

Samples are stored in tar files. Some of them may be *left out* of training: those that a reviewer dropped or that were
replaced, worse copies of other samples, and people who were not chosen. They stay in the tars, and a build stores its
captions outside the tars. Faceloom's readers account for both, but a plain tar reader does not.
"""

from pathlib import Path

from faceloom.builder.migrations import accept_missing_copies
from faceloom.curation.card.card import is_card_outdated, update_card
from faceloom.host.messages.commands import quote_path
from faceloom.shards.contents.presence import forget_lost_files, raise_if_files_lost, update_inventory
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions.stills import STILLS_NAME
from faceloom.shards.format.inventory import INVENTORY_NAME, has_file
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.side_tables.prompts import PROMPTS_NAME


def check_contents(dataset: Path, *, makes_stills: bool = False) -> None:
    """Raise :class:`UserError` if the dataset has lost a file.

    The prompts file is not checked, because the prompts step deals with its loss. In a dataset without an inventory, a
    missing table of copies (near-duplicates) is accepted.

    Args:
        makes_stills: Whether this run makes stills. Lost stills are then removed from the inventory instead of being
            reported.
    """
    if not has_file(dataset, INVENTORY_NAME):
        accept_missing_copies(dataset)
    if makes_stills and has_file(dataset, INVENTORY_NAME):
        forget_lost_files(dataset, STILLS_NAME)
    raise_if_files_lost(dataset, exclude=[PROMPTS_NAME])


def record_contents(table: SampleTable, *, exported: bool) -> list[str]:
    """Bring the inventory and the card of the table's dataset up to date.

    Args:
        exported: Whether the build exports its clips. If so, captions that are missing in the tars need no note.

    Returns:
        A note if reading the tars directly gives other data than training gets, or else an empty list.
    """
    dataset = table.root
    with lease_for_writing(dataset, "build", "build"):
        update_inventory(dataset)
        if is_card_outdated(dataset, table.record, table.read_left_out()):
            update_card(dataset, table.record)

    # This phrase says how many samples training gets. It is None if no sample is left out.
    if note := table.describe_training_subset():
        note += ", but the tar files still contain all samples"
    elif not exported and table.count() and has_file(dataset, PROMPTS_NAME):
        note = "the tar files do not contain the captions"
    else:
        return []
    command = f"faceloom shards repack {quote_path(dataset.parent)} --out DIR"
    return [f"note: {note}; read the dataset with faceloom.open, or write tar files for other readers with: {command}"]
