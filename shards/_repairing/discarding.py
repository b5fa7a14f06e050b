"""Deletes files that their own command makes again, or that the dataset does not need."""

import re
from contextlib import suppress
from pathlib import Path

from faceloom.errors import UserError
from faceloom.runtime._job import job_path, remove_ended_job
from faceloom.shards._contents.kinds import DATASET_FILE_KINDS
from faceloom.shards._decisions.places import list_committed_parts
from faceloom.shards._format.inventory import remove_from_inventory
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._format.record import SealedRecord
from faceloom.shards._format.unfinished import BUILD_JOB_NAME
from faceloom.shards._side_tables.analysis import ANALYSIS_FOLDER, parse_analysis_part, remove_analysis
from faceloom.shards._side_tables.measures import MEASURES_FOLDER, SEARCH_MEASURE, measure_lease
from faceloom.shards.dataset import LEDGER_FOLDER, RECORD_NAME, SHARD_FOLDER, DatasetRecord
from faceloom.shards.layers import LAYERS_FOLDER, LayerRecord, layer_ledger_path, layer_names, layer_record_path
from faceloom.shards.schema import BASE_LAYER
from faceloom.shards.verify import verify
from faceloom.storage._whole_files import file_names, read_bytes, remove_files, remove_folder, remove_temporaries

DISCARDABLE_NAMES = (RECORD_NAME, LAYERS_FOLDER, ANALYSIS_FOLDER)
DISCARDABLE_PREFIXES = (f"{LAYERS_FOLDER}/", f"{MEASURES_FOLDER}/")
"""How the names begin that :func:`discard_layer_or_measure` takes."""


def discard_damaged(root: Path, name: str) -> int:
    """Delete what is damaged of ``name``, which is :data:`DISCARDABLE_NAMES`. Returns the number of blocks and records.

    Raises :class:`UserError` if ``root`` is no dataset, or is in use.
    """
    if name == RECORD_NAME and list_committed_parts(root):
        with lease_for_writing(root, "verify"):
            return _discard_record(root / name, DatasetRecord)
    DatasetRecord.load(root)
    with lease_for_writing(root, "verify"):
        damaged = {problem.file for problem in verify(root)}
        if name == LAYERS_FOLDER:
            return sum(_discard_layer(root, layer, damaged) for layer in layer_names(root))
        found = (parse_analysis_part(root / file) for file in damaged if file.startswith(f"{name}/"))
        for part in (parts := {part for part in found if part is not None}):
            remove_analysis(root, part)
        return len(parts)


def discard_layer_or_measure(root: Path, name: str) -> None:
    """Delete ``layers/NAME`` or ``measures/NAME``, damaged or not. After an interruption, call it again.

    Raises :class:`UserError` if the dataset has no such thing, or if a command is writing it.
    """
    DatasetRecord.load(root)
    folder, _, which = name.partition("/")
    there = sorted({file.removesuffix(".json") for file in file_names(root / folder) if not file.startswith(".")})
    job = job_path(root, which)
    if which not in there and (which == BUILD_JOB_NAME or job.name not in file_names(root)):
        raise UserError(f"{root} has no {name} (it has: {', '.join(there) or 'none'})")
    if folder == MEASURES_FOLDER:
        with measure_lease(root, which):
            _remove_whole(root / name)
            if which == SEARCH_MEASURE:
                remove_ended_job(job)
        return
    with lease_for_writing(root, "verify", which):
        remove_files([layer_record_path(root, which)])  # first, so that no reader opens half a layer
        own = re.compile(rf"part-\d+\.{re.escape(which)}\.(?:tar|parquet)")
        remove_files([root / SHARD_FOLDER / file for file in file_names(root / SHARD_FOLDER) if own.fullmatch(file)])
        _remove_whole(root / name)
        remove_ended_job(job)


def _remove_whole(folder: Path) -> None:
    remove_folder(folder)
    if file_names(folder):
        raise UserError(f"{folder} cannot be deleted; fix its permissions, then run this again")


def _discard_layer(root: Path, layer: str, damaged: set[str]) -> int:
    """A part without a fragment is encoded again."""
    pattern = re.compile(rf"layers/{layer}/part-(\d+)\.parquet|shards/part-(\d+)\.{layer}\.(?:tar|parquet)")
    parts = {int(found[1] or found[2]) for found in map(pattern.fullmatch, damaged) if found}
    with lease_for_writing(root, "verify", layer):
        remove_files([layer_ledger_path(root, layer, part) for part in parts])
        return len(parts) + _discard_record(layer_record_path(root, layer), LayerRecord)


def _discard_record(path: Path, kind: type[SealedRecord]) -> int:
    with suppress(FileNotFoundError):
        try:
            kind.from_bytes(read_bytes(path), path, "")
        except UserError:
            remove_files([path])
            return 1
    return 0


def _remove_unfinished_blocks(root: Path) -> None:
    layers = {BASE_LAYER: (LEDGER_FOLDER,)} | {name: (LAYERS_FOLDER, name) for name in layer_names(root)}
    committed = {
        layer: {name.partition(".")[0] for name in file_names(root.joinpath(*folder))}
        for layer, folder in layers.items()
    }
    record = DatasetRecord.load(root).in_work(root)
    # The user may have deleted a fragment, so that the next run decides its block again.
    unfinished = not record.complete or (not record.repacked and len(committed[BASE_LAYER]) < len(record.ledger))
    folders = {kind.name for kind in DATASET_FILE_KINDS if kind.by_block} & file_names(root)
    for folder in (root, *(root / name for name in sorted(folders))):
        remove_temporaries(folder)
        has_shards = folder.name == SHARD_FOLDER
        for name in file_names(folder) if has_shards or unfinished else ():
            part, _, rest = name.partition(".")
            # A file beside the ledger, such as signatures/part-00042.parquet, belongs to the base.
            layer = rest.rpartition(".")[0] if has_shards else BASE_LAYER
            if part.startswith("part-") and part not in committed.get(layer, {part}):
                remove_from_inventory(root, [f"{folder.name}/{name}"])
                remove_files([folder / name])
