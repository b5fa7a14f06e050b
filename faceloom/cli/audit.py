"""Commands that show why footage was kept or rejected, and what other thresholds would do.

They are ``audit page``, ``audit sql``, ``calibrate``, ``what-if``, ``explain``, ``apply`` and ``inspect``. A *rule* is
the name of a filter on the ledger's statistics, and a *still* is a single image of a person for training.
"""

import sys
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer
from rich.table import Table
from rich.text import Text
from typer.core import TyperGroup

from faceloom.cli.options import (
    AsJson,
    ConfigSource,
    DatasetFolder,
    Frames,
    FramingOption,
    NewDataset,
    Overrides,
    SizeOption,
)
from faceloom.cli.output import print_json, text_console
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.host.messages.plural import pluralize
from faceloom.storage.location import local_path, location


class _AuditGroup(TyperGroup):
    """The ``audit`` command group, in which ``audit DATASET …`` is short for ``audit page DATASET …``."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the arguments, and insert ``page`` if the first one is neither an option nor a subcommand."""
        first_word = next(iter(args), "-")
        if not first_word.startswith("-") and first_word not in self.commands:
            args = ["page", *args]
        return list(super().parse_args(ctx, args))


commands = typer.Typer()
group = typer.Typer(
    name="audit",
    cls=_AuditGroup,
    help="Show why footage was kept or rejected, and what other thresholds would change.",
    epilog="Example: faceloom audit talks --out audit.html",
    no_args_is_help=True,
)


@group.command(
    "page",
    epilog="Example: faceloom audit page talks --out audit.html   (the word page is optional)",
)
def audit_page(
    dataset: DatasetFolder,
    out: Annotated[Path, typer.Option("--out", metavar="FILE", parser=local_path, help="HTML file to write.")],
    review: Annotated[
        int,
        typer.Option(
            min=0,
            metavar="N",
            help="Show at least N examples to mark as right or wrong, half of them kept and half rejected.",
        ),
    ] = 0,
    frames_of: Annotated[
        list[str] | None,
        typer.Option(
            "--frames-of",
            metavar="VIDEO",
            help="Show a frame for every time span in this video's timeline. "
            "Pass its name, dataset/name or id. Can be repeated.",
        ),
    ] = None,
) -> None:
    """Write an HTML page that shows why footage was kept or rejected.

    The page is a single file that works offline. It shows frames of rejected footage if the source videos still exist.
    If the build has an export, kept footage is shown from the exported clips.
    """
    from faceloom.audit.page.page import write_page
    from faceloom.builder.steps.audit_page import find_build_export, list_rebuild_commands

    console = text_console()
    with console.status("reading the ledger") as status:
        page = write_page(
            dataset,
            out,
            status.update,
            review=review,
            frames_of=frames_of or (),
            export=find_build_export(dataset),
            # The page suggests these commands for building the dataset again with other settings.
            second_cuts=lambda count: list_rebuild_commands(dataset, count),
        )
    typer.echo(
        f"{out}: {pluralize(page.rows, 'ledger row', grouped=True)}, {pluralize(page.previews, 'preview')}, "
        f"{page.bytes / 1e6:.1f} MB"
    )


