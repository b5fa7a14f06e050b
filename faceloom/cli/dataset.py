"""``faceloom verify`` and ``faceloom status``: check that a dataset is intact, and show how far a run has come.

*Derivatives* are what was made from a dataset. They are recorded so that a takedown can find them.
"""

from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from faceloom.cli.cluster_context import cluster_with_progress
from faceloom.cli.options import AsJson, DatasetFolder, RayAddress, locate_dataset
from faceloom.cli.output import print_json, text_console, warn_ignored_options
from faceloom.errors import CheckFailed, UserError
from faceloom.host.messages.plural import pluralize

if TYPE_CHECKING:
    from faceloom.shards.format.tar_check import Problem

commands = typer.Typer()

_CLIP_JSON_COLUMNS = (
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
"""The columns that ``status --clips --json`` prints for each ledger row.

A manifest entry's further samples have rows of their own, in which ``of_clip`` names the entry and ``window`` numbers
the sample.
"""


@commands.command("verify", epilog="Example: faceloom verify talks")
def verify(
    dataset: DatasetFolder,
    as_json: AsJson = False,
    forget: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME",
            help="Instead of verifying, stop expecting a lost file or folder of the dataset. For example, if you forget "
            "decisions.jsonl, the samples that were dropped in review are used for training again. The following names "
            "delete data. `shards` removes all samples of the damaged shards. `layers`, `analysis` (the stored shots, "
            "faces and landmarks) and `dataset.json` delete the damaged files. `layers/NAME` and `measures/NAME` delete "
            "that whole layer or measure. `derivatives` removes the records of exports, repacks and training runs that "
            "no longer exist.",
        ),
    ] = None,
    address: RayAddress = None,
) -> None:
    """Check a dataset for damaged or missing files.

    This verifies every checksum, array shape and index entry. If there are problems, it lists them and exits with 1.

    An export made with --for webdataset is checked too, whether you pass the export or its build. For other exports,
    this prints the command that checks them.
    """
    from faceloom.shards.format.build_folder import DATASET_FOLDER, EXPORT_FOLDER
    from faceloom.shards.side_tables.analysis import list_analysed_blocks
    from faceloom.shards.verify import verify as problems_of

    if forget:
        _accept_losses(dataset, forget)
        return
    if is_export := _is_export(dataset):
        problems, unchecked_message = _verify_export(dataset, "")
        # An export that cannot be checked is an error if the user named it, and only a note if it is part of a build.
        if unchecked_message:
            raise UserError(unchecked_message)
    else:
        with cluster_with_progress("verifying", address):
            problems = problems_of(dataset)
    advice = "" if is_export else _advise_repair(dataset, [problem.file for problem in problems])

    # If the dataset belongs to a build, check that build's export too.
    export_folder = dataset.parent / EXPORT_FOLDER
    unchecked_message = None
    has_export = dataset.name == DATASET_FOLDER and _is_export(export_folder)
    if has_export:
        export_problems, unchecked_message = _verify_export(export_folder, f"../{EXPORT_FOLDER}/")
        problems += export_problems
    if unchecked_message:
        text_console(stderr=as_json).print(f"note: {unchecked_message}", highlight=False, soft_wrap=True)
    if as_json:
        print_json([vars(problem) for problem in problems])
    else:
        for problem in problems:
            text_console().print(str(problem), highlight=False, soft_wrap=True)
    if problems:
        raise CheckFailed(f"{dataset}: {pluralize(len(problems), 'problem')}{advice}")
    if not as_json:
        num_analysed_blocks = 0 if is_export else len(list_analysed_blocks(dataset))
        details = (
            f", including the stored analysis of {pluralize(num_analysed_blocks, 'block')}"
            if num_analysed_blocks
            else ""
        )
        details += f"; the shards of {export_folder} are intact too" if has_export and not unchecked_message else ""
        text_console().print(f"{dataset}: every {'shard' if is_export else 'file'} is intact{details}", soft_wrap=True)


def _is_export(folder: Path) -> bool:
    """Return whether a folder is an export: it has an ``export.json``, and no dataset record."""
    from faceloom.shards.dataset import RECORD_NAME
    from faceloom.shards.format.dataset_path import lacks_file

    return not lacks_file(folder, "export.json") and lacks_file(folder, RECORD_NAME)


