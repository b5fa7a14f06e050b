"""Checks the stored analysis of a dataset. A block without one is whole, but a block with a part of one is not."""

from collections.abc import Iterator
from pathlib import Path

from faceloom.errors import UserError
from faceloom.shards._format.analysis import (
    ANALYSIS_FOLDER,
    EXPORT_TABLE,
    AnalysisError,
    analysed_parts,
    analysis_folders,
    check_export_table,
    part_of,
    parts_in,
    read_record,
    read_table,
    record_path,
    table_path,
)
from faceloom.shards._format.storage import file_names, is_temporary
from faceloom.shards._format.tar_check import Problem
from faceloom.shards.dataset import LEDGER_FOLDER, DatasetRecord, ledger_path


def check_analysis(root: Path, dataset: DatasetRecord, resume: str) -> Iterator[Problem]:
    """All problems in the folder ``analysis``. ``resume`` says how to go on with an interrupted run.

    Only one table of one block is in memory at a time.
    """
    try:
        for path, message in _faults(root, dataset, resume):
            yield Problem(str(path.relative_to(root)), None, message)
    except (OSError, UserError) as error:
        yield Problem(ANALYSIS_FOLDER, None, f"cannot be listed ({error}); fix its permissions, or delete it")


def _faults(root: Path, dataset: DatasetRecord, resume: str) -> Iterator[tuple[Path, str]]:
    folders = analysis_folders(root)
    fragments = file_names(root / LEDGER_FOLDER) if folders else set()
    exported = set(parts_in(root / ANALYSIS_FOLDER / EXPORT_TABLE))
    listed: dict[int, set[str] | None] = {}  # the tables of each block; None if its record cannot be trusted
    for part in analysed_parts(root):
        if ledger_path(root, part).name not in fragments:
            continue
        listed[part] = None
        try:
            # The hash that the dataset lists, so that a damaged ledger fragment is not blamed on the analysis.
            record = read_record(root, part, dataset.ledger[part] if part < len(dataset.ledger) else None)
        except AnalysisError as error:
            yield record_path(root, part), str(error)
            continue
        listed[part] = {*record.tables, EXPORT_TABLE}
        for name in [*record.tables, *[EXPORT_TABLE] * (part in exported)]:
            try:
                if name in record.tables:
                    read_table(root, name, part, record)
                else:
                    check_export_table(root, part)
            except AnalysisError as error:
                yield table_path(root, name, part), str(error)
    for folder in folders:
        for path in (folder / name for name in sorted(file_names(folder))):
            if is_temporary(path):
                yield path, f"left by an interrupted write; {resume}, or delete it"
            elif (block := part_of(path)) is None:
                if path not in folders or path.is_file():
                    yield path, "unexpected file: not part of the analysis; move it away"
            elif ledger_path(root, block).name not in fragments:
                yield path, f"no ledger fragment commits block {block}; {resume}, or delete it"
            elif (
                folder != folders[0] and (tables := listed.get(block, set())) is not None and folder.name not in tables
            ):
                yield path, "no record of the analysis lists this table, so nothing reads it; delete it"
