"""Commands that show why clips were kept or dropped, and what other thresholds would do.

They are ``audit page``, ``audit sql``, ``calibrate``, ``what-if``, ``explain``, ``apply`` and ``inspect``. They use
these terms:

- The *ledger* is a dataset's table of per-clip outcomes and statistics. A *rule* is a filter on those statistics.
- A *lane* is one face tracked through one shot, and a *stretch* is a time span of a lane with one outcome.
- The *stored analysis* caches shots, faces and landmarks, so that samples can be selected again without reading video.
- A *still* is a single image of a person for training, and a *layer* is a group of sample fields with its own tars.
"""

import sys
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any

import typer
from rich.table import Table
from rich.text import Text
from typer.core import TyperGroup

from faceloom.cli.answers import print_json, text_console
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
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.host._plural import pluralize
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
    help="Show why clips were kept or dropped, and what other thresholds would do.",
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
        int, typer.Option(min=0, metavar="N", help="Show at least N clips to review, half of them kept ones.")
    ] = 0,
    frames_of: Annotated[
        list[str] | None,
        typer.Option(
            "--frames-of",
            metavar="CLIP",
            help="Give every stretch of this clip id, source key or dataset/key a frame in its timeline; can be repeated.",
        ),
    ] = None,
) -> None:
    """Write an HTML page that shows why clips were kept, rejected or failed, and what other thresholds would do.

    The page is a single file and needs neither network nor server. It previews rejected clips whose sources still exist.
    Kept clips are shown from the export of the build, if there is one.
    """
    from faceloom.audit.page.page import write_page
    from faceloom.building._finishing.audit_page import find_build_export, list_rebuild_commands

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
            _second_cuts=lambda count: list_rebuild_commands(dataset, count),
        )
    typer.echo(
        f"{out}: {pluralize(page.rows, 'row', grouped=True)}, {pluralize(page.previews, 'preview')}, "
        f"{page.bytes / 1e6:.1f} MB"
    )

    # The page of a large ledger embeds only a random sample of the rows. `packed` is the size of that sample.
    if page.sampled:
        typer.echo(
            f"the page estimates from a sample of {page.packed:,} rows; for exact counts, run: "
            f"faceloom what-if {quote_path(dataset)}"
        )


@commands.command(
    "calibrate", epilog="Example: faceloom calibrate talks --statistic head_range_deg --statistic yaw_p95_deg"
)
def calibrate(
    dataset: DatasetFolder,
    statistic: Annotated[
        list[str] | None,
        typer.Option(
            "--statistic", metavar="NAME", help="Statistic to show; can be repeated. Default: each that rejects clips."
        ),
    ] = None,
    quantile: Annotated[
        float | None,
        typer.Option(
            help="Propose thresholds by quantile: minimums reject this share of the clips, maximums a tenth of it."
        ),
    ] = None,
    labels: Annotated[
        Path | None,
        typer.Option("--labels", metavar="FILE", parser=local_path, help="Reviews, as the audit page saves them."),
    ] = None,
    sync: Annotated[
        bool,
        typer.Option("--sync", help="Instead, fit the comparison of lips and audio to the samples, without labels."),
    ] = False,
    out: Annotated[
        Path | None,
        typer.Option("--out", metavar="FILE", parser=local_path, help="File for --sync to write: sync_fit.json."),
    ] = None,
    as_json: AsJson = False,
) -> None:
    """Show percentiles of statistics, rejected clips included, and propose thresholds where there is a reason.

    From the marks made with `faceloom review`, and those of --labels, say how often each rule was right, and propose the
    thresholds that classify more of those clips correctly.
    """
    if sync:
        if statistic or quantile is not None or labels is not None or as_json:
            raise UserError("--sync can only be combined with --out; leave the other options out")
        _calibrate_sync(dataset, out or Path("sync_fit.json"))
        return
    if out is not None:
        raise UserError("--out is the file that --sync writes; add --sync, or leave it out")
    from faceloom.audit.calibrate import calibrate as calibrate_dataset
    from faceloom.audit.calibrate_display import _format_brief_calibration, calibration_json, calibration_lines

    if quantile is not None and labels is not None:
        raise UserError("--quantile and --labels cannot be combined; choose one")
    calibration = calibrate_dataset(dataset, statistic or (), quantile, labels)
    if as_json:
        print_json(calibration_json(calibration))
        return

    # Unless the user has named statistics, omit those whose limits reject no clip and have no proposed change.
    for line in (calibration_lines if statistic else _format_brief_calibration)(calibration):
        typer.echo(line)


