"""``faceloom captions``: give the samples of a dataset captions that describe what they show.

A caption comes from one of four sources: a sentence generated from the sample's statistics, the user's table, an
OpenAI-compatible endpoint, or a vision-language model that Faceloom runs on Ray. Captions appear as columns of the
ledger.
"""

import os
from pathlib import Path
from typing import Annotated

import typer

from faceloom.cli.options import AsJson, DatasetFolder, RayAddress
from faceloom.cli.output import print_json, text_console, warn_ignored_options
from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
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
            help="Import captions from a CSV, Excel, JSON or Parquet table that has a caption column, and a column "
            "`video` (the video's name) or `clip_id` (the sample's id). They replace existing captions, except those "
            "written by a --model or a reviewer.",
        ),
    ] = None,
    endpoint: Annotated[
        str | None,
        typer.Option(
            metavar="URL",
            help="Request captions from an OpenAI-compatible endpoint, such as http://localhost:8000/v1. Four "
            "frames of each sample are sent to it.",
        ),
    ] = None,
    model: Annotated[
        str | None,
        typer.Option(
            metavar="MODEL",
            help="Vision-language model that writes the captions. Pass a folder or the id of a model in the "
            "Hugging Face cache. With --endpoint, pass the model's name on that server.",
        ),
    ] = None,
    prompt: Annotated[
        str | None,
        typer.Option(
            metavar="TEXT",
            help="Prompt for the model. By default, it asks for a caption that is suitable for training.",
        ),
    ] = None,
    key_from: Annotated[
        str | None, typer.Option(metavar="VARIABLE", help="Environment variable that contains the endpoint's API key.")
    ] = None,
    at_once: Annotated[int, typer.Option(min=1, help="Number of concurrent requests to the endpoint.")] = 8,
    replace: Annotated[
        bool, typer.Option("--replace", help="Also replace existing captions, except those written by a reviewer.")
    ] = False,
    as_json: AsJson = False,
    max_tokens: Annotated[
        int | None,
        typer.Option(
            min=1,
            help="Maximum number of tokens per answer, including reasoning. By default, the limit starts at 1024 "
            "and is raised up to 16384 if needed.",
        ),
    ] = None,
    address: RayAddress = None,
) -> None:
    """Add captions to the samples, from a template, a table or a vision-language model.

    By default, each sample without a caption gets a template sentence based on its measurements. The captions appear in the
    columns caption and caption_from of the ledger, the dataset's table of results. `faceloom export-clips` and the audit
    page also use them. Without --endpoint, a --model runs on Ray, with one worker per GPU, or one per node if there are no
    GPUs.
    """
    from faceloom.captioning import sources
    from faceloom.captioning.thread_runner import give_captions
    from faceloom.exports.updates.outdated import describe_old_prompts

    if table is not None and endpoint is not None:
        raise UserError("--table and --endpoint cannot be combined; run the command once with each")
    if table is not None and model is not None:
        raise UserError("--table and --model cannot be combined; run the command once with each")
    if endpoint is not None and model is None:
        raise UserError("--endpoint requires --model, the name of the model to request")
    if model is None:
        warn_ignored_options({"--max-tokens": max_tokens}, "--model")
    if model is None or endpoint is not None:
        warn_ignored_options({"--address": address}, "a --model that Faceloom runs itself")
    prompt = prompt or sources.PROMPT
    api_key = None
    if key_from is not None and (api_key := os.environ.get(key_from)) is None:
        raise UserError(
            f"--key-from {key_from}: there is no such environment variable; set it to the endpoint's API key"
        )
    console = text_console()
    table_match = None

    # A model without an endpoint runs on Ray workers. The other three sources are asked from this process.
    if model is not None and endpoint is None:
        from faceloom.captioning.model_runner import CaptionModelRunner
        from faceloom.runtime.cluster import connect
        from faceloom.runtime.nodes.external_driver import refuse_external_driver
        from faceloom.runtime.progress import progress_display

        refuse_external_driver(address)
        with progress_display(text_console(stderr=True), "writing captions") as report_progress:
            runner = CaptionModelRunner(dataset, model, prompt, max_tokens, report_progress)
            connect(address)
            counts_by_source = runner.run(replace=replace)
    else:
        source = sources.MEASURED  # The default: a sentence made from the sample's landmarks and statistics.
        if table is not None:
            from faceloom.captioning.user_table import match_caption_table

            table_match = match_caption_table(table, dataset)
            source = sources.make_table_source(table_match.texts)
        if endpoint is not None and model is not None:
            source = sources.of_model(endpoint, model, prompt, api_key, at_once, max_tokens)
        with console.status("writing captions") as status:
            counts_by_source = give_captions(
                dataset,
                source,
                replace=replace,
                report=lambda num_done, num_blocks: status.update(
                    f"writing captions: {num_done} of {num_blocks} blocks"
                ),
            )
        if table_match:
            table_match.use.save(dataset)

    # Samples without a caption are counted under the empty name.
    num_missing = counts_by_source.pop("")

    # For a table, count the samples whose caption it changed, and collect notes on its rows that have no effect.
    (num_changed, notes) = table_match.summarise_effect() if table_match else (0, [])
    if as_json:
        print_json(
            {"captions": dict(counts_by_source), "missing": num_missing}
            | ({"changed": num_changed} if table_match else {})
        )
    else:
        counts_text = ", ".join(f"{count:,} {name}" for name, count in counts_by_source.items())
        typer.echo(f"{_format_samples_have(counts_by_source.total())} a caption: {counts_text}")
        if table_match:
            typer.echo(f"{_format_samples_have(num_changed)} a new caption from the table")
        if num_missing:
            typer.echo(f"{_format_samples_have(num_missing)} no caption", err=True)

    # The last notes name the dataset's exports whose prompts lack the current captions.
    for note in (*(f"{table and table.name}: {note}" for note in notes), *describe_old_prompts(dataset)):
        typer.echo(f"note: {note}", err=True)


def _format_samples_have(number: int) -> str:
    """Return the start of a sentence about a number of samples, such as ``1 sample has`` or ``1,200 samples have``."""
    return pluralize(number, "sample has", "samples have", grouped=True)