@commands.command(
    "calibrate", epilog="Example: faceloom calibrate talks --statistic head_range_deg --statistic yaw_p95_deg"
)
def calibrate(
    dataset: DatasetFolder,
    statistic: Annotated[
        list[str] | None,
        typer.Option(
            "--statistic",
            metavar="NAME",
            help="Statistic to show. Can be repeated. By default, all statistics whose filters reject footage are shown.",
        ),
    ] = None,
    quantile: Annotated[
        float | None,
        typer.Option(
            help="Propose thresholds by quantile. For example, with 0.1, each minimum is set to reject 10 % of the "
            "videos, and each maximum to reject 1 %."
        ),
    ] = None,
    labels: Annotated[
        Path | None,
        typer.Option(
            "--labels",
            metavar="FILE",
            parser=local_path,
            help="File of good and bad labels, as saved by the audit page.",
        ),
    ] = None,
    sync: Annotated[
        bool,
        typer.Option("--sync", help="Fit the lip-sync model to this dataset's samples instead. This needs no labels."),
    ] = False,
    out: Annotated[
        Path | None,
        typer.Option(
            "--out", metavar="FILE", parser=local_path, help="Output file for --sync. Default: sync_fit.json."
        ),
    ] = None,
    as_json: AsJson = False,
) -> None:
    """Show percentiles of the filters' statistics, including rejected footage, and propose better thresholds.

    If footage was marked in `faceloom review`, or if you pass --labels, this also reports how often each filter agreed
    with those labels, and proposes thresholds that agree more often.
    """
    if sync:
        if statistic or quantile is not None or labels is not None or as_json:
            raise UserError("--sync can only be combined with --out; remove the other options")
        _calibrate_sync(dataset, out or Path("sync_fit.json"))
        return
    if out is not None:
        raise UserError("--out names the file that --sync writes; add --sync, or remove --out")
    from faceloom.audit.calibrate import calibrate as calibrate_dataset
    from faceloom.audit.thresholds.calibrate_display import (
        calibration_json,
        calibration_lines,
        format_brief_calibration,
    )

    if quantile is not None and labels is not None:
        raise UserError("--quantile and --labels cannot be combined; choose one")
    calibration = calibrate_dataset(dataset, statistic or (), quantile, labels)
    if as_json:
        print_json(calibration_json(calibration))
        return

    # Unless the user has named statistics, omit those whose limits reject nothing and have no proposed change.
    for line in (calibration_lines if statistic else format_brief_calibration)(calibration):
        typer.echo(line)


def _calibrate_sync(dataset: Path, out: Path) -> None:
    """Fit the comparison of lips and audio to a dataset's samples, write the fit to ``out``, and print how well it does."""
    from faceloom.audit.thresholds.calibrate_sync import ENOUGH_S, calibrate_sync

    with text_console().status("reading the samples") as status:
        sync_fit = calibrate_sync(dataset, out, status.update)
    typer.echo(f"{out}: fitted to {pluralize(sync_fit.num_samples, 'sample')} with {sync_fit.speech_s:.0f} s of speech")
    if sync_fit.speech_s < ENOUGH_S:
        typer.echo(f"note: the fit is more reliable with at least {ENOUGH_S:.0f} s of speech")

    # `recovered_fraction` is the cross-validated fraction of artificial audio delays that the new fit recovers.
    # `found_before` is that fraction for the built-in model, on the same samples.
    typer.echo(
        f"On held-out samples, it recovers {sync_fit.recovered_fraction:.0%} of artificial audio delays to within 80 ms; "
        f"the built-in model recovers {sync_fit.found_before:.0%}."
    )
    advice = "Use it" if sync_fit.recovered_fraction > sync_fit.found_before else "It is no better, but you can use it"
    typer.echo(f"{advice} with: faceloom curate --set sound.sync_fit={quote_path(out.absolute())}")