def _calibrate_sync(dataset: Path, out: Path) -> None:
    """Fit the comparison of lips and audio to a dataset's samples, write the fit to ``out``, and print how well it does."""
    from faceloom.audit.calibrate_sync import ENOUGH_S, calibrate_sync

    with text_console().status("reading the samples") as status:
        sync_fit = calibrate_sync(dataset, out, status.update)
    typer.echo(f"{out}: fitted to {pluralize(sync_fit.talks, 'sample')} with {sync_fit.speech_s:.0f} s of speech")
    if sync_fit.speech_s < ENOUGH_S:
        typer.echo(f"note: {ENOUGH_S:.0f} s of speech or more make a better fit")

    # `found` is the cross-validated fraction of artificial audio delays that the new fit recovers. `found_before` is
    # that fraction for the built-in fit, on the same samples.
    typer.echo(
        f"It finds {sync_fit.found:.0%} of known delays to within 80 ms in held-out samples; "
        f"Faceloom's own fit finds {sync_fit.found_before:.0%}."
    )
    typer.echo(f"Use it with: faceloom curate --set sound.sync_fit={quote_path(out.absolute())}")


@commands.command(
    "what-if", epilog="Example: faceloom what-if talks --set motion.max_yaw_deg=35 --set character.min_face_px=80"
)
def what_if(
    dataset: DatasetFolder,
    source: ConfigSource = None,
    overrides: Overrides = None,
    limit: Annotated[
        int, typer.Option(min=0, metavar="N", help="How many of the samples or clips that change are listed.")
    ] = 20,
    out: Annotated[
        Path | None,
        typer.Option("--out", metavar="FILE", parser=local_path, help="CSV file for all clips whose outcome changes."),
    ] = None,
    as_json: AsJson = False,
    target: Annotated[
        str | None, typer.Option("--for", metavar="TRAINER[:MODEL]", help="Select clips for this trainer instead.")
    ] = None,
    frames: Frames = None,
    size: SizeOption = None,
    framing: FramingOption = None,
    samples: Annotated[
        Path | None,
        typer.Option(
            "--samples", metavar="FILE", parser=local_path, help="CSV file for all samples, before and after."
        ),
    ] = None,
    hours: Annotated[
        float, typer.Option(min=0.01, metavar="H", help="Footage to select again. For more, the result is an estimate.")
    ] = 2.0,
) -> None:
    """Show what other settings would give. Reads no video.

    For a build, it selects the samples again from the stored analysis. Otherwise it applies the thresholds to the ledger.
    Starts from the dataset's own configuration, or from the one given with --config, and applies --set to it.
    """
    from faceloom.audit._what_if_report import make_what_if_report
    from faceloom.audit.display import moves_table, what_if_as_json, what_if_tables
    from faceloom.audit.moves import _move_to_json
    from faceloom.curation.config import reconfigured, recorded_config
    from faceloom.curation.rules._idle import describe_ineffective_settings
    from faceloom.shards._side_tables.analysis import list_analysed_parts
    from faceloom.shards.dataset import DatasetRecord

    record = DatasetRecord.load(dataset)

    # Warn about overrides that have no effect, given the dataset's other settings.
    with suppress(UserError):  # Another config or trainer may make these settings valid.
        old_config = recorded_config(record.config)
        for note in describe_ineffective_settings(reconfigured(old_config, None, overrides or ()), old_config):
            typer.echo(note, err=True)
    if not record.complete:
        typer.echo(f"note: {dataset} is not finished; this covers the clips decided so far", err=True)

    # There are two ways to answer. `rebuild` selects samples again from the stored analysis. `ledger_report` applies
    # the thresholds to the ledger, which cannot predict another trainer, length or crop.
    changes_export = any((target, frames, size, framing))
    rebuild = None
    if changes_export and out is not None:
        raise UserError("--out lists clips under other thresholds; with another trainer, length or crop, use --samples")
    if changes_export or samples or list_analysed_parts(dataset):
        from faceloom.building._recipe import BuildRecipe
        from faceloom.building._reporting.what_if import predict_rebuild

        recipe = BuildRecipe(target, frames, size, framing, config=source, overrides=overrides or ())
        rebuild = predict_rebuild(dataset, recipe, hours, limit, samples)

    # `rebuild` is also None if the stored analysis does not apply to the question. Where it does answer, the ledger is
    # needed only for the JSON and for the CSV file of `--out`. In the report, a *move* is a clip whose outcome or rule
    # changes, `first` holds up to `limit` moves, and `time` is the change in samples and kept seconds, if that is
    # known.
    ledger_report = (
        None
        if changes_export or (rebuild and not as_json and out is None)
        else make_what_if_report(dataset, source, overrides or (), limit, out)
    )
    num_changed_clips = sum(ledger_report.result.moves().values()) if ledger_report else 0

    if as_json:
        answer: dict[str, Any] = {"dataset": str(dataset)}
        if ledger_report:
            answer |= {
                **what_if_as_json(ledger_report.result),
                "moved_clips": list(map(_move_to_json, ledger_report.first)),
            }
        if ledger_report and ledger_report.time:
            # If all clips were selected again, the exact totals replace the ledger's estimates.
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
            text_console().print(moves_table(moves, num_changed_clips, ledger_report.result.config), highlight=False)
    if out is not None:
        typer.echo(f"{out}: {pluralize(num_changed_clips, 'clip')}", err=as_json)


