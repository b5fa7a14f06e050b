"""``faceloom evaluate``: measures how good animated portraits are."""

import sys
from collections.abc import Mapping, Sequence
from contextlib import redirect_stdout, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from faceloom import config
from faceloom.cli.animate import AdapterOption, _adapter_setting, _animate_batch
from faceloom.cli.answers import print_json, text_console, warn_ignored_options
from faceloom.cli.options import AsJson, ConfigSource, Overrides, RayAddress, locate_dataset
from faceloom.errors import CheckFailed, UserError
from faceloom.host._commands import format_command, quote_path
from faceloom.host._launchers import format_address_option
from faceloom.host._plural import pluralize
from faceloom.storage.location import local_path

if TYPE_CHECKING:
    from faceloom.evaluation.config import EvaluateConfig
    from faceloom.evaluation.metrics import Mode
    from faceloom.evaluation.pairs import Pair

commands = typer.Typer()


@commands.command(
    "evaluate",
    epilog="Example: faceloom evaluate --results results --references portraits --driving drivers --out scores",
)
def evaluate(
    out: Annotated[
        Path,
        typer.Option(
            "--out", metavar="DIR", parser=local_path, help="Folder for tables, summary and page; created if missing."
        ),
    ],
    results: Annotated[
        Path | None,
        typer.Option("--results", metavar="PATH", parser=local_path, help="Videos to measure: NAME.mp4."),
    ] = None,
    references: Annotated[
        Path | None,
        typer.Option("--references", metavar="PATH", parser=local_path, help="Their portraits: NAME.png or NAME.jpg."),
    ] = None,
    driving: Annotated[
        Path | None,
        typer.Option(
            "--driving", metavar="PATH", parser=local_path, help="Their driving videos: NAME.mp4, at any frame rate."
        ),
    ] = None,
    truth: Annotated[
        Path | None,
        typer.Option(
            "--truth",
            metavar="PATH",
            parser=local_path,
            help="Ground-truth videos, if they exist: NAME.mp4. Adds metrics.",
        ),
    ] = None,
    pairs: Annotated[
        Path | None,
        typer.Option(
            "--pairs",
            metavar="CSV",
            parser=local_path,
            help="Table to use instead of folders, with the columns name, result, reference, driving, truth.",
        ),
    ] = None,
    mode: Annotated[
        Literal["v2", "legacy", "both"],
        typer.Option(help="v2: as SkyReels-A1's paper describes it; legacy: as its scripts compute it."),
    ] = "v2",
    source: ConfigSource = None,
    overrides: Overrides = None,
    as_json: AsJson = False,
    held_out: Annotated[
        Path | None,
        typer.Option(
            "--held-out",
            metavar="DATASET",
            parser=locate_dataset,
            help="Build, dataset or run whose held-out samples give portraits, driving videos and truth. Without --results "
            "or --checkpoint, only write them for `faceloom animate --batch`. For other people's motion, "
            "add --set held_out_motion=other.",
        ),
    ] = None,
    checkpoint: Annotated[
        str | None,
        typer.Option(
            metavar="DIR",
            help="With --held-out: first animate the samples with this model. Change how with --set animate.KEY=VALUE.",
        ),
    ] = None,
    adapter: AdapterOption = None,
    address: RayAddress = None,
) -> None:
    """Compare animated portraits with their driving videos, their portraits and, if available, the ground truth.

    Writes metrics.parquet, curves.parquet, summary.json and evaluation.html, which shows the videos with their curves.
    Each PATH is a folder or one file. A result that is missing, cannot be read or has panels gets a row with the reason.
    With --address, the cluster animates the held-out samples; this machine measures them.
    The exit code is 1 if no video could be measured.
    """
    from faceloom.evaluation.config import EvaluateConfig
    from faceloom.evaluation.output import check_folder
    from faceloom.evaluation.pairs import from_folders, from_table
    from faceloom.managing._next_steps import count_gpus, suggest_animating

    def note(line: str) -> None:
        typer.echo(f"note: {line}", err=True)

    if (checkpoint or adapter) and (results or not (checkpoint and held_out)):
        raise UserError("to animate and measure at once, give --checkpoint and --held-out, and leave out --results")
    if held_out is None or results is not None:
        warn_ignored_options({"--address": address}, "--held-out and --checkpoint")
    animating = [each for each in overrides or () if checkpoint and each.startswith("animate.")]
    settings = config.load(EvaluateConfig, source, [each for each in overrides or () if each not in animating])
    model_note = None
    if held_out is not None:
        from faceloom.evaluation._held_out.inputs import FOLDER, TABLE, pair_results, write_inputs
        from faceloom.training._steering.known import SPLIT_KEY, find_held_out, find_run_unless_dataset

        if pairs or references or driving or truth:
            raise UserError("--held-out gives all inputs; leave out --pairs, --references, --driving and --truth")
        check_folder(out)
        run = find_run_unless_dataset(held_out)
        dataset, skipped = find_held_out(held_out, run) if run else (held_out, None)
        names = write_inputs(dataset, out / FOLDER, settings.held_out_samples, skipped, settings.held_out_motion, note)
        motion = "self" if settings.held_out_motion == "self" else "relative"
        if (by := run.get(SPLIT_KEY, {}).get("by", "people")) != "people":
            typer.echo(f"note: {held_out} holds out {by} of one person, which say nothing about other faces", err=True)
        if checkpoint:
            results = out / "results"
            chosen = [*config.by_part(animating)["animate"], *_adapter_setting(adapter)]
            model_note = _animate(checkpoint, out / FOLDER / TABLE, results, source, chosen, run, motion, address)
        if results is None:
            options = [*format_address_option(address), *(("--config", source) if source else ())]
            options += ["--set", "batch.gpus=1"] if not as_json and any(count_gpus(address)) else []
            _tell_next_steps(out / FOLDER / TABLE, len(names), out / "results", motion, options, as_json)
            return
        found = pair_results(results, out / FOLDER, names)
    elif pairs is not None:
        if results or references or driving or truth:
            raise UserError("--pairs already names all files; leave out --results, --references, --driving and --truth")
        found = from_table(pairs, note)
    elif results and references and driving:
        found = from_folders(results, references, driving, truth)
    else:
        raise UserError("faceloom evaluate needs --results, --references and --driving, or --pairs, or --held-out")
    _score(found, ("v2", "legacy") if mode == "both" else (mode,), settings, out, model_note, as_json)
    if checkpoint and not as_json:
        typer.echo(f"next: {suggest_animating(checkpoint, adapter)}")


