"""Verify the stored analysis of a dataset: the intermediate results of curation, such as shots, faces and landmarks.

The analysis has several tables and one record for each block. A block without any analysis is fine, but one with an
incomplete analysis is a problem.

The records lie directly in the folder ``analysis``, and each table has a subfolder. A record lists the sha256 of its
block's tables and ledger fragment. The *export table*, with the checksums of exported files, is written after its block
is committed, so no record lists it.
"""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

from faceloom.shards.catalogue.parallel_map import count_shard_bytes, map_large_blocks
from faceloom.shards.dataset import LEDGER_FOLDER, DatasetRecord
from faceloom.shards.format.tar_check import Problem
from faceloom.shards.side_tables.analysis import (
    ANALYSIS_FOLDER,
    EXPORT_TABLE,
    AnalysisError,
    check_export_table,
    list_analysed_blocks,
    list_analysis_folders,
    list_blocks_in_folder,
    parse_analysis_block,
    read_record,
    read_table,
    record_path,
    table_path,
)
from faceloom.storage.whole_files import block_numbers, file_names, is_temporary


def check_analysis(root: Path, dataset: DatasetRecord, resume: str) -> Iterator[Problem]:
    """Yield every problem in the folder ``analysis``. Each worker holds only one table in memory at a time.

    Args:
        resume: The advice on how to continue an interrupted run, for use in messages.
    """
    try:
        for path, message in _iter_faults(root, dataset, resume):
            yield Problem(str(path.relative_to(root)), None, message)
    except OSError as error:
        yield Problem(ANALYSIS_FOLDER, None, f"cannot be listed ({error}); fix its permissions, or delete it")


def _iter_faults(root: Path, dataset: DatasetRecord, resume: str) -> Iterator[tuple[Path, str]]:
    """Yield the path and a message for each damaged, missing or unexpected file of the analysis."""
    folders = list_analysis_folders(root)
    committed_blocks = set(block_numbers(root / LEDGER_FOLDER)) if folders else set()
    exported_blocks = set(list_blocks_in_folder(root / ANALYSIS_FOLDER / EXPORT_TABLE))
    tables_by_block: dict[int, set[str] | None] = {}  # None means that the block's record cannot be trusted.
    block_indices = [block_number for block_number in list_analysed_blocks(root) if block_number in committed_blocks]
    # Compare with the hash that the dataset's record lists, so that a damaged ledger fragment is not blamed on the
    # analysis.
    blocks = (
        (
            block_number,
            dataset.ledger[block_number] if block_number < len(dataset.ledger) else None,
            block_number in exported_blocks,
        )
        for block_number in block_indices
    )
    block_results = map_large_blocks(
        [root], partial(_check_block, root), blocks, len(block_indices), count_shard_bytes(dataset, block_indices)
    )
    for block_number, (tables, faults) in zip(block_indices, block_results, strict=True):
        tables_by_block[block_number] = tables
        yield from faults

    # Look for files that should not be there.
    # `folders[0]` holds the records, and each of the others is named after its table.
    for folder in folders:
        for path in (folder / name for name in sorted(file_names(folder))):
            if is_temporary(path):
                yield path, f"left by an interrupted write; {resume}, or delete it"
            elif (block := parse_analysis_block(path)) is None:
                if path not in folders or path.is_file():
                    yield path, "unexpected file: not part of the analysis; move it elsewhere"
            elif block not in committed_blocks:
                yield path, f"block {block} was never completed (it has no ledger fragment); {resume}, or delete it"
            elif (
                folder != folders[0]
                and (tables := tables_by_block.get(block, set())) is not None
                and folder.name not in tables
            ):
                yield path, "no record of the analysis lists this table, so nothing reads it; delete it"


def _check_block(root: Path, block: tuple[int, str | None, bool]) -> tuple[set[str] | None, list[tuple[Path, str]]]:
    """Check the analysis record of one block, and the tables that belong to it.

    Args:
        block: The block's number, the sha256 of its ledger fragment if that is known, and whether it has an export table.

    Returns:
        The names of the tables that the block may have, or None if its record cannot be trusted; and the path and a
        message for each fault.
    """
    block_number, fragment_sha256, is_exported = block
    try:
        record = read_record(root, block_number, fragment_sha256)
    except AnalysisError as error:
        return None, [(record_path(root, block_number), str(error))]
    faults = []
    for name in [*record.tables, *[EXPORT_TABLE] * is_exported]:
        try:
            if name in record.tables:
                read_table(root, name, block_number, record)
            else:
                check_export_table(root, block_number)
        except AnalysisError as error:
            faults.append((table_path(root, name, block_number), str(error)))
    return {*record.tables, EXPORT_TABLE}, faults