def _verify_export(export_folder: Path, prefix: str) -> tuple[list["Problem"], str | None]:
    """Check the files of an export.

    Args:
        prefix: The text to put before each problem's path, which is otherwise relative to the export.

    Returns:
        The problems, and a message if the export's clips could not be checked.
    """
    from faceloom.exports.verification import verify_export

    problems, unchecked_message = verify_export(export_folder)
    return [replace(problem, file=prefix + problem.file) for problem in problems], unchecked_message


def _advise_repair(dataset: Path, damaged_files: list[str]) -> str:
    """Return advice to use ``--repair``, for the end of an error message.

    The result is empty unless a damaged file belongs to a block, and the dataset can be repaired.
    """
    from faceloom.shards.dataset import DatasetRecord
    from faceloom.shards.repair.damage import is_block_file, is_repairable

    if any(map(is_block_file, damaged_files)) and is_repairable(DatasetRecord.load(dataset)):
        return "; to rebuild the damaged files, run the same `build` or `curate` command with --repair"
    return ""


def _accept_losses(dataset: Path, names: list[str]) -> None:
    """Carry out ``verify --forget``: accept that files of a dataset are lost or damaged, and report each change.

    Depending on the name, this deletes damaged files, deletes a whole layer or measure, empties damaged blocks, forgets
    the derivatives that are gone, or records that missing files are no longer expected.

    Args:
        names: The values of ``--forget``, which name files and folders within the dataset.
    """
    from faceloom.shards.contents.presence import forget_lost_files
    from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord
    from faceloom.shards.format.leases import lease_for_writing
    from faceloom.shards.format.own_arrays import OWN_PREFIX
    from faceloom.shards.layers import LAYERS_FOLDER
    from faceloom.shards.repair.cleanup import (
        DISCARDABLE_NAMES,
        DISCARDABLE_PREFIXES,
        discard_damaged,
        discard_layer_or_measure,
    )
    from faceloom.shards.side_tables.derivatives import DERIVATIVES_FOLDER

    names = [name.rstrip("/") for name in names]

    # For the dataset's record and the folders of all layers and of the analysis, only what is damaged is deleted. A
    # name such as `layers/NAME` or `measures/NAME` is deleted whole.
    for name in filter(names.__contains__, DISCARDABLE_NAMES):
        typer.echo(f"{name}: deleted {pluralize(discard_damaged(dataset, name), 'damaged block')}", err=True)
    for name in (layers_and_measures := [name for name in names if name.startswith(DISCARDABLE_PREFIXES)]):
        discard_layer_or_measure(dataset, name)
        typer.echo(f"deleted {name}", err=True)
    if any(name.startswith(f"{LAYERS_FOLDER}/{OWN_PREFIX}") for name in layers_and_measures):
        from faceloom.curation.card.card import update_arrays_in_card

        update_arrays_in_card(dataset)
    if not (names := [name for name in names if name not in (*DISCARDABLE_NAMES, *layers_and_measures)]):
        return
    DatasetRecord.load(dataset)  # Check first, so that no lease is written into a folder that is not a dataset.
    with lease_for_writing(dataset, "verify"):
        for name in names:
            if name == SHARD_FOLDER:
                from faceloom.curation.repair.rebuild import empty_damaged_blocks

                emptied_text = pluralize(len(empty_damaged_blocks(dataset)), "damaged block")
                typer.echo(
                    f"emptied {emptied_text}; run `build` or `curate` again to add the videos that are still available",
                    err=True,
                )
                continue
            if name == DERIVATIVES_FOLDER:
                from faceloom.lineage.discovery import prune_derivative_entries

                forgotten_names = ", ".join(prune_derivative_entries(dataset))
                takedown_warning = (
                    "a takedown will no longer find these, or anything made from them, unless you pass their paths"
                )
                typer.echo(
                    f"forgot {forgotten_names}; {takedown_warning}"
                    if forgotten_names
                    else "nothing to forget: no recorded export, repack or run was found to be missing",
                    err=True,
                )
                continue
            lost_files = forget_lost_files(dataset, name)
            typer.echo(
                f"{name}: accepted in its current state, with {pluralize(len(lost_files), 'lost file')}", err=True
            )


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
    clips: Annotated[
        bool,
        typer.Option(
            "--clips",
            help="List every input video or segment with its outcome, and any samples after its first. "
            "This does not list exported clips.",
        ),
    ] = False,
    as_json: AsJson = False,
) -> None:
    """Show the state and progress of a build, an export or a training run.

    The state is running, stopped, failed or complete. For a dataset, this also shows how many videos were kept,
    rejected or could not be processed. For a training run, it shows the step, the loss and the latest validation.
    """
    from faceloom.curation.outcome_tables import build_time_table, outcome_table, print_videos
    from faceloom.curation.status import status_of
    from faceloom.shards.contents.ledger_table import LedgerTable
    from faceloom.training.runs.known_settings import find_run_unless_dataset
    from faceloom.training.runs.status import describe_status, read_status

    # The folder may be a training run, an export, a build without a dataset so far, or a dataset. Try them in this
    # order.
    if find_run_unless_dataset(dataset):
        warn_ignored_options({"--clips": clips or None}, "a dataset")
        if as_json:
            print_json(read_status(dataset))
        else:
            typer.echo("\n".join(describe_status(read_status(dataset))))
        return
    if _show_status_without_dataset(dataset, as_json):
        warn_ignored_options({"--clips": clips or None}, "a dataset")
        return
    dataset_status = status_of(dataset)
    if as_json:
        ledger_rows = LedgerTable(dataset).read(_CLIP_JSON_COLUMNS).to_pylist() if clips else None
        print_json(dataset_status.as_json() | ({} if ledger_rows is None else {"every_clip": ledger_rows}))
        return
    console = text_console()
    for line in dataset_status.lines():
        console.print(line, highlight=False, soft_wrap=True)

    # The tables need at least one committed block. `videos` is the ledger without its photos, and `time` is the
    # duration of the processed footage by outcome.
    if dataset_status.blocks:
        if len(videos := dataset_status.videos):
            console.print(outcome_table(videos, has_segments=dataset_status.has_segments))
        if "failed" in dataset_status.ledger["outcome"].unique().to_pylist():
            console.print(
                "to retry the failed videos, run `build` or `curate` again with --retry-failed", soft_wrap=True
            )
        if dataset_status.time.seconds:
            console.print(build_time_table(dataset_status.time))
    if clips:
        print_videos(LedgerTable(dataset).read(), console)