@commands.command("explain", epilog="Example: faceloom explain talks woman.mp4")
def explain(
    dataset: DatasetFolder,
    clip: Annotated[
        str, typer.Argument(metavar="CLIP", help="Id of a clip or still, a source key, dataset/key, or a video's path.")
    ],
    as_json: AsJson = False,
    everything: Annotated[
        bool, typer.Option("--all", help="Show every rule and statistic, the cost, and where the sample is.")
    ] = False,
) -> None:
    """Say what became of each second of a video, by which rule, and which setting would keep it."""
    from faceloom.audit._answer import render_short_explanation
    from faceloom.audit._stills import describe_still_attempts, find_still_attempts
    from faceloom.audit.display import story_as_json, story_tables
    from faceloom.audit.explain import explain as story_of
    from faceloom.curation.config import recorded_config
    from faceloom.shards.dataset import DatasetRecord
    from faceloom.storage._reading_once import cache_reads

    # `clip` may name a still, a clip or a source. An *attempt* is the record of one try at making a still, and a
    # *story* is what became of a clip. A still's id has no story. For a clip, the attempts of its whole source are
    # shown too.
    with cache_reads():
        still_attempts = find_still_attempts(dataset, clip)
        story = None if any(attempt["still_id"] == clip for attempt in still_attempts) else story_of(dataset, clip)
        if story and story.clip["source_key"] != clip:
            still_attempts = find_still_attempts(dataset, story.clip["source_key"], story.clip["dataset"])
    if as_json:
        print_json((story_as_json(story) if story else {}) | ({"stills": still_attempts} if still_attempts else {}))
        return
    # An attempt without a time comes from a photo, to which the rules for clips do not apply.
    if story and all(attempt["time_s"] is not None for attempt in still_attempts):
        dataset_config = recorded_config(DatasetRecord.load(dataset).config)
        for renderable in (
            story_tables(story, dataset_config)
            if everything
            else render_short_explanation(story, dataset_config, dataset, clip)
        ):
            text_console().print(renderable, highlight=False, soft_wrap=isinstance(renderable, Text))
    for line in describe_still_attempts(dataset, still_attempts):
        text_console().print(line, highlight=False, soft_wrap=True)


