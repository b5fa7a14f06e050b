"""``faceloom evaluate``: measure how good animated portraits are.

Here, a *pair* is a result video with its portrait, its driving video and, optionally, the ground truth. Pairs come from
folders, from a table, or from *held-out* samples, which were kept out of training. Held-out samples are first written
as input files. The command then animates them with ``--checkpoint``, scores the existing ``--results``, or prints how
to animate them.
"""

import sys
from collections.abc import Mapping, Sequence
from contextlib import redirect_stdout, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from faceloom import config
from faceloom.cli.animate import AdapterOption, adapter_setting, animate_batch
from faceloom.cli.options import AsJson, ConfigSource, Overrides, RayAddress, locate_dataset
from faceloom.cli.output import print_json, text_console, warn_ignored_options
from faceloom.errors import CheckFailed, UserError
from faceloom.host.launchers import format_address_option
from faceloom.host.messages.advice import format_next
from faceloom.host.messages.commands import format_command, quote_path
from faceloom.host.messages.plural import pluralize
from faceloom.storage.location import local_path

if TYPE_CHECKING:
    from faceloom.evaluation.config import EvaluateConfig
    from faceloom.evaluation.metrics import Mode
    from faceloom.evaluation.pairs import Pair

commands = typer.Typer()

_SPLIT_UNITS = {"sources": "videos", "stretches": "part of a video"}
"""How messages refer to what a run on one person has held out."""


