"""What a build does about the inventory and the card of its dataset."""

from pathlib import Path

from faceloom.curation._card.card import is_card_outdated, update_card
from faceloom.host._commands import quote_path
from faceloom.shards._contents.presence import forget_lost_files, raise_if_files_lost, update_inventory
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.stills import STILLS_NAME
from faceloom.shards._format.inventory import INVENTORY_NAME, has_file
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._side_tables.prompts import PROMPTS_NAME
from faceloom.shards._side_tables.worse_copies import COPIES_NAME


def check_contents(dataset: Path, *, cuts_stills: bool = False) -> None:
    """Raise :class:`UserError` if ``dataset`` has lost a file. The prompts look after their own."""
    if not has_file(dataset, INVENTORY_NAME):
        # An older version may have been killed before it looked for copies.
        forget_lost_files(dataset, COPIES_NAME)
    if cuts_stills and has_file(dataset, INVENTORY_NAME):
        forget_lost_files(dataset, STILLS_NAME)
    raise_if_files_lost(dataset, but=[PROMPTS_NAME])


def record_contents(table: SampleTable, *, exported: bool) -> list[str]:
    """Bring the inventory and the card up to date. Returns a note if the plain tars are not what training gets."""
    dataset = table.root
    with lease_for_writing(dataset, "build", "build"):
        update_inventory(dataset)
        if is_card_outdated(dataset, table.record, table.read_left_out()):
            update_card(dataset, table.record)
    if note := table.describe_training_subset():
        note += ", but the plain tars have them all"
    elif not exported and table.count() and has_file(dataset, PROMPTS_NAME):
        note = "the plain tars have no captions"
    else:
        return []
    command = f"faceloom shards repack {quote_path(dataset.parent)} --scope training --out DIR"
    return [f"note: {note}; read with faceloom.open, or run: {command}"]
