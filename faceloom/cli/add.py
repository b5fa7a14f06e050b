"""``faceloom add``: add optical flow, face tokens, search vectors or a user's own arrays to a finished dataset."""

from typing import Annotated

import typer

from faceloom.cli.answers import text_console
from faceloom.cli.options import ConfigSource, DatasetFolder, LogFile, Overrides, PlanOnly, RayAddress

commands = typer.Typer()


@commands.command("add", epilog="Example: faceloom add talks flow face-tokens")
def add(
    dataset: DatasetFolder,
    layers: Annotated[
        list[str],
        typer.Argument(
            metavar="LAYER...",
            help="What to add: flow, face-tokens, or both; search; or your own layers, each as FILE.py:CLASS.",
        ),
    ],
    source: ConfigSource = None,
    overrides: Overrides = None,
    plan: PlanOnly = False,
    address: RayAddress = None,
    log_file: LogFile = None,
    phrases: Annotated[
        list[str] | None,
        typer.Option(
            "--phrase",
            metavar="NAME=TEXT",
            help="Keep the search for TEXT as the column search_NAME; NAME= removes it. May be repeated.",
        ),
    ] = None,
    replace: Annotated[
        bool, typer.Option("--replace", help="Discard your own stored layer, and compute it again.")
    ] = False,
) -> None:
    """Add optical flow, SigLIP face tokens, vectors for search or your own arrays to a finished dataset, from its shards.

    The settings are those of `faceloom curate`. Like `faceloom build`, it fits workers and a new flow to the hardware.
    Search takes measures.search.model, run.face.* and run.measure.gpus; later builds extend it.
    Your own subclass of faceloom.Layer takes layers.NAME.*, run.face.* and run.measure.gpus.
    """
    from faceloom.building._adding import AddRequest, run_add

    request = AddRequest(
        dataset, layers, source, overrides or (), address, log_file, phrases or (), replace=replace, plan_only=plan
    )
    run_add(request, text_console())
