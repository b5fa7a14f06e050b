"""``faceloom review``: serve the web page on which samples are watched, dropped and captioned.

What a reviewer does is saved as *decisions*. With ``--update-export``, no page is served, and the decisions are applied
to the export. *Marks* are judgements saved from the audit page, and a *spot check* is a blind review of random samples.
"""

from pathlib import Path
from typing import Annotated

import typer

from faceloom.cli.output import text_console
from faceloom.errors import UserError
from faceloom.storage.location import location

commands = typer.Typer()


@commands.command("review", epilog="Example: faceloom review talks")
def review(
    folder: Annotated[Path, typer.Argument(metavar="DIR", parser=location, help="A build or a dataset.")],
    port: Annotated[int, typer.Option(min=0, max=65535, help="Port to listen on. Pass 0 to use any free port.")] = 8780,
    marks: Annotated[
        list[Path] | None,
        typer.Option(
            metavar="FILE",
            help="Before the review starts, import the good and bad labels that you saved from audit.html. "
            "They become review decisions.",
        ),
    ] = None,
    update: Annotated[
        bool,
        typer.Option(
            "--update-export", help="Apply the saved decisions to the export and exit, without serving the page."
        ),
    ] = False,
    origin: Annotated[
        str | None,
        typer.Option(
            metavar="URL",
            help="When running behind a web proxy, the URL at which your browser reaches this port, including any "
            "path.",
        ),
    ] = None,
    host: Annotated[
        str,
        typer.Option(
            metavar="IP", help="IP address to listen on, if the proxy runs on another machine. Requires --origin."
        ),
    ] = "127.0.0.1",
    spot_check: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=2000,
            metavar="N",
            help="Run a blind spot check instead of a review. You rate N random samples and N/2 rejected moments "
            "without seeing Faceloom's verdict, which measures the fraction of usable samples.",
        ),
    ] = None,
) -> None:
    """Review the samples in a browser: watch them, drop bad ones, edit captions, and correct who is who.

    The command prints a URL to open. If the build has an export, the page plays the exported clips, exactly as the trainer
    will see them. Each decision is saved immediately in decisions.jsonl. No decision deletes any data.
    """
    from faceloom.review import server

    console = text_console()

    def print_line(line: str) -> None:
        console.print(line, soft_wrap=True, highlight=False)

    if not update:
        server.serve_review(folder, port, marks or [], print_line, origin, host, spot_check)
        return
    from faceloom.review.export_update import update_export

    if spot_check:
        raise UserError(
            "--spot-check cannot be combined with --update-export, which serves no page; remove --update-export"
        )
    if marks:
        raise UserError(
            '--marks cannot be combined with --update-export; remove --update-export, and press "Update export" '
            "on the page"
        )
    dataset, export = server.find_dataset_and_export(folder)
    if export is None:
        raise UserError(f"{folder} has no export; create one with faceloom build --for or faceloom export-clips")
    for line in update_export(dataset, export):
        print_line(line)
