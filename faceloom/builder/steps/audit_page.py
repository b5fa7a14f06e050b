"""Keep the audit page of a build up to date, and give it access to the export beside the dataset.

The *audit page* is an HTML report on why footage was rejected. It contains a *stamp*, a hash of its inputs, and is
rewritten only when that changes.
"""

import hashlib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from rich.console import Console

import faceloom
from faceloom import add_ons
from faceloom.audit.page.displayable_samples import ExportLookup
from faceloom.audit.page.rules.tried_changes import TriedChange, write_tried_changes
from faceloom.audit.page.template import render
from faceloom.builder.changes import format_rebuild_command, recover_recipe
from faceloom.builder.outputs import BuildOutputs
from faceloom.builder.request import BuildRequest
from faceloom.builder.result import cache_time_breakdown
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.contents.kinds import DATASET_FILE_KINDS
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.side_tables.measures import MEASURES_FOLDER, catalogue_measures, read_measures
from faceloom.storage.urls import is_remote
from faceloom.storage.versions import read_file_versions
from faceloom.storage.whole_files import read_bytes


def find_build_export(dataset: Path) -> ExportLookup | None:
    """Return the audit page's access to the export of the build that made ``dataset``, or None if there is no export.

    Raises:
        UserError: If there is no dataset.
    """
    folder = BuildOutputs.from_dataset(dataset).export
    return None if folder is None else add_ons.ExportFolder(dataset, folder).for_page()


def list_rebuild_commands(dataset: Path, count: int) -> list[str]:
    """Return ``count`` commands that build ``dataset`` again with ``--reuse``, each in another folder.

    The list is empty if the dataset does not come from a build, or if the build's options cannot be recovered yet.
    """
    if (manifest := BuildOutputs.from_dataset(dataset).manifest) is None:
        return []
    try:
        # The recipe reproduces the build's settings. The manifest lies in the build's folder.
        recipe = recover_recipe(dataset, recorded_config(DatasetRecord.load(dataset).config))
        return [format_rebuild_command(manifest, manifest.parent, recipe, number=number) for number in range(count)]
    except UserError:
        return []


@contextmanager
def update_page_on_exit(request: BuildRequest, console: Console) -> Iterator[None]:
    """Update the audit page after the ``with`` block, which runs the export.

    The page is also updated if the block raises :class:`UserError`, because it helps to find out why.

    Raises:
        UserError: On entry, if all videos of the dataset were taken down.
    """
    if not DatasetRecord.load(request.dataset).manifest.clips:
        raise UserError(f"all videos in {request.footage_names} were taken down; add other footage")
    try:
        yield
    except UserError:
        with suppress(UserError), console.status("writing the audit page"):
            update_audit_page(request.dataset, request.audit)
        raise
    with console.status("writing the audit page"):
        update_audit_page(request.dataset, request.audit)


def update_audit_page(dataset: Path, page: Path) -> None:
    """Write the audit page of ``dataset`` to ``page``, unless that was made from the same inputs.

    Raises:
        UserError: If the dataset is in use, for example.
    """
    # The arguments are the command's name and the scope of the lock. Commands with other scopes may write meanwhile.
    with lease_for_writing(dataset, "build", "build"):
        # Compute the stamp before the page reads its inputs. A review decision that is made meanwhile must leave the
        # page outdated.
        folder = BuildOutputs.from_dataset(dataset).export

        # These are the checksums of the blocks' ledger files, which identify the state that the page describes.
        ledger = DatasetRecord.load(dataset).ledger
        export = None if folder is None else add_ons.ExportFolder(dataset, folder)
        stamp = _compute_page_stamp(dataset, export)

        # Refresh the caches, even if the page turns out to be up to date. ``map_tasks`` spreads that work over a
        # cluster.
        catalogue_measures(dataset, map_tasks)
        if export is not None:
            export.update_catalogue()
        if page.is_file() and stamp.encode() in read_bytes(page):
            return

        from faceloom.audit.page.page import write_page  # imports DuckDB and the video decoders

        export_lookup = export.for_page() if export else None
        list_commands = partial(list_rebuild_commands, dataset)

        # ``on_cluster`` says that the cluster's nodes can read the dataset, and ``sparing`` limits how much source
        # video is decoded for thumbnails. ``second_cuts`` supplies the commands that the page suggests for rebuilding.
        page_result = write_page(
            dataset,
            page,
            export=export_lookup,
            stamp=stamp,
            on_cluster=True,
            sparing=True,
            second_cuts=list_commands,
        )

    # The page has added up how much footage was kept and lost. Cache that, so that the build's result need not redo it.
    if page_result.account is not None:
        cache_time_breakdown(dataset, ledger, page_result.account)


def add_tried_changes(request: BuildRequest, tried: Sequence[TriedChange]) -> None:
    """Add the settings that the build has tried to its audit page. Failures are ignored, since the summary has them, too."""
    # Without the lease, this could bring back a page that a takedown has just deleted.
    with suppress(OSError, ValueError, UserError), lease_for_writing(request.dataset, "build", "build"):
        write_tried_changes(request.audit, tried)


def _compute_page_stamp(dataset: Path, export: "add_ons.ExportFolder | None") -> str:
    """Return a hash of everything that the page is made from.

    Data files are not read if a record with their checksums can stand for them.
    """
    # ``affects`` is set for the dataset's files and folders that describe the samples, or decide which are left out.
    # Measures are represented by their checksums below.
    names = [kind.name for kind in DATASET_FILE_KINDS if kind.affects and kind.name != MEASURES_FOLDER]
    if is_remote(dataset):
        file_versions = read_file_versions(dataset)
    else:  # Hash only the known files, because the user may keep large ones in the folder.
        file_versions = {
            name: hashlib.sha256(read_bytes(dataset / name)).hexdigest() for name in names if (dataset / name).is_file()
        }

    # Rendering the page without data covers changes to its template. A name without a file version may be a folder,
    # which is represented by the versions of its files.
    return fingerprint(
        page=[faceloom.__version__, hashlib.sha256(render({})).hexdigest(), str(dataset)],
        export=export and export.read_state(),
        measures=[measure.checksum for measure in read_measures(dataset)],
        files={name: file_versions.get(name) or read_file_versions(dataset / name) for name in names},
    )