@commands.command(
    "what-if", epilog="Example: faceloom what-if talks --set motion.max_yaw_deg=35 --set character.min_face_px=80"
)
def what_if(
    dataset: DatasetFolder,
    source: ConfigSource = None,
    overrides: Overrides = None,
    limit: Annotated[
        int, typer.Option(min=0, metavar="N", help="Maximum number of changed samples or videos to list.")
    ] = 20,
    out: Annotated[
        Path | None,
        typer.Option(
            "--out", metavar="FILE", parser=local_path, help="Write all videos whose outcome changes to this CSV file."
        ),
    ] = None,
    as_json: AsJson = False,
    target: Annotated[
        str | None,
        typer.Option("--for", metavar="TRAINER[:MODEL]", help="Select the samples as if building for this trainer."),
    ] = None,
    frames: Frames = None,
    size: SizeOption = None,
    framing: FramingOption = None,
    samples: Annotated[
        Path | None,
        typer.Option(
            "--samples",
            metavar="FILE",
            parser=local_path,
            help="Write all samples, before and after the change, to this CSV file.",
        ),
    ] = None,
    hours: Annotated[
        float,
        typer.Option(
            min=0.01,
            metavar="H",
            help="Hours of footage to evaluate. For a larger dataset, the result is extrapolated.",
        ),
    ] = 2.0,
) -> None:
    """Predict which samples other settings would produce, without decoding any video.

    For a build, the samples are selected again from the stored analysis (shots, faces and landmarks). Footage that
    was rejected before it was fully analysed cannot be predicted, and is reported as pending. If a dataset has no
    stored analysis, the new thresholds are applied to the statistics in the ledger, the table of per-video results.
    The settings are the dataset's own, or those of --config, with the changes from --set.
    """
    from faceloom.audit.display import moves_table, what_if_as_json, what_if_tables
    from faceloom.audit.prediction.from_ledger import make_what_if_report
    from faceloom.audit.prediction.moves import move_to_json
    from faceloom.curation.reconfiguration import reconfigured
    from faceloom.curation.rules.idle import describe_ineffective_settings
    from faceloom.curation.stored_settings import recorded_config
    from faceloom.shards.dataset import DatasetRecord
    from faceloom.shards.side_tables.analysis import list_analysed_blocks

    record = DatasetRecord.load(dataset)

    # Warn about overrides that have no effect, given the dataset's other settings.
    with suppress(UserError):  # Another config or trainer may make these settings valid.
        old_config = recorded_config(record.config)
        for note in describe_ineffective_settings(reconfigured(old_config, None, overrides or ()), old_config):
            typer.echo(note, err=True)
    if not record.complete:
        typer.echo(f"note: {dataset} is not finished; the result covers only the videos processed so far", err=True)

    # There are two ways to answer. `rebuild` selects samples again from the stored analysis. `ledger_report` applies
    # the thresholds to the ledger, which cannot predict another trainer, length or crop.
    changes_export = any((target, frames, size, framing))
    rebuild = None
    if changes_export and out is not None:
        raise UserError(
            "--out only works for changed thresholds; with --for, --frames, --size or --framing, use --samples instead"
        )
    if changes_export or samples or list_analysed_blocks(dataset):
        from faceloom.audit.prediction.query import has_outdated_analysis
        from faceloom.builder.recipe import BuildRecipe, select_passed
        from faceloom.builder.summary.what_if import predict_rebuild

        recipe = BuildRecipe(target, select_passed(frames=frames, size=size, framing=framing), source, overrides or ())
        rebuild = predict_rebuild(dataset, recipe, hours, limit, samples)
        if has_outdated_analysis(dataset):
            typer.echo(
                f"note: the stored analysis of {dataset} is from an earlier version, so this is an estimate from the "
                "ledger; build into a new folder with --reuse to update it",
                err=True,
            )

    # `rebuild` is also None if the stored analysis does not apply to the question. Where it does answer, the ledger is
    # needed only for the JSON and for the CSV file of `--out`. In the report, a *move* is a video whose outcome or rule
    # changes, `first` holds up to `limit` moves, and `time` is the change in samples and kept seconds, if that is known.
    ledger_report = (
        None
        if changes_export or (rebuild and not as_json and out is None)
        else make_what_if_report(dataset, source, overrides or (), limit, out)
    )
    num_changed_videos = sum(ledger_report.result.moves().values()) if ledger_report else 0

    if as_json:
        answer: dict[str, Any] = {"dataset": str(dataset)}
        if ledger_report:
            answer |= {
                **what_if_as_json(ledger_report.result),
                "moved_clips": list(map(move_to_json, ledger_report.first)),
            }
        if ledger_report and ledger_report.time:
            # If all videos were selected again, the exact totals replace the ledger's estimates.
            answer["time"] = ledger_report.time.as_json() | (rebuild.report.get_exact_totals() if rebuild else {})
        print_json(answer | ({"selection": rebuild.report.as_json() | {"command": rebuild.command}} if rebuild else {}))
    elif rebuild:
        for line in rebuild.format_lines():
            text_console().print(line, highlight=False, soft_wrap=True)
    elif ledger_report:
        for renderable in what_if_tables(ledger_report.result):
            text_console().print(renderable, highlight=False)
        for line in ledger_report.time.format_lines() if ledger_report.time else ():
            text_console().print(line, highlight=False, soft_wrap=True)
        if ledger_report.first:
            moves = ledger_report.list_printed_moves()
            text_console().print(moves_table(moves, num_changed_videos, ledger_report.result.config), highlight=False)
    if out is not None:
        typer.echo(f"{out}: {pluralize(num_changed_videos, 'video')}", err=as_json)


