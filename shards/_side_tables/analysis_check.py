"""Checks the stored analysis of a dataset. A block without one is whole, but a block with a part of one is not."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

from faceloom.shards._format.spreading import count_shard_bytes, map_large_parts
from faceloom.shards._format.tar_check import Problem
from faceloom.shards._side_tables.analysis import (
    ANALYSIS_FOLDER,
    EXPORT_TABLE,
    AnalysisError,
    check_export_table,
    list_analysed_parts,
    list_analysis_folders,
    list_parts_in_folder,
    parse_analysis_part,
    read_record,
    read_table,
    record_path,
    table_path,
)
from faceloom.shards.dataset import LEDGER_FOLDER, DatasetRecord
from faceloom.storage._whole_files import file_names, is_temporary, part_numbers


def check_analysis(root: Path, dataset: DatasetRecord, resume: str) -> Iterator[Problem]:
    """All problems in the folder ``analysis``. ``resume`` says how to go on with an interrupted run.

    A worker has one table in memory at a time.
    """
    try:
        for path, message in _faults(root, dataset, resume):
            yield Problem(str(path.relative_to(root)), None, message)
    except OSError as error:
        yield Problem(ANALYSIS_FOLDER, None, f"cannot be listed ({error}); fix its permissions, or delete it")


def _faults(root: Path, dataset: DatasetRecord, resume: str) -> Iterator[tuple[Path, str]]:
    folders = list_analysis_folders(root)
    fragments = set(part_numbers(root / LEDGER_FOLDER)) if folders else set()
    exported = set(list_parts_in_folder(root / ANALYSIS_FOLDER / EXPORT_TABLE))
    listed: dict[int, set[str] | None] = {}  # the tables of each block; None if its record cannot be trusted
    parts = [part for part in list_analysed_parts(root) if part in fragments]
    # The hash that the dataset lists, so that a damaged ledger fragment is not blamed on the analysis.
    blocks = ((part, dataset.ledger[part] if part < len(dataset.ledger) else None, part in exported) for part in parts)
    checked = map_large_parts(
        [root], partial(_check_block, root), blocks, len(parts), count_shard_bytes(dataset, parts)
    )
    for part, (tables, faults) in zip(parts, checked, strict=True):
        listed[part] = tables
        yield from faults
    for folder in folders:
        for path in (folder / name for name in sorted(file_names(folder))):
            if is_temporary(path):
                yield path, f"left by an interrupted write; {resume}, or delete it"
            elif (block := parse_analysis_part(path)) is None:
                if path not in folders or path.is_file():
                    yield path, "unexpected file: not part of the analysis; move it away"
            elif block not in fragments:
                yield path, f"no ledger fragment commits block {block}; {resume}, or delete it"
            elif (
                folder != folders[0] and (tables := listed.get(block, set())) is not None and folder.name not in tables
            ):
                yield path, "no record of the analysis lists this table, so nothing reads it; delete it"


def _check_block(root: Path, block: tuple[int, str | None, bool]) -> tuple[set[str] | None, list[tuple[Path, str]]]:
    """The tables that a block may have, and its faults."""
    part, ledger, is_exported = block
    try:
        record = read_record(root, part, ledger)
    except AnalysisError as error:
        return None, [(record_path(root, part), str(error))]
    faults = []
    for name in [*record.tables, *[EXPORT_TABLE] * is_exported]:
        try:
            if name in record.tables:
                read_table(root, name, part, record)
            else:
                check_export_table(root, part)
        except AnalysisError as error:
            faults.append((table_path(root, name, part), str(error)))
    return {*record.tables, EXPORT_TABLE}, faults
