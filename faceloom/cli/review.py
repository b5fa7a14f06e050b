"""``faceloom review``: serve the web page on which clips are watched, dropped and captioned.

What a reviewer does is saved as *decisions*. With ``--update-export``, no page is served, and the decisions are applied
to the *export*, the clips for another trainer. *Marks* are judgements saved from the audit page, and a *spot check* is
a blind review of random clips.
"""

from pathlib import Path
from typing import Annotated

import typer

from faceloom.cli.answers import text_console
from faceloom.errors import UserError
from faceloom.storage.location import location

commands = typer.Typer()


@commands.command("review", epilog="Example: faceloom review talks")
def review(
    folder: Annotated[Path, typer.Argument(metavar="DIR", parser=location, help="A build or a dataset.")],
    port: Annotated[int, typer.Option(min=0, max=65535, help="The port to listen on; 0 takes any free one.")] = 8780,
    marks: Annotated[
        list[Path] | None,
        typer.Option(metavar="FILE", help="First turn the marks that were saved from audit.html into decisions."),
    ] = None,
    update: Annotated[
        bool, typer.Option("--update-export", help="Serve no page; only apply the decisions to the export.")
    ] = False,
    origin: Annotated[
        str | None,
        typer.Option(
            metavar="URL", help="Behind a web proxy: the one address at which it shows this port, with any path."
        ),
    ] = None,
    host: Annotated[
        str, typer.Option(metavar="IP", help="With --origin: where to listen, if the proxy is on another machine.")
    ] = "127.0.0.1",
    spot_check: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=2000,
            metavar="N",
            help="Instead, judge N random clips and N/2 rejected moments, blind, to measure the share that is fit.",
        ),
    ] = None,
) -> None:
    """Watch the clips in a browser as the trainer gets them; drop them, edit captions, and sort people.

    It prints the address to open. Decisions are saved at once in decisions.jsonl, and delete nothing.
    """
    from faceloom._review import server

    console = text_console()

    def print_line(line: str) -> None:
        console.print(line, soft_wrap=True, highlight=False)

    if not update:
        server.serve_review(folder, port, marks or [], print_line, origin, host, spot_check)
        return
    from faceloom.building._finishing.update import update_export

    if spot_check:
        raise UserError("--spot-check needs the page; leave out --update-export")
    if marks:
        raise UserError("--marks needs the page; leave out --update-export, and press the page's button")
    dataset, export = server.find_dataset_and_export(folder)
    if export is None:
        raise UserError(f"{folder} has no export; faceloom build --for and faceloom export-clips make one")
    for line in update_export(dataset, export):
        print_line(line)