def _show_status_without_dataset(folder: Path, as_json: bool) -> bool:
    """Print the status of an export, or of a build that has no dataset yet.

    Returns:
        Whether a status was printed. It is False for a dataset, for any other folder, and if the storage cannot be read.
    """
    from faceloom.shards.dataset import RECORD_NAME
    from faceloom.shards.format.dataset_path import lacks_file

    if not lacks_file(folder, RECORD_NAME):
        return False
    from faceloom.runtime.jobs.state import find_unfinished_jobs, summarise_jobs
    from faceloom.shards.format.build_folder import DATASET_FOLDER, EXPORT_FOLDER, EXPORT_RECORD_NAME

    try:
        # None means that the folder is not an export, and an empty list that it is a finished one. Any other folder
        # counts as a build only if it has unfinished jobs. For a build's export, the job of the build itself, which is
        # stored in the dataset, is shown too.
        jobs = None
        if not lacks_file(folder, EXPORT_RECORD_NAME):
            from faceloom.exports.job import find_export_jobs

            jobs = find_export_jobs(folder)
        if jobs is None:
            jobs = find_unfinished_jobs(folder / DATASET_FOLDER) or find_unfinished_jobs(folder) or None
        elif folder.name == EXPORT_FOLDER:
            with suppress(OSError):  # The storage credentials may give access to the export only.
                jobs += [job for job in find_unfinished_jobs(folder.parent / DATASET_FOLDER) if job.name == "build"]
    except OSError:  # The caller then reads the folder as a dataset, which reports what is wrong.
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