def _score(
    pairs: Sequence["Pair"],
    modes: Sequence["Mode"],
    settings: "EvaluateConfig",
    out: Path,
    model_note: str | None,
    as_json: bool = False,
) -> None:
    """Measure the ``pairs``, write tables and page to ``out``, and print the means."""
    from faceloom.evaluation.display import _list_remarks, absent_lines, summary_table
    from faceloom.evaluation.output import check_folder, write_tables
    from faceloom.evaluation.page import PAGE_FILE, write_page
    from faceloom.evaluation.run import evaluate as measure

    check_folder(out)

    def say(line: str) -> None:
        typer.echo(line, err=True)

    evaluation = replace(measure(pairs, modes, settings, say), model_note=model_note)
    told = write_tables(evaluation, settings, out)
    write_page(evaluation, told, settings, out / PAGE_FILE, say)
    measured = any(each["mean"] is not None and each["coverage"] for each in told["metrics"].values())
    if as_json:
        print_json(told)
    else:
        if measured:
            text_console().print(summary_table(told))
        for line in (*absent_lines(told), *_list_remarks(told)):
            typer.echo(line)
        typer.echo(f"{out / PAGE_FILE}")
    if not measured:
        first = evaluation.reports[0]
        reason = first.failure or next(iter(first.measures.values())).reason
        raise CheckFailed(f"no video could be measured; {first.name}: {reason}")


def _animate(
    checkpoint: str,
    table: Path,
    out: Path,
    source: str | None,
    overrides: Sequence[str],
    run: Mapping[str, Any],
    motion: str,
    address: str | None = None,
) -> str | None:
    """Animate the ``table``, and return the note on the model. A ``run`` gives the steps and guidance of its validation."""
    from faceloom.animation.animate_config import AnimateConfig
    from faceloom.animation.checkpoint import find_checkpoint
    from faceloom.managing._next_steps import count_gpus

    defaults = {"motion": motion, "portrait": {"stitch": "never"}, "batch": {"gpus": int(any(count_gpus(address)))}}
    if run:
        validation = run["config"]["validation"]
        defaults |= {"steps": validation["video_steps"], "guidance": validation["guidance"]}
    settings = config.load(AnimateConfig, source, overrides, defaults=[defaults])
    # Standard output is for the scores, where a failed pair gets its row.
    with redirect_stdout(sys.stderr), suppress(typer.Exit):
        _animate_batch(checkpoint, table, out, settings, address=address, log_file=None, as_json=False)
    return find_checkpoint(checkpoint, settings.load.siglip_model, settings.load.adapter)._note


def _tell_next_steps(
    table: Path, samples: int, results: Path, motion: str, options: Sequence[str], as_json: bool
) -> None:
    if as_json:
        print_json({"pairs": str(table), "samples": samples})
        return
    words = (
        "--checkpoint",
        "MODEL",
        "--batch",
        table,
        "--out",
        results,
        "--stitch",
        "never",
        "--set",
        f"motion={motion}",
    )
    typer.echo(f"{table}: {pluralize(samples, 'sample')}")
    typer.echo(f"next: {format_command('animate', *words, *options)}")
    typer.echo(f"then run this command again with: --results {quote_path(results)}")
