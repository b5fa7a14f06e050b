"""``faceloom copies``: find near-duplicate footage, and face tracks of the same person, within and across datasets.

A *copy* is the same footage in another file, such as a re-upload. The results appear as columns of the ledger.
"""

from pathlib import Path
from typing import Annotated

import typer

from faceloom.cli.options import AsJson, locate_dataset
from faceloom.cli.output import print_json, text_console
from faceloom.host.messages.plural import pluralize

commands = typer.Typer()


@commands.command("copies", epilog="Example: faceloom copies talks interviews")
def copies(
    datasets: Annotated[
        list[Path],
        typer.Argument(
            metavar="DATASET...",
            parser=locate_dataset,
            help="Builds or datasets to search. They are also compared with one another.",
        ),
    ],
    min_similarity: Annotated[
        float,
        typer.Option(
            min=-1,
            max=1,
            help="Minimum cosine similarity of two face embeddings at which they may show the same person.",
        ),
    ] = 0.4,
    as_json: AsJson = False,
) -> None:
    """Find duplicate footage, even if it was re-encoded, cropped or mirrored, and footage of the same person.

    The command compares face tracks (one person in one shot). It adds the columns copy_of and person_group to the ledger,
    the dataset's table of results. You can use them in `faceloom audit sql` and `faceloom shards repack`.
    """
    from faceloom.duplicates.best_copies import choose_best_copies
    from faceloom.managing.relations import relate

    console = text_console()
    with console.status("comparing face tracks"):
        relations = relate(datasets, min_similarity)
        # Each dataset also has a table of the copies within it, which is brought up to date. The
        # second argument is this command's name, for the dataset's lock file.
        for dataset in datasets:
            choose_best_copies(dataset, "copies")
    if as_json:
        print_json(vars(relations))
        return
    typer.echo(
        f"{pluralize(relations.clips, 'face track', grouped=True)}: {relations.copies:,} are duplicates of a better one"
    )
    typer.echo(
        f"{pluralize(relations.groups, 'group', grouped=True)} of tracks that may show the same person; the largest "
        f"has {pluralize(relations.largest, 'track', grouped=True)}"
    )

    # `unsigned` counts the face tracks without a signature, the face hashes and motion by which copies are found.
    # `recognised` counts the face tracks that have a face embedding.
    if relations.unsigned:
        uncompared_text = pluralize(relations.unsigned, "track was", "tracks were", grouped=True)
        typer.echo(
            f"{uncompared_text} not compared, because the dataset has no fingerprint for them",
            err=True,
        )
    if relations.recognised < relations.clips:
        typer.echo(
            f"{relations.clips - relations.recognised:,} faces were not compared, so people were grouped only by "
            "name, source video and duplicate footage; to compare faces, set identity_check.model when you build the "
            "dataset",
            err=True,
        )