@group.command(
    "sql",
    epilog="Example: faceloom audit sql talks \"SELECT source_key, yaw_p95_deg FROM ledger WHERE rule = 'yaw' LIMIT 9\"",
)
def audit_sql(
    dataset: DatasetFolder,
    query: Annotated[str, typer.Argument(metavar="QUERY", help="One SELECT, in DuckDB's SQL.")],
    manifest: Annotated[
        Path | None,
        typer.Option(
            "--manifest", metavar="FILE", parser=location, help="The dataset's manifest, for the view `manifest`."
        ),
    ] = None,
    as_json: AsJson = False,
    as_csv: Annotated[bool, typer.Option("--csv", help="Print CSV.")] = False,
) -> None:
    """Query the ledger, the shards' index and the telemetry with SQL.

    A query can read nothing else, and writes nothing.
    Views: ledger, outcomes (the ledger without replaced rows), stretches (what became of each second),
    samples (one row per field of a sample), copies, people (one row per lane), telemetry, manifest.
    `DESCRIBE ledger` lists its columns.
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


@group.command("apply", hidden=True)  # The command's former name still works.
@commands.command("apply", epilog="Example: faceloom apply talks --set motion.max_yaw_deg=35 --out talks-frontal")
def audit_apply(
    dataset: DatasetFolder,
    out: NewDataset,
    source: ConfigSource = None,
    overrides: Overrides = None,
) -> None:
    """Write a dataset of what other thresholds keep, and list the clips that must be curated again.

    NEW has the samples that are still kept, with their layers, and a ledger with the new decisions. DATASET is not changed.
    """
    from faceloom.audit.apply import apply

    applied = apply(dataset, out, source, overrides or ())
    console = text_console()

    # `made` summarises the new dataset. Incomplete layers and measures are not copied to it.
    for layer_name in applied.made.left_out:
        typer.echo(f"left out layer {layer_name}, which is not complete", err=True)
    console.print(
        f"{out}: {pluralize(applied.made.samples, 'sample')} in {pluralize(applied.made.shards, 'shard')}; "
        f"layers: {', '.join(applied.made.layers)}",
        soft_wrap=True,
    )
    recuration = applied.recompute
    if recuration is not None:
        console.print(
            f"{recuration.manifest}: {pluralize(recuration.clips, 'clip')} to curate again; run:\n{recuration.command}",
            soft_wrap=True,
        )


@commands.command("inspect", epilog="Example: faceloom inspect talks woman.mp4 --out sheets")
def inspect(
    dataset: DatasetFolder,
    clip: Annotated[str | None, typer.Argument(help="Clip id, source key or path. Default: every kept clip.")] = None,
    rejected: Annotated[bool, typer.Option("--rejected", help="Draw the rejected clips and stretches.")] = False,
    rule: Annotated[
        list[str] | None,
        typer.Option("--rule", metavar="NAME", help="Draw what this rule rejected; can be repeated."),
    ] = None,
    limit: Annotated[int | None, typer.Option(min=1, metavar="N", help="Draw only the first N rejections.")] = None,
    by_id: Annotated[bool, typer.Option("--by-id", help="Name the files by clip id instead of by source.")] = False,
    out: Annotated[
        Path, typer.Option("--out", metavar="DIR", parser=local_path, help="Folder for the PNG files.")
    ] = Path("contact-sheets"),
) -> None:
    """Draw what a kept clip's sample holds, or the evidence for a rejection.

    Each clip becomes an image named after its source. A rejected clip is decided again from its source, which takes as
    long as it took the first time.
    """
    from faceloom.audit.inspect import inspect as draw
    from faceloom.curation.config import recorded_config
    from faceloom.curation.rules.table import rules_under
    from faceloom.shards.dataset import DatasetRecord

    rule_names = [known_rule.name for known_rule in rules_under(recorded_config(DatasetRecord.load(dataset).config))]
    for name in rule or ():
        if name not in rule_names:
            raise UserError(f"--rule {name}: there is no such rule; choose one of {', '.join(rule_names)}")

    # The fourth argument chooses what to draw: None for kept clips, an empty list for what any rule rejected, or the
    # names of rules. The last one names the files after their sources instead of their clip ids.
    for path in draw(dataset, out, clip, (rule or []) if rejected or rule else None, limit, not by_id):
        typer.echo(path)