@commands.command("explain", epilog="Example: faceloom explain talks woman.mp4")
def explain(
    dataset: DatasetFolder,
    clip: Annotated[
        str,
        typer.Argument(
            metavar="VIDEO",
            help="A video's name or path, or the id of a video, a sample or a still (a single image for training). "
            "If several input datasets have a video of that name, put the input dataset's name first: feb/001.mp4.",
        ),
    ],
    as_json: AsJson = False,
    everything: Annotated[
        bool,
        typer.Option(
            "--all", help="Show every filter and statistic, the processing time, and where the sample is stored."
        ),
    ] = False,
) -> None:
    """Show which parts of a video were kept or rejected, why, and which settings would keep more."""
    from faceloom.audit.display import iter_explanation_tables, story_as_json
    from faceloom.audit.explain import explain as story_of
    from faceloom.audit.short_explanation import render_short_explanation
    from faceloom.audit.stills import describe_still_attempts, find_still_attempts
    from faceloom.curation.stored_settings import recorded_config
    from faceloom.shards.dataset import DatasetRecord
    from faceloom.storage.read_cache import cache_reads

    # `clip` may name a still, a sample or a video. An *attempt* is the record of one try at making a still, and a
    # *story* is what became of a ledger row. A still's id has no story. With a story, the attempts of its whole video
    # are shown too.
    with cache_reads():
        still_attempts = find_still_attempts(dataset, clip)
        story = None if any(attempt["still_id"] == clip for attempt in still_attempts) else story_of(dataset, clip)
        if story and story.clip["source_key"] != clip:
            still_attempts = find_still_attempts(dataset, story.clip["source_key"], story.clip["dataset"])
    if as_json:
        print_json((story_as_json(story) if story else {}) | ({"stills": still_attempts} if still_attempts else {}))
        return
    # An attempt without a time comes from a photo, to which the filters for videos do not apply.
    if story and all(attempt["time_s"] is not None for attempt in still_attempts):
        dataset_config = recorded_config(DatasetRecord.load(dataset).config)
        advise = partial(_advise_check, dataset, story.part, story.clip["of_clip"] or story.clip["clip_id"])
        for renderable in (
            iter_explanation_tables(story, dataset_config)
            if everything
            else render_short_explanation(story, dataset_config, dataset, clip, advise)
        ):
            text_console().print(renderable, highlight=False, soft_wrap=isinstance(renderable, Text))
    for line in describe_still_attempts(dataset, still_attempts):
        text_console().print(line, highlight=False, soft_wrap=True)


def _advise_check(dataset: Path, block: int, clip_id: str, overrides: Sequence[str]) -> str:
    """Return a line that says how to find out whether the looser settings ``overrides`` would keep more of a video.

    The import is inside this wrapper because it loads all steps of curation, and a kept video needs no such advice.
    """
    from faceloom.builder.summary.what_if import advise_check

    return advise_check(dataset, block, clip_id, overrides)


@group.command(
    "sql",
    epilog="Example: faceloom audit sql talks \"SELECT source_key, yaw_p95_deg FROM ledger WHERE rule = 'yaw' LIMIT 9\"",
)
def audit_sql(
    dataset: DatasetFolder,
    query: Annotated[str, typer.Argument(metavar="QUERY", help="A single SELECT statement in DuckDB SQL.")],
    manifest: Annotated[
        Path | None,
        typer.Option(
            "--manifest",
            metavar="FILE",
            parser=location,
            help="The dataset's manifest file, which the `manifest` view needs.",
        ),
    ] = None,
    as_json: AsJson = False,
    as_csv: Annotated[bool, typer.Option("--csv", help="Print CSV.")] = False,
) -> None:
    """Query a dataset's results, sample index and timings with SQL.

    Queries are read-only, and can access only these views: ledger (results and statistics, with one row for each video
    or segment, and one more for each of its samples after the first), outcomes (the ledger without the old rows of
    videos that were processed again), stretches (the outcome of each time span), turns (who speaks when),
    samples (one row per field of a sample), copies (duplicate footage), people (one row per face track),
    telemetry (timings) and manifest (the input list). To list the columns of a view, run a query such as
    `DESCRIBE ledger`.
    """
    from faceloom.audit.sql import ask

    if as_json and as_csv:
        raise UserError("--json and --csv cannot be combined; choose one")
    answer = ask(dataset, query, manifest)
    if as_json:
        print_json(answer.as_json())
    elif as_csv:
        typer.echo(answer.as_csv(), nl=False)
    else:
        table = Table(box=None, header_style="bold")
        for name in answer.columns:
            table.add_column(Text(name), overflow="fold")
        for row in answer.rows:
            table.add_row(*(Text("" if value is None else str(value)) for value in row))
        console = text_console()
        if not console.is_terminal:
            console.width = sys.maxsize  # A program that reads this output needs each row on one line.
        console.print(table)


