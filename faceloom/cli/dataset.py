"""``faceloom verify`` and ``faceloom status``: whether a dataset is intact, and how far its run has come."""

from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from faceloom.cli._spreading import cluster_with_progress
from faceloom.cli.answers import print_json, text_console, warn_ignored_options
from faceloom.cli.options import AsJson, DatasetFolder, RayAddress, locate_dataset
from faceloom.errors import CheckFailed, UserError
from faceloom.host._plural import pluralize

if TYPE_CHECKING:
    from faceloom.shards._format.tar_check import Problem

commands = typer.Typer()

_CLIP = (
    "clip_id",
    "source_key",
    "of_clip",
    "window",
    "outcome",
    "rule",
    "value",
    "threshold",
    "stage",
    "error",
    "message",
)
"""The columns that ``status --clips --json`` prints for each clip."""


@commands.command("verify", epilog="Example: faceloom verify talks")
def verify(
    dataset: DatasetFolder,
    as_json: AsJson = False,
    forget: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME",
            help="Accept that this file or folder is lost, such as decisions.jsonl. What it kept out "
            "of training returns. For shards, the damaged blocks are emptied. For layers, analysis and "
            "dataset.json, what is damaged is deleted. layers/NAME and measures/NAME are deleted whole. "
            "For derivatives, the dataset forgets the exports, repacks and runs that are no longer there.",
        ),
    ] = None,
    address: RayAddress = None,
) -> None:
    """Recompute every checksum, shape and position in a dataset. Exits with 1 and names every difference.

    It also checks an export for webdataset, alone or in a build. For other exports, it names the command that does.
    """
    from faceloom.shards._format.build_folder import DATASET_FOLDER, EXPORT_FOLDER
    from faceloom.shards._side_tables.analysis import list_analysed_parts
    from faceloom.shards.verify import verify as problems_of

    if forget:
        _forget(dataset, forget)
        return
    if is_export := _is_export(dataset):
        problems, unchecked = _verify_export(dataset, "")
        if unchecked:
            raise UserError(unchecked)
    else:
        with cluster_with_progress("verifying", address):
            problems = problems_of(dataset)
    advice = "" if is_export else _advise_repair(dataset, [problem.file for problem in problems])
    beside = dataset.parent / EXPORT_FOLDER
    unchecked = None
    has_export = dataset.name == DATASET_FOLDER and _is_export(beside)
    if has_export:
        of_export, unchecked = _verify_export(beside, f"../{EXPORT_FOLDER}/")
        problems += of_export
    if unchecked:
        text_console(stderr=as_json).print(f"note: {unchecked}", highlight=False, soft_wrap=True)
    if as_json:
        print_json([vars(problem) for problem in problems])
    else:
        for problem in problems:
            text_console().print(str(problem), highlight=False, soft_wrap=True)
    if problems:
        raise CheckFailed(f"{dataset}: {pluralize(len(problems), 'problem')}{advice}")
    if not as_json:
        blocks = 0 if is_export else len(list_analysed_parts(dataset))
        also = f", including the stored analysis of {pluralize(blocks, 'block')}" if blocks else ""
        also += f"; so are the shards of {beside}" if has_export and not unchecked else ""
        text_console().print(f"{dataset}: every {'shard' if is_export else 'file'} is intact{also}", soft_wrap=True)


def _is_export(folder: Path) -> bool:
    from faceloom.shards._format.finding import _lacks_file
    from faceloom.shards.dataset import RECORD_NAME

    return not _lacks_file(folder, "export.json") and _lacks_file(folder, RECORD_NAME)


def _verify_export(out: Path, prefix: str) -> tuple[list["Problem"], str | None]:
    from faceloom.exports._verifying import verify_export

    problems, unchecked = verify_export(out)
    return [replace(problem, file=prefix + problem.file) for problem in problems], unchecked


def _advise_repair(dataset: Path, files: list[str]) -> str:
    from faceloom.shards._repairing.damage import is_block_file, is_repairable
    from faceloom.shards.dataset import DatasetRecord

    if any(map(is_block_file, files)) and is_repairable(DatasetRecord.load(dataset)):
        return "; to make the damaged blocks again, run the same `build` or `curate` command with --repair"
    return ""


