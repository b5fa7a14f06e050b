"""Keeps the audit page of a build up to date, and lets it see the export beside the dataset."""

import hashlib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache, partial
from pathlib import Path
from typing import Any

import pyarrow as pa
from rich.console import Console

import faceloom
from faceloom._takedown.beside import BuildOutputs
from faceloom.audit.page._rules.tried import TriedChange, write_tried_changes
from faceloom.audit.page._shown import ExportLookup
from faceloom.audit.page.page import render, write_page
from faceloom.building._changes import format_rebuild_command, recover_recipe
from faceloom.building._request import BuildRequest
from faceloom.building._result import cache_time_breakdown
from faceloom.curation.config import recorded_config
from faceloom.errors import UserError
from faceloom.exports._files import find_exported_video
from faceloom.exports._updating.recut import find_exported_twins
from faceloom.exports.outcomes import exported_clips, fragment_path
from faceloom.exports.plan import read_record
from faceloom.fingerprint import fingerprint
from faceloom.runtime._tasks import map_tasks
from faceloom.shards._contents.kinds import DATASET_FILE_KINDS
from faceloom.shards._format.catalogue import Catalogue, CatalogueTable
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._side_tables.measures import MEASURES_FOLDER, catalogue_measures, read_measures
from faceloom.shards.dataset import DatasetRecord, part_name
from faceloom.storage._versions import read_file_versions
from faceloom.storage._whole_files import map_parts, read_bytes
from faceloom.storage.location import is_remote

_IDS = pa.schema([("clip_id", pa.string())])


def find_build_export(dataset: Path) -> ExportLookup | None:
    """The export of the build that made ``dataset``, if there is one. Raises :class:`UserError` if there is no dataset."""
    folder = BuildOutputs.from_dataset(dataset).export
    return None if folder is None else _ExportFiles(dataset, folder).for_page(dataset)


def list_rebuild_commands(dataset: Path, count: int) -> list[str]:
    """``count`` commands that build ``dataset`` again, each in another folder. Empty unless it is a finished build's."""
    if (manifest := BuildOutputs.from_dataset(dataset).manifest) is None:
        return []
    try:
        recipe = recover_recipe(dataset, recorded_config(DatasetRecord.load(dataset).config))
        return [format_rebuild_command(manifest, manifest.parent, recipe, number=number) for number in range(count)]
    except UserError:
        return []


@contextmanager
def update_page_on_exit(request: BuildRequest, console: Console) -> Iterator[None]:
    """Update the page after the block, which exports. Also if that is refused, since the page helps to find out why."""
    if not DatasetRecord.load(request.dataset).manifest.clips:
        raise UserError(f"all clips of {request.footage_names} were taken down; add other footage")
    try:
        yield
    except UserError:
        with suppress(UserError), console.status("writing the audit page"):
            update_audit_page(request.dataset, request.audit)
        raise
    with console.status("writing the audit page"):
        update_audit_page(request.dataset, request.audit)


def update_audit_page(dataset: Path, page: Path) -> None:
    """Write the ``page`` of ``dataset``, unless it was made from the same files. Raises :class:`UserError`."""
    with lease_for_writing(dataset, "build", "build"):
        # Before the page reads them: a decision that is made meanwhile must leave it outdated.
        folder = BuildOutputs.from_dataset(dataset).export
        ledger = DatasetRecord.load(dataset).ledger
        export = None if folder is None else _ExportFiles(dataset, folder)
        stamp = _stamp(dataset, export)
        catalogue_measures(dataset, map_tasks)
        if export is not None:
            export.update_catalogue()
        if page.is_file() and stamp.encode() in read_bytes(page):
            return
        shown = export.for_page(dataset) if export else None
        cuts = partial(list_rebuild_commands, dataset)
        written = write_page(
            dataset, page, export=shown, stamp=stamp, _on_cluster=True, _sparing=True, _second_cuts=cuts
        )
    if written._account is not None:
        cache_time_breakdown(dataset, ledger, written._account)


def add_tried_changes(request: BuildRequest, tried: Sequence[TriedChange]) -> None:
    """Add the settings that the build has ``tried`` to its page, if that is possible. The summary has them anyway."""
    # Under the lease, or this could bring back a page that a takedown has just deleted.
    with suppress(OSError, ValueError, UserError), lease_for_writing(request.dataset, "build", "build"):
        write_tried_changes(request.audit, tried)


class _ExportFiles:
    """The export of ``dataset`` in ``folder``. ``versions`` has its fragments by name."""

    def __init__(self, dataset: Path, folder: Path) -> None:
        self.folder = folder.absolute()
        self._catalogue = Catalogue(dataset.absolute())
        self._twins: dict[str, dict[str, Any]] = {}
        self.versions = versions = read_file_versions(fragment_path(folder, 0).parent)
        self._extract = CatalogueTable(
            "exported",
            1,
            partial(_read_ids, self.folder),
            lambda _, record: [versions.get(f"{part_name(part)}.parquet", "") for part in range(len(record.ledger))],
        )

    def update_catalogue(self) -> None:
        self._catalogue.update([self._extract], map_tasks)

    def for_page(self, dataset: Path) -> ExportLookup:
        with suppress(UserError):
            self._twins = find_exported_twins(dataset, self.folder)
        return ExportLookup(cache(self._read_prompts), cache(self._find_video), self._read_clips)

    def _find_video(self, clip: str, part: int) -> Path | None:
        twin = self._twins.get(clip, {})
        return find_exported_video(self.folder, twin.get("clip_id", clip), twin.get("part", part))

    def _read_prompts(self, part: int) -> dict[str, str]:
        # A part may not be exported yet. The export's own command reports one that is damaged.
        with suppress(UserError):
            twins = {new: old for new, old in self._twins.items() if old["own_part"] == part}
            prompts = dict(exported_clips(self.folder, {part, *(old["part"] for old in twins.values())}))
            return prompts | {new: prompts[old["clip_id"]] for new, old in twins.items()}
        return {}

    def _read_clips(self, parts: Sequence[int]) -> pa.ChunkedArray:
        read_each = partial(map_parts, self.folder, lambda part: pa.table([list(self._read_prompts(part))], _IDS))
        tables = self._catalogue.read_blocks(self._extract, parts, otherwise=read_each)
        return pa.concat_tables([pa.table([list(self._twins)], _IDS), *tables])["clip_id"]


def _read_ids(export: Path, _dataset: Path, part: int, version: str) -> pa.Table:
    return pa.table([[clip for clip, _ in exported_clips(export, [part] if version else [])]], _IDS)


def _stamp(dataset: Path, export: _ExportFiles | None) -> str:
    """A hash of what the page is made from. Records stand for the files whose checksums they have."""
    names = [kind.name for kind in DATASET_FILE_KINDS if kind.affects and kind.name != MEASURES_FOLDER]
    if is_remote(dataset):
        files = read_file_versions(dataset)
    else:  # the user may keep large files in the folder
        files = {
            name: hashlib.sha256(read_bytes(dataset / name)).hexdigest() for name in names if (dataset / name).is_file()
        }
    return fingerprint(
        page=[faceloom.__version__, hashlib.sha256(render({})).hexdigest(), str(dataset)],
        export=export and [read_record(export.folder).model_dump(mode="json"), export.versions],
        measures=[each.checksum for each in read_measures(dataset)],
        files={name: files.get(name) or read_file_versions(dataset / name) for name in names},
    )
