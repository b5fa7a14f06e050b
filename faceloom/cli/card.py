"""``faceloom card``: writes the dataset card."""

import typer

from faceloom.cli.options import DatasetFolder
from faceloom.errors import UserError

commands = typer.Typer()


@commands.command("card", epilog="Example: faceloom card talks")
def card(dataset: DatasetFolder) -> None:
    """Write a dataset's README.md, with sources, licences, rules and counts. Hugging Face `datasets` needs it."""
    from faceloom.shards._format.card import CARD_NAME, update_card
    from faceloom.shards._format.leases import writing
    from faceloom.shards.dataset import DatasetRecord

    DatasetRecord.load_complete(dataset)  # no lease is written into a folder that is no dataset
    with writing(dataset, "card"):
        if not update_card(dataset):
            raise UserError(f"the card of {dataset} was not written")
    typer.echo(dataset / CARD_NAME)