def _forget(dataset: Path, names: list[str]) -> None:
    from faceloom.shards._contents.presence import forget_lost_files
    from faceloom.shards._format.leases import lease_for_writing
    from faceloom.shards._repairing.discarding import (
        DISCARDABLE_NAMES,
        DISCARDABLE_PREFIXES,
        discard_damaged,
        discard_layer_or_measure,
    )
    from faceloom.shards._side_tables.derivatives import DERIVATIVES_FOLDER
    from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord

    names = [name.rstrip("/") for name in names]
    for name in filter(names.__contains__, DISCARDABLE_NAMES):
        typer.echo(f"{name}: deleted {pluralize(discard_damaged(dataset, name), 'damaged part')}", err=True)
    for name in (whole := [name for name in names if name.startswith(DISCARDABLE_PREFIXES)]):
        discard_layer_or_measure(dataset, name)
        typer.echo(f"deleted {name}", err=True)
    if not (names := [name for name in names if name not in (*DISCARDABLE_NAMES, *whole)]):
        return
    DatasetRecord.load(dataset)  # no lease is written into a folder that is not a dataset
    with lease_for_writing(dataset, "verify"):
        for name in names:
            if name == SHARD_FOLDER:
                from faceloom.curation._repair.run import empty_damaged_blocks

                emptied = pluralize(len(empty_damaged_blocks(dataset)), "damaged block")
                typer.echo(f"emptied {emptied}; `build` or `curate` adds the footage that is still there", err=True)
                continue
            if name == DERIVATIVES_FOLDER:
                from faceloom._takedown.derivatives.finding import prune_derivative_entries

                gone = ", ".join(prune_derivative_entries(dataset))
                rest = "takedowns find what was made from these only if you name it"
                typer.echo(f"forgot {gone}; {rest}" if gone else "all derivatives are still there", err=True)
                continue
            lost = forget_lost_files(dataset, name)
            typer.echo(f"{name} is accepted as it is, with {pluralize(len(lost), 'lost file')}", err=True)


@commands.command("status", epilog="Example: faceloom status talks --clips")
def status(
    dataset: Annotated[
        Path,
        typer.Argument(
            metavar="DATASET",
            parser=locate_dataset,
            help="Folder or URL of a build, a dataset, an export or a training run.",
        ),
    ],
    clips: Annotated[bool, typer.Option("--clips", help="List every clip with its outcome.")] = False,
    as_json: AsJson = False,
) -> None:
    """Show whether a run is running, stopped, failed or complete, what it is doing, and the outcomes of the clips.

    For a training run, show its step, its loss and its last validation.
    """
    from faceloom.curation.display import _build_time_table, outcome_table, print_clips
    from faceloom.curation.status import status_of
    from faceloom.shards._contents.clips import ClipTable
    from faceloom.training._steering.known import find_run_unless_dataset
    from faceloom.training._steering.status import describe_status, read_status

    if find_run_unless_dataset(dataset):
        warn_ignored_options({"--clips": clips or None}, "a dataset")
        if as_json:
            print_json(read_status(dataset))
        else:
            typer.echo("\n".join(describe_status(read_status(dataset))))
        return
    if _show_jobs(dataset, as_json):
        warn_ignored_options({"--clips": clips or None}, "a dataset")
        return
    found = status_of(dataset)
    if as_json:
        every = ClipTable(dataset).read(_CLIP).to_pylist() if clips else None
        print_json(found.as_json() | ({} if every is None else {"every_clip": every}))
        return
    console = text_console()
    for line in found.lines():
        console.print(line, highlight=False, soft_wrap=True)
    if found.blocks:
        if len(videos := found._videos):
            console.print(outcome_table(videos))
        if "failed" in found.ledger["outcome"].unique().to_pylist():
            console.print("to try the failed clips again, give `build` or `curate` --retry-failed", soft_wrap=True)
        if found.time.seconds:
            console.print(_build_time_table(found.time))
    if clips:
        print_clips(ClipTable(dataset).read(), console)


def _show_jobs(folder: Path, as_json: bool) -> bool:
    """Show the status of an export, or of a build that has no dataset yet. Returns whether ``folder`` is one of these."""
    from faceloom.shards._format.finding import _lacks_file
    from faceloom.shards.dataset import RECORD_NAME

    if not _lacks_file(folder, RECORD_NAME):
        return False
    from faceloom.exports._job import find_export_jobs
    from faceloom.runtime._job import find_unfinished_jobs, summarise_jobs
    from faceloom.shards._format.build_folder import DATASET_FOLDER, EXPORT_FOLDER

    try:
        jobs = find_export_jobs(folder)
        if jobs is None:
            jobs = find_unfinished_jobs(folder / DATASET_FOLDER) or find_unfinished_jobs(folder) or None
        elif folder.name == EXPORT_FOLDER:
            with suppress(OSError):  # a key may open only the export
                jobs += [job for job in find_unfinished_jobs(folder.parent / DATASET_FOLDER) if job.name == "build"]
    except OSError:  # the reader of the dataset says what is wrong
        return False
    if jobs is None:
        return False
    summary = summarise_jobs(jobs)
    if as_json:
        print_json(summary)
    else:
        for line in (f"{folder}: {summary['state']}", *(job.describe() for job in jobs)):
            text_console().print(line, highlight=False, soft_wrap=True)
    return True
