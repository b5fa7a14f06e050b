"""Delete damaged or unwanted files of a dataset, which their own command can make again or which the dataset does not need.

A *job file*, ``NAME.unfinished``, records a command that has not finished.
"""

import re
from contextlib import suppress
from pathlib import Path

from faceloom.errors import UserError
from faceloom.runtime.jobs.state import job_path, remove_ended_job
from faceloom.shards.contents.kinds import DATASET_FILE_KINDS
from faceloom.shards.dataset import LEDGER_FOLDER, RECORD_NAME, SHARD_FOLDER, DatasetRecord
from faceloom.shards.decisions.places import list_committed_blocks
from faceloom.shards.format.inventory import remove_from_inventory
from faceloom.shards.format.layer_files import list_stored_layers
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.format.record import SealedRecord
from faceloom.shards.format.unfinished import BUILD_JOB_NAME, get_measure_job_name
from faceloom.shards.layers import LAYERS_FOLDER, LayerRecord, layer_ledger_path, layer_names, layer_record_path
from faceloom.shards.schema import BASE_LAYER
from faceloom.shards.side_tables.analysis import ANALYSIS_FOLDER, parse_analysis_block, remove_analysis
from faceloom.shards.side_tables.measures import MEASURES_FOLDER, SEARCH_MEASURE, measure_lease
from faceloom.shards.verify import verify
from faceloom.storage.whole_files import file_names, read_bytes, remove_files, remove_folder, remove_temporaries

DISCARDABLE_NAMES = (RECORD_NAME, LAYERS_FOLDER, ANALYSIS_FOLDER)
"""The names that :func:`discard_damaged` accepts."""
DISCARDABLE_PREFIXES = (f"{LAYERS_FOLDER}/", f"{MEASURES_FOLDER}/")
"""The prefixes of the names that :func:`discard_layer_or_measure` accepts."""


def discard_damaged(root: Path, name: str) -> int:
    """Delete what is damaged of the dataset's record, of its layers or of its analysis.

    Args:
        name: One of :data:`DISCARDABLE_NAMES`.

    Returns:
        The number of blocks and records that were discarded.

    Raises:
        UserError: If ``root`` is not a dataset, or another command is writing to it.
    """
    # A damaged record cannot be loaded, so the ledger's fragments must show that the folder is a dataset.
    if name == RECORD_NAME and list_committed_blocks(root):
        with lease_for_writing(root, "verify"):
            return _discard_record(root / name, DatasetRecord)
    DatasetRecord.load(root)  # This raises if the folder is not a dataset.
    with lease_for_writing(root, "verify"):
        damaged_files = {problem.file for problem in verify(root)}
        if name == LAYERS_FOLDER:
            return sum(_discard_layer(root, layer, damaged_files) for layer in layer_names(root))

        # The remaining case is the analysis. A block loses all of its analysis if any of its files is damaged.
        damaged_blocks = (parse_analysis_block(root / file) for file in damaged_files if file.startswith(f"{name}/"))
        for block in (blocks := {block for block in damaged_blocks if block is not None}):
            remove_analysis(root, block)
        return len(blocks)


def discard_layer_or_measure(root: Path, name: str) -> None:
    """Delete ``layers/NAME`` or ``measures/NAME``, damaged or not. If this is interrupted, call it again.

    Raises:
        UserError: If the dataset has no such layer or measure, or a command is writing it.
    """
    DatasetRecord.load(root)  # This raises if the folder is not a dataset.
    folder, _, item_name = name.partition("/")
    stored_names = {file.removesuffix(".json") for file in file_names(root / folder) if not file.startswith(".")}
    existing_names = sorted(stored_names.union(list_stored_layers(root) if folder == LAYERS_FOLDER else ()))

    # A job file may be all that is left of a layer, and is then still removed. The job file of the build itself is not
    # a layer's.
    job = job_path(root, item_name)
    if item_name not in existing_names and (item_name == BUILD_JOB_NAME or job.name not in file_names(root)):
        raise UserError(f"{root} has no {name} (it has: {', '.join(existing_names) or 'none'})")
    if folder == MEASURES_FOLDER:
        with measure_lease(root, item_name):
            _remove_folder_or_raise(root / name)
            remove_ended_job(job_path(root, get_measure_job_name(item_name)))

            # The search vectors are the only measure that `faceloom add` makes, whose job is named like a layer's.
            if item_name == SEARCH_MEASURE:
                remove_ended_job(job)
        return
    with lease_for_writing(root, "verify", item_name):
        # Delete the record first, so that no reader opens half a layer.
        remove_files([layer_record_path(root, item_name)])
        layer_file_pattern = re.compile(rf"part-\d+\.{re.escape(item_name)}\.(?:tar|parquet)")
        remove_files(
            [
                root / SHARD_FOLDER / file
                for file in file_names(root / SHARD_FOLDER)
                if layer_file_pattern.fullmatch(file)
            ]
        )
        _remove_folder_or_raise(root / name)
        remove_ended_job(job)


