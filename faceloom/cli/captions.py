"""``faceloom captions``: says in words what the samples of a dataset show."""

import os
from pathlib import Path
from typing import Annotated

import typer

from faceloom.cli.answers import print_json, text_console, warn_ignored_options
from faceloom.cli.options import AsJson, DatasetFolder, RayAddress
from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.storage.location import local_path

commands = typer.Typer()


@commands.command("captions", epilog="Example: faceloom captions talks --table captions.csv")
def captions(
    dataset: DatasetFolder,
    table: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            parser=local_path,
            help="Table with the columns caption, and video or clip_id: CSV, Excel, JSON or Parquet. "
            "It replaces all captions but those of a --model or a reviewer.",
        ),
    ] = None,
    endpoint: Annotated[
        str | None,
        typer.Option(
            metavar="URL",
            help="OpenAI-compatible endpoint, such as http://localhost:8000/v1. It gets four frames of each sample.",
        ),
    ] = None,
    model: Annotated[
        str | None,
        typer.Option(
            metavar="MODEL",
            help="Vision-language model: its folder, its id in the Hugging Face cache, or with --endpoint its name there.",
        ),
    ] = None,
    prompt: Annotated[
        str | None, typer.Option(metavar="TEXT", help="Prompt for the model. Default: a caption for training.")
    ] = None,
    key_from: Annotated[
        str | None, typer.Option(metavar="VARIABLE", help="Environment variable with the endpoint's key.")
    ] = None,
    at_once: Annotated[int, typer.Option(min=1, help="Number of concurrent requests to the endpoint.")] = 8,
    replace: Annotated[bool, typer.Option("--replace", help="Also replace existing captions.")] = False,
    as_json: AsJson = False,
    max_tokens: Annotated[
        int | None,
        typer.Option(
            min=1, help="Maximum tokens per answer, including reasoning. Default: 1024, or up to 16384 if needed."
        ),
    ] = None,
    address: RayAddress = None,
) -> None:
    """Caption every sample that has none: by default, with a sentence generated from its statistics.

    Adds the columns caption and caption_from to the ledger. `faceloom export-clips` and the audit page use them, too.
    A --model without --endpoint runs on Ray: one worker per GPU or, without GPUs, per node.
    """
    from faceloom.exports._updating.outdated import describe_old_prompts
    from faceloom.managing.captions import sources
    from faceloom.managing.captions.run import give_captions

    if table is not None and endpoint is not None:
        raise UserError("--table and --endpoint are two sources; run the command once with each")
    if table is not None and model is not None:
        raise UserError("--table and --model are two sources; run the command once with each")
    if endpoint is not None and model is None:
        raise UserError("--endpoint needs --model, the name of the model to request")
    if model is None:
        warn_ignored_options({"--max-tokens": max_tokens}, "--model")
    if model is None or endpoint is not None:
        warn_ignored_options({"--address": address}, "a --model that Faceloom runs itself")
    prompt = prompt or sources.PROMPT
    key = None
    if key_from is not None and (key := os.environ.get(key_from)) is None:
        raise UserError(f"--key-from {key_from}: there is no such environment variable; set it to the endpoint's key")
    console = text_console()
    matched = None
    if model is not None and endpoint is None:
        from faceloom.managing.captions._model_run import CaptionModelRunner
        from faceloom.runtime._nodes.outside import refuse_external_driver
        from faceloom.runtime.cluster import connect
        from faceloom.runtime.progress import progress_display

        refuse_external_driver(address)
        with progress_display(text_console(stderr=True), "writing captions") as report:
            runner = CaptionModelRunner(dataset, model, prompt, max_tokens, report)
            connect(address)
            found = runner.run(replace=replace)
    else:
        source = sources.MEASURED
        if table is not None:
            from faceloom.managing.captions._table import match_caption_table

            matched = match_caption_table(table, dataset)
            source = sources._make_table_source(matched.texts)
        if endpoint is not None and model is not None:
            source = sources.of_model(endpoint, model, prompt, key, at_once, max_tokens)
        with console.status("writing captions") as status:
            found = give_captions(
                dataset,
                source,
                replace=replace,
                report=lambda done, of: status.update(f"writing captions: {done} of {of} parts"),
            )
    missing = found.pop("")
    (changed, notes) = matched.summarise_effect() if matched else (0, [])
    if as_json:
        print_json({"captions": dict(found), "missing": missing} | ({"changed": changed} if matched else {}))
    else:
        sources_of = ", ".join(f"{n:,} {name}" for name, n in found.items())
        typer.echo(f"{_samples_have(found.total())} a caption: {sources_of}")
        if matched:
            typer.echo(f"{_samples_have(changed)} a new caption from the table")
        if missing:
            typer.echo(f"{_samples_have(missing)} none", err=True)
    for note in (*(f"{table and table.name}: {note}" for note in notes), *describe_old_prompts(dataset)):
        typer.echo(f"note: {note}", err=True)


def _samples_have(number: int) -> str:
    return pluralize(number, "sample has", "samples have", grouped=True)