@commands.command(
    "evaluate",
    epilog="Example: faceloom evaluate --results results --references portraits --driving drivers --out scores",
)
def evaluate(
    out: Annotated[
        Path,
        typer.Option(
            "--out",
            metavar="DIR",
            parser=local_path,
            help="Folder for the tables, the summary and the HTML page. It is created if necessary.",
        ),
    ],
    results: Annotated[
        Path | None,
        typer.Option(
            "--results", metavar="PATH", parser=local_path, help="The generated videos to score, named NAME.mp4."
        ),
    ] = None,
    references: Annotated[
        Path | None,
        typer.Option(
            "--references",
            metavar="PATH",
            parser=local_path,
            help="The portraits that were animated, named NAME.png or NAME.jpg.",
        ),
    ] = None,
    driving: Annotated[
        Path | None,
        typer.Option(
            "--driving",
            metavar="PATH",
            parser=local_path,
            help="The driving videos, named NAME.mp4. They can have any frame rate.",
        ),
    ] = None,
    truth: Annotated[
        Path | None,
        typer.Option(
            "--truth",
            metavar="PATH",
            parser=local_path,
            help="Optional ground-truth videos, named NAME.mp4. This adds the truth_* metrics.",
        ),
    ] = None,
    pairs: Annotated[
        Path | None,
        typer.Option(
            "--pairs",
            metavar="CSV",
            parser=local_path,
            help="A table of files to use instead of the folders, with the columns name, result, reference, "
            "driving and truth.",
        ),
    ] = None,
    mode: Annotated[
        Literal["v2", "legacy", "both"],
        typer.Option(
            help="Which metrics to compute. `v2` follows the description in the SkyReels-A1 paper, and `legacy` "
            "reproduces its released scripts."
        ),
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
            help="Take the portraits, driving videos and ground truth from this build or dataset, or from the held-out "
            "samples of this training run. Without --results or --checkpoint, the command only writes these inputs, for "
            "`faceloom animate --batch`. To drive each portrait with another person, add --set held_out_motion=other.",
        ),
    ] = None,
    checkpoint: Annotated[
        str | None,
        typer.Option(
            metavar="DIR",
            help="With --held-out, first animate the samples with this model. Use --set animate.KEY=VALUE to change the "
            "animation settings.",
        ),
    ] = None,
    adapter: AdapterOption = None,
    address: RayAddress = None,
) -> None:
    """Compare animated portraits with their driving videos, their portraits and, if available, the ground truth.

    The command prints the mean of each metric and a short conclusion.
    It writes metrics.parquet, curves.parquet, summary.json, and evaluation.html, which shows the videos with charts.
    Each PATH is a folder or a single file.
    A result that is missing, is unreadable or shows several videos side by side is reported as failed, with the reason.
    With --held-out and --checkpoint, the command first animates held-out samples, and then scores the results.
    If you also pass --address, the animation runs on that cluster, and the scoring on this machine.
    The exit code is 1 if no video could be measured.
    """
    from faceloom.evaluation.config import EvaluateConfig
    from faceloom.evaluation.output import check_folder
    from faceloom.evaluation.pairs import from_folders, from_table
    from faceloom.splits.next_steps import count_gpus, suggest_animating

    def print_note(line: str) -> None:
        typer.echo(f"note: {line}", err=True)

    if (checkpoint or adapter) and (results or not (checkpoint and held_out)):
        raise UserError("to animate and score in one command, pass --checkpoint and --held-out, without --results")
    if held_out is None or results is not None:
        warn_ignored_options({"--address": address}, "--held-out and --checkpoint")

    # With --checkpoint, overrides that start with `animate.` configure the animation instead of the evaluation.
    animate_overrides = [override for override in overrides or () if checkpoint and override.startswith("animate.")]
    settings = config.load(
        EvaluateConfig, source, [override for override in overrides or () if override not in animate_overrides]
    )
    model_note = num_people = None
    if held_out is not None:
        from faceloom.evaluation.held_out.folder import FOLDER
        from faceloom.evaluation.held_out.inputs import TABLE, count_portrait_people, pair_results, write_inputs
        from faceloom.training.runs.known_settings import SPLIT_KEY, find_held_out, find_run_unless_dataset

        if pairs or references or driving or truth:
            raise UserError("--held-out provides all inputs; remove --pairs, --references, --driving and --truth")
        check_folder(out)

        # `--held-out` names either a dataset, whose samples may all be used, or a training run. For a dataset, the
        # record is empty. If the run split its dataset, `skipped_samples` are those that it did not hold out.
        run_record = find_run_unless_dataset(held_out)
        dataset, skipped_samples = find_held_out(held_out, run_record) if run_record else (held_out, None)
        pair_names = write_inputs(
            dataset, out / FOLDER, settings.held_out_samples, skipped_samples, settings.held_out_motion, print_note
        )

        # A portrait that is driven by its own video takes that video's landmarks as they are (`self`). Another person's
        # expression and head rotation have to be transferred to the portrait's face (`relative`).
        motion = "self" if settings.held_out_motion == "self" else "relative"

        # A run that split its own data records what it held out. Usually that is whole people.
        if (split_unit := run_record.get(SPLIT_KEY, {}).get("by", "people")) != "people":
            typer.echo(
                f"note: {held_out} held out {_SPLIT_UNITS[split_unit]} of the person that it was trained on, so the "
                "scores say nothing about other faces",
                err=True,
            )
        if checkpoint:
            results = out / "results"
            model_overrides = [*config.by_part(animate_overrides)["animate"], *adapter_setting(adapter)]
            model_note = _animate_held_out(
                checkpoint, out / FOLDER / TABLE, results, source, model_overrides, run_record, motion, address
            )
        if results is None:
            animate_options = [*format_address_option(address), *(("--config", source) if source else ())]
            animate_options += ["--set", "batch.gpus=1"] if not as_json and any(count_gpus(address)) else []
            _print_next_steps(out / FOLDER / TABLE, len(pair_names), out / "results", motion, animate_options, as_json)
            return
        evaluation_pairs = pair_results(results, out / FOLDER, pair_names)
        num_people = count_portrait_people(dataset, pair_names) if split_unit == "people" else 1
    elif pairs is not None:
        if results or references or driving or truth:
            raise UserError("--pairs already lists all files; remove --results, --references, --driving and --truth")
        evaluation_pairs = from_table(pairs, print_note)
    elif results and references and driving:
        evaluation_pairs = from_folders(results, references, driving, truth)
    else:
        raise UserError("faceloom evaluate needs --results, --references and --driving, or --pairs, or --held-out")
    modes: tuple[Mode, ...] = ("v2", "legacy") if mode == "both" else (mode,)
    score(evaluation_pairs, modes, settings, out, model_note, as_json, concludes=True, num_people=num_people)
    if checkpoint and not as_json:
        typer.echo(format_next(suggest_animating(checkpoint, adapter)))