@commands.command("apply", epilog="Example: faceloom apply talks --set motion.max_yaw_deg=35 --out talks-frontal")
def apply_thresholds(
    dataset: DatasetFolder,
    out: NewDataset,
    source: ConfigSource = None,
    overrides: Overrides = None,
) -> None:
    """Apply other thresholds to a dataset, and write the samples that still pass to a new one.

    NEW gets those samples with their layers, and the updated results. DATASET is not changed. Looser thresholds add
    no samples here: videos that may now pass must be processed again. They are listed in NEW.recompute.parquet, and the
    command that processes them is printed.
    """
    from faceloom.audit.apply import apply

    applied = apply(dataset, out, source, overrides or ())
    console = text_console()

    # Incomplete layers and measures are not copied to the new dataset.
    for layer_name in applied.summary.left_out:
        typer.echo(f"layer {layer_name} was not copied, because it is incomplete", err=True)
    console.print(
        f"{out}: {pluralize(applied.summary.samples, 'sample')} in {pluralize(applied.summary.shards, 'shard')}; "
        f"layers: {', '.join(applied.summary.layers)}",
        soft_wrap=True,
    )
    recuration = applied.recompute
    if recuration is not None:
        console.print(
            f"{recuration.manifest}: {pluralize(recuration.clips, 'video')} must be processed again; "
            f"run:\n{recuration.command}",
            soft_wrap=True,
        )


@commands.command("inspect", epilog="Example: faceloom inspect talks woman.mp4 --out sheets")
def inspect(
    dataset: DatasetFolder,
    clip: Annotated[
        str | None,
        typer.Argument(
            metavar="VIDEO", help="A video's name or path, or the id of a video or sample. Default: all samples."
        ),
    ] = None,
    rejected: Annotated[
        bool, typer.Option("--rejected", help="Draw the rejected footage instead of the samples.")
    ] = False,
    rule: Annotated[
        list[str] | None,
        typer.Option(
            "--rule",
            metavar="NAME",
            help="Draw the footage that one filter rejected. NAME is the filter's rule name, such as yaw, as shown by "
            "`faceloom status`. Can be repeated.",
        ),
    ] = None,
    limit: Annotated[int | None, typer.Option(min=1, metavar="N", help="Draw only the first N rejections.")] = None,
    by_id: Annotated[bool, typer.Option("--by-id", help="Name the files by id instead of by source video.")] = False,
    out: Annotated[
        Path, typer.Option("--out", metavar="DIR", parser=local_path, help="Folder for the PNG files.")
    ] = Path("contact-sheets"),
) -> None:
    """Draw contact sheets that show the contents of a sample, or why footage was rejected.

    Each sheet is a PNG file that is named after its source video. To draw a rejection, the video is analysed again,
    which takes as long as it did the first time.
    """
    from faceloom.audit.sheets.kept_samples import inspect as draw
    from faceloom.curation.rules.table import list_rules
    from faceloom.curation.stored_settings import recorded_config
    from faceloom.shards.dataset import DatasetRecord

    rule_names = [known_rule.name for known_rule in list_rules(recorded_config(DatasetRecord.load(dataset).config))]
    for name in rule or ():
        if name not in rule_names:
            raise UserError(f"--rule {name}: there is no filter with this name; choose one of {', '.join(rule_names)}")

    # The fourth argument chooses what to draw: None for samples, an empty list for what any rule rejected, or the names
    # of rules. The last one names the files after their sources instead of their ids.
    for path in draw(dataset, out, clip, (rule or []) if rejected or rule else None, limit, not by_id):
        typer.echo(path)
