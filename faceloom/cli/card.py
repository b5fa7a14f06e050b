"""``faceloom card``: write the dataset card, a ``README.md`` that describes a dataset.

The command holds the dataset's lease. If the dataset's build has a finished export of WebDataset shards, that export's
cards are refreshed too.
"""

import typer

from faceloom.cli.options import DatasetFolder
from faceloom.errors import UserError

commands = typer.Typer()


@commands.command("card", epilog="Example: faceloom card talks")
def card(dataset: DatasetFolder) -> None:
    """Write the dataset card, a README.md that lists the sources, licences, filters and sample counts.

    Hugging Face `datasets` needs this file to load the dataset.
    """
    from faceloom.builder.outputs import BuildOutputs
    from faceloom.curation.card.card import update_card
    from faceloom.shards.contents.kinds import CARD_NAME
    from faceloom.shards.dataset import DatasetRecord
    from faceloom.shards.format.dataset_path import find_build, find_dataset
    from faceloom.shards.format.leases import lease_for_writing

    # The user may have named a dataset, a build, or a build's export.
    dataset = find_dataset(find_build(dataset))
    # Check first, so that no lease is written into a folder that is not a dataset.
    DatasetRecord.load_complete(dataset)
    with lease_for_writing(dataset, "card"):
        # A card that somebody else wrote or edited is left alone. `update_card` then warns, and returns False.
        if not update_card(dataset):
            raise UserError(f"the dataset card (README.md) of {dataset} was not written")
    typer.echo(dataset / CARD_NAME)
    if export := BuildOutputs.from_dataset(dataset).export:
        from faceloom.exports.tars.card import refresh_cards

        if refresh_cards(dataset, export):
            typer.echo(export / CARD_NAME)