def score(
    pairs: Sequence["Pair"],
    modes: Sequence["Mode"],
    settings: "EvaluateConfig",
    out: Path,
    model_note: str | None,
    as_json: bool = False,
    *,
    concludes: bool = False,
    num_people: int | None = None,
) -> None:
    """Score result videos, write the tables and the HTML page to ``out``, and print the mean of each metric.

    Args:
        modes: How to compute the metrics: ``v2`` follows the SkyReels-A1 paper, and ``legacy`` its scripts.
        model_note: A warning about the model that made the videos, to be shown with the scores, or None.
        as_json: Print the summary as JSON instead of text.
        concludes: End with a conclusion, and show it on the page.
        num_people: The number of people in the portraits, if it is known.

    Raises:
        CheckFailed: If no video could be measured. The files are written nevertheless.
    """
    from faceloom.evaluation.conclusion import conclude
    from faceloom.evaluation.display import absent_lines, list_remarks, summary_table
    from faceloom.evaluation.output import check_folder, write_tables
    from faceloom.evaluation.page import PAGE_FILE, write_page
    from faceloom.evaluation.runner import evaluate as measure

    check_folder(out)

    def print_progress(line: str) -> None:
        typer.echo(line, err=True)

    evaluation = measure(pairs, modes, settings, print_progress)
    conclusion = conclude(evaluation.reports, num_people) if concludes else None
    evaluation = replace(evaluation, model_note=model_note, conclusion=conclusion)
    summary = write_tables(evaluation, settings, out)
    write_page(evaluation, summary, settings, out / PAGE_FILE, print_progress)

    # A metric's coverage is the fraction of the frames that it could measure.
    has_scores = any(metric["mean"] is not None and metric["coverage"] for metric in summary["metrics"].values())
    if as_json:
        print_json(summary)
    else:
        if has_scores:
            text_console().print(summary_table(summary))
        for line in (*absent_lines(summary), *list_remarks(summary)):
            typer.echo(line)
        typer.echo(f"{out / PAGE_FILE}")
        if conclusion:
            typer.echo(f"conclusion: {conclusion}.")
    if not has_scores:
        first_report = evaluation.reports[0]
        reason = first_report.failure or next(iter(first_report.measures.values())).reason
        raise CheckFailed(f"no video could be measured; {first_report.name}: {reason}")


def _animate_held_out(
    checkpoint: str,
    table: Path,
    out: Path,
    config_source: str | None,
    overrides: Sequence[str],
    run_record: Mapping[str, Any],
    motion: str,
    address: str | None = None,
) -> str | None:
    """Animate the held-out pairs that ``table`` lists, and write the videos to ``out``. A failed pair is not an error.

    Args:
        run_record: The record of the training run that held the samples out, or an empty mapping. The denoising steps
            and the guidance scale of its validation are used as defaults.
        motion: The default of the setting ``motion``, which is ``self`` or ``relative``.

    Returns:
        A warning if the model is too small to draw faces, and otherwise None.
    """
    from faceloom.animation.animate_config import AnimateConfig
    from faceloom.animation.checkpoint import find_checkpoint
    from faceloom.splits.next_steps import count_gpus

    # Without stitching, the result is the model's own frame, and is not pasted back into the portrait. Each worker gets
    # one GPU if there are any.
    defaults = {"motion": motion, "portrait": {"stitch": "never"}, "batch": {"gpus": int(any(count_gpus(address)))}}
    if run_record:
        validation = run_record["config"]["validation"]
        defaults |= {"steps": validation["video_steps"], "guidance": validation["guidance"]}
    settings = config.load(AnimateConfig, config_source, overrides, defaults=[defaults])
    # Standard output is reserved for the scores. A failed pair gets a row there, so the batch's exit code is ignored.
    with redirect_stdout(sys.stderr), suppress(typer.Exit):
        animate_batch(checkpoint, table, out, settings, address=address, log_file=None, as_json=False)
    return find_checkpoint(checkpoint, settings.load.siglip_model, settings.load.adapter).note


def _print_next_steps(
    table: Path, num_samples: int, results: Path, motion: str, extra_options: Sequence[str], as_json: bool
) -> None:
    """Print how to animate the held-out pairs that were just written, and how to score the results.

    Args:
        table: The table that lists the pairs.
        results: The folder to suggest for the videos.
        motion: The value to suggest for the setting ``motion``.
        extra_options: Further words for the suggested ``faceloom animate`` command.
        as_json: Print only the table's path and the number of samples, as JSON.
    """
    if as_json:
        print_json({"pairs": str(table), "samples": num_samples})
        return
    animate_arguments = (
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
    typer.echo(f"{table}: {pluralize(num_samples, 'sample')}")
    typer.echo(format_next(format_command("animate", *animate_arguments, *extra_options)))
    typer.echo(f"then run this command again with: --results {quote_path(results)}")
