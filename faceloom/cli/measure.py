"""``faceloom measure``: add columns to the ledger of a finished dataset.

The new columns come either from measures or from the user's own table.
"""

from pathlib import Path
from typing import Annotated

import typer

from faceloom.cli.options import MEASURES_HELP, ConfigSource, DatasetFolder, LogFile, Overrides, PlanOnly, RayAddress
from faceloom.cli.output import text_console
from faceloom.errors import UserError
from faceloom.storage.location import local_path

commands = typer.Typer()


@commands.command("measure", epilog="Example: faceloom measure talks --measure my_file.py:Brightness")
def measure(
    dataset: DatasetFolder,
    measures: Annotated[
        list[str] | None,
        typer.Option(
            "--measure",
            metavar="FILE.py:CLASS",
            help="Run this measure on every sample, and store its statistics as columns. No sample is removed. "
            + MEASURES_HELP,
        ),
    ] = None,
    source: ConfigSource = None,
    overrides: Overrides = None,
    table: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            parser=local_path,
            help="Join this table (CSV, Excel, JSON or Parquet) to the dataset. It needs a column `video` (the "
            "video's name) or `clip_id` (the sample's id), and its other columns are added. A text file with one video "
            "name per line adds one boolean column, which is true for the listed videos.",
        ),
    ] = None,
    name: Annotated[
        str | None,
        typer.Option("--name", metavar="NAME", help="Store the table under this name. Default: the file's name."),
    ] = None,
    columns: Annotated[
        list[str] | None,
        typer.Option(
            "--column",
            metavar="HEADING[=NAME]",
            help="Add only this column of the table, optionally under another name. Can be repeated.",
        ),
    ] = None,
    texts: Annotated[
        list[str] | None,
        typer.Option("--text", metavar="HEADING", help="Read this column as text, even if it looks like numbers."),
    ] = None,
    skip_unknown: Annotated[
        bool,
        typer.Option("--skip-unknown", help="Skip rows of the table that match no video or sample in the dataset."),
    ] = False,
    allow_empty: Annotated[
        bool,
        typer.Option(
            "--allow-empty", help="With --skip-unknown, join the table even if no row matches, as a mix may require."
        ),
    ] = False,
    replace: Annotated[
        bool, typer.Option("--replace", help="Replace the stored values of this measure or table.")
    ] = False,
    plan: PlanOnly = False,
    address: RayAddress = None,
    log_file: LogFile = None,
) -> None:
    """Add per-sample statistics to a finished dataset, from a scoring plug-in (a measure) or from your own table.

    The statistics become new columns of the ledger, the table of
    per-video results. You can use them in `audit sql`, on the audit page, and in the --where option of `shards repack` and
    `export-clips`. Measures use the settings measures.* and run.face.* of `faceloom curate`. To resume an interrupted run,
    run the same command again.
    """
    if bool(measures) == (table is not None):
        raise UserError("pass either --measure FILE.py:CLASS or --table FILE")
    measure_options = {"--config": source, "--set": overrides, "--address": address, "--log-file": log_file}
    table_options = {
        "--name": name,
        "--column": columns,
        "--text": texts,
        "--skip-unknown": skip_unknown,
        "--allow-empty": allow_empty,
    }
    if misplaced_options := [
        option for option, value in (table_options if measures else measure_options).items() if value
    ]:
        raise UserError(f"{misplaced_options[0]} works only with {'--table' if measures else '--measure'}; remove it")
    if table is None:
        from faceloom.features.columns.api import run_measure_plans
        from faceloom.features.columns.plan import prepare_measure_plans
        from faceloom.shards.derivation.command import SampleCommand

        plans = prepare_measure_plans(dataset, measures or (), source, overrides or (), replace=replace)
        run_measure_plans(plans, SampleCommand(text_console(), address, log_file, plan_only=plan))
        return
    from faceloom.exports.updates.outdated import describe_old_choices
    from faceloom.features.columns.table import join_table

    join_result = join_table(
        dataset,
        table,
        name=name,
        columns=columns or (),
        texts=texts or (),
        skip_unknown=skip_unknown,
        allow_empty=allow_empty,
        replace=replace,
        plan=plan,
    )
    typer.echo("\n".join(join_result.format_lines("would add" if plan else "added")))

    # An export whose `--where` condition uses one of these columns may now be out of date.
    if join_result.has_changed and not plan:
        for note in describe_old_choices(dataset, [column.name for column in join_result.record.columns]):
            typer.echo(f"note: {note}", err=True)