def _remove_folder_or_raise(folder: Path) -> None:
    """Delete a folder, and raise :class:`UserError` if anything remains in it."""
    remove_folder(folder)
    if file_names(folder):
        raise UserError(f"{folder} cannot be deleted; fix its permissions, then run this again")


def _discard_layer(root: Path, layer: str, damaged_files: set[str]) -> int:
    """Delete the ledger fragments of a layer's damaged blocks, so that these are encoded again, and its record if that
    is damaged.

    Returns:
        The number of blocks and records that were discarded.
    """
    pattern = re.compile(rf"layers/{layer}/part-(\d+)\.parquet|shards/part-(\d+)\.{layer}\.(?:tar|parquet)")
    blocks = {int(match[1] or match[2]) for match in map(pattern.fullmatch, damaged_files) if match}
    with lease_for_writing(root, "verify", layer):
        remove_files([layer_ledger_path(root, layer, block) for block in blocks])
        return len(blocks) + _discard_record(layer_record_path(root, layer), LayerRecord)


def _discard_record(path: Path, record_class: type[SealedRecord]) -> int:
    """Delete the record at ``path`` if it cannot be parsed. Return 1 if it was deleted, and otherwise 0."""
    with suppress(FileNotFoundError):
        try:
            record_class.from_bytes(read_bytes(path), path, "")
        except UserError:
            remove_files([path])
            return 1
    return 0


def remove_unfinished_blocks(root: Path) -> None:
    """Delete temporary files, and the files that an interrupted run wrote for blocks that it did not commit.

    Uncommitted tars and indexes are deleted for every layer that has a record. The per-block files of other folders are
    deleted only if the dataset is unfinished.
    """
    ledger_folders = {BASE_LAYER: (LEDGER_FOLDER,)} | {name: (LAYERS_FOLDER, name) for name in layer_names(root)}
    committed_stems = {
        layer: {name.partition(".")[0] for name in file_names(root.joinpath(*folder))}
        for layer, folder in ledger_folders.items()
    }

    # `in_work` returns the record of an unfinished run that adds videos, if there is one.
    record = DatasetRecord.load(root).in_work(root)
    # The user may have deleted a fragment, so that the next run processes its block again. That does not apply to a
    # repacked dataset, which is a copy of another one's samples.
    is_unfinished = not record.complete or (
        not record.repacked and len(committed_stems[BASE_LAYER]) < len(record.ledger)
    )

    for name in file_names(root / LAYERS_FOLDER):
        remove_temporaries(root / LAYERS_FOLDER / name)

    # `by_block` marks the folders that have a file for each block.
    folders = {kind.name for kind in DATASET_FILE_KINDS if kind.by_block} & file_names(root)
    for folder in (root, *(root / name for name in sorted(folders))):
        remove_temporaries(folder)
        is_shard_folder = folder.name == SHARD_FOLDER
        for name in file_names(folder) if is_shard_folder or is_unfinished else ():
            stem, _, suffixes = name.partition(".")
            # A file beside the ledger, such as signatures/part-00042.parquet, belongs to the base.
            layer = suffixes.rpartition(".")[0] if is_shard_folder else BASE_LAYER

            # A layer without a record is not in `committed_stems`, so the default `{stem}` counts its blocks as
            # committed. Its tars must stay, because the record can be made again from them.
            if stem.startswith("part-") and stem not in committed_stems.get(layer, {stem}):
                remove_from_inventory(root, [f"{folder.name}/{name}"])
                remove_files([folder / name])
