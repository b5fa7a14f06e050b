"""Remove manifest entries from a dataset's stored analysis.

The rows of the analysis cannot be separated by person: the *census* (sparse face detection) has everybody in the frame,
and a face track also stores the faces beside it. So a video that loses anything loses its whole analysis. Only the
embeddings of the remaining face tracks are kept, so that these are still assigned to the same people.

The analysis of a block consists of several tables and a *record*, which lists the hashes of these tables and of the
block's ledger fragment.
"""

from collections.abc import Collection, Iterable, Mapping
from functools import partial
from logging import getLogger
from pathlib import Path

import pyarrow as pa

from faceloom.shards.catalogue.files import erase_blocks
from faceloom.shards.catalogue.parallel_map import count_shard_bytes, map_large_blocks
from faceloom.shards.dataset import LEDGER_FOLDER, ledger_path
from faceloom.shards.side_tables.analysis import (
    ANALYSIS_FOLDER,
    EXPORT_TABLE,
    AnalysisError,
    BlockAnalysis,
    check_export_table,
    read_columns,
    read_record,
    read_table,
    record_path,
    table_path,
)
from faceloom.shards.side_tables.people import EMBEDDINGS_TABLE
from faceloom.storage.whole_files import block_numbers, read_bytes, remove_files, remove_temporaries
from faceloom.takedown.erasure.face_tracks import LostFaceTracks
from faceloom.takedown.survey import TakedownSurvey

logger = getLogger(__name__)

ClipIdsByBlock = Mapping[int, Collection[str]]
"""Maps the number of a block to the ids of some of its entries."""


def group_clip_ids_by_block(rows: pa.Table) -> dict[int, set[str]]:
    """Return the ids of the entries that some ledger rows belong to, grouped by the rows' ``part``.

    The row of an entry's further sample counts for the entry that it names in ``of_clip``.
    """
    clip_ids_by_block: dict[int, set[str]] = {}
    for row in rows.select(["part", "clip_id", "of_clip"]).to_pylist():
        clip_ids_by_block.setdefault(row["part"], set()).add(row["of_clip"] or row["clip_id"])
    return clip_ids_by_block


def find_analysed_videos(survey: TakedownSurvey, clips: ClipIdsByBlock) -> ClipIdsByBlock:
    """Return those of ``clips`` for which the analysis holds more than face embeddings.

    If a block's analysis turns out to be damaged, all requested entries of that block are returned, because it may hold
    any of them.

    Args:
        survey: The state of the dataset's files. Its ``records`` has a key for each block with an analysis record.
    """
    root = survey.root
    block_numbers = sorted(clips.keys() & survey.records.keys())
    blocks = ((block, set(clips[block])) for block in block_numbers)
    stored_by_block = map_large_blocks(
        [root],
        partial(_find_stored_entries, root),
        blocks,
        len(block_numbers),
        count_shard_bytes(survey.record, block_numbers),
    )
    return {block: stored_ids for block, stored_ids in zip(block_numbers, stored_by_block, strict=True) if stored_ids}


def _find_stored_entries(root: Path, block: tuple[int, set[str]]) -> set[str]:
    """Return the entries that have rows in an analysis table other than the embeddings, or all of them if reading fails.

    Args:
        block: The number of the block, and the ids of the entries to look for.
    """
    block_number, wanted_ids = block
    stored_ids: set[str] = set()
    try:
        record = read_record(root, block_number)
        for name in sorted(record.tables):
            clip_ids = read_columns(root, name, block_number, record, ["clip_id"])["clip_id"]
            if name != EMBEDDINGS_TABLE:
                stored_ids |= wanted_ids.intersection(clip_ids.unique().to_pylist())
            if stored_ids == wanted_ids:
                break
    except AnalysisError:
        return wanted_ids
    return stored_ids


def remove_untrusted_analysis(survey: TakedownSurvey) -> None:
    """Check the analysis of the survey's suspect blocks, and delete the files that no intact record vouches for.

    Such a file may show anybody. It was left by a killed run or by an earlier takedown, is damaged, or comes
    from another dataset. A block whose record or one of whose listed tables fails the check loses its whole analysis,
    and is erased from the catalogue. An intact table of export checksums, which no record lists, stays if its block is
    intact. Temporary files are deleted too.

    Args:
        survey: The state of the dataset's files. A block is ``suspect`` if the times at which its files changed do not
            prove that its analysis is sound. ``tables`` maps the name of each analysis table to the blocks that have a
            file of it, and ``committed`` holds the blocks that have a ledger fragment.
    """
    root = survey.root
    block_numbers = sorted(survey.suspect)
    for folder in (root / ANALYSIS_FOLDER, *(root / ANALYSIS_FOLDER / name for name in survey.tables)):
        remove_temporaries(folder)

    # Check each block. ``map_large_blocks`` is an ordered ``map`` that may use a cluster. Its other arguments are the
    # folders that the work uses, the number of items, their estimated size in bytes, and the folder that is written to.
    blocks = (
        (block, {name for name, table_blocks in survey.tables.items() if block in table_blocks})
        for block in block_numbers
    )
    intact_flags = map_large_blocks(
        [root],
        partial(_check_and_clean_block, root),
        blocks,
        len(block_numbers),
        count_shard_bytes(survey.record, block_numbers),
        root,
    )
    damaged_blocks = [block for block, is_intact in zip(block_numbers, intact_flags, strict=True) if not is_intact]
    erase_blocks(root, survey.committed.intersection(damaged_blocks))
    _remove_damaged_blocks(survey, damaged_blocks)


def _check_and_clean_block(root: Path, block: tuple[int, set[str]]) -> bool:
    """Return whether the analysis of a block is intact, and if so, delete the tables that its record does not list.

    The table of export checksums is never listed, and stays if it is intact.

    Args:
        block: The number of the block, and the names of the tables for which it has a file.
    """
    block_number, table_names = block
    try:
        record = read_record(root, block_number)
        for name in record.tables:
            read_table(root, name, block_number, record)
    except AnalysisError:
        return False
    unlisted_names = table_names - record.tables.keys()
    if EXPORT_TABLE in unlisted_names and _has_intact_export_table(root, block_number):
        unlisted_names.remove(EXPORT_TABLE)
    remove_files([table_path(root, name, block_number) for name in unlisted_names])
    return True


def _remove_damaged_blocks(survey: TakedownSurvey, blocks: Iterable[int]) -> None:
    """Delete the whole analysis of ``blocks``, drop them from ``survey.records``, and log a warning for each committed
    one.
    """
    for block in blocks:
        remove_files([record_path(survey.root, block)])
        remove_files(
            [
                table_path(survey.root, name, block)
                for name, table_blocks in survey.tables.items()
                if block in table_blocks
            ]
        )
        survey.records.pop(block, None)
        if block in survey.committed:
            logger.warning(
                "deleted the analysis of block %d of %s, which was damaged or out of date", block, survey.root
            )


def _has_intact_export_table(root: Path, block: int) -> bool:
    """Return whether the block's table of export checksums passes :func:`check_export_table`."""
    try:
        check_export_table(root, block)
    except AnalysisError:
        return False
    return True


def prepare_analysis_without(
    survey: TakedownSurvey, prepared: Path, clips: ClipIdsByBlock, lost: LostFaceTracks | None = None
) -> None:
    """Write the analysis without ``clips`` into a staging folder, from which it later replaces the dataset's files.

    Each analysed block whose ledger fragment is already staged also gets a new record. Two things are deleted from the
    dataset right away: the analysis of a block that turns out to be damaged, and the export checksums of the rewritten
    blocks. Without these checksums, a later build only has to encode its videos again.

    Args:
        prepared: The staging folder.
        lost: The face tracks that lose their face embeddings. All other embeddings stay, even those of the removed
            entries.
    """
    root = survey.root
    rewritten_blocks = set(block_numbers(prepared / LEDGER_FOLDER))

    # ``doubtful_blocks`` are the blocks with a face track that stays, but loses the embedding of a second face in it,
    # which may be the removed person's.
    block_indices = sorted(
        rewritten_blocks.union(clips, lost.doubtful_blocks if lost else ()).intersection(survey.records)
    )
    blocks = ((block, clips.get(block, ()), block in rewritten_blocks) for block in block_indices)
    prepare_block = partial(_prepare_block, root, prepared, set(survey.tables), lost)
    intact_flags = map_large_blocks(
        [prepared], prepare_block, blocks, len(block_indices), count_shard_bytes(survey.record, block_indices), prepared
    )
    _remove_damaged_blocks(
        survey, [block for block, is_intact in zip(block_indices, intact_flags, strict=True) if not is_intact]
    )


def _prepare_block(
    root: Path,
    staging_folder: Path,
    table_names: set[str],
    lost_face_tracks: LostFaceTracks | None,
    job: tuple[int, Collection[str], bool],
) -> bool:
    """Stage the analysis of one block without some entries. Return False, and write nothing, if it is damaged.

    The block's tables that its record does not list are deleted from the dataset right away.

    Args:
        table_names: The names of all analysis tables of the dataset.
        job: The number of the block, the ids of the entries to remove, and whether a new ledger fragment is staged.
    """
    block_number, clip_ids, has_new_fragment = job
    try:
        block = BlockAnalysis(root, block_number)
    except AnalysisError:
        return False
    remove_files([table_path(root, name, block_number) for name in table_names - block.record.tables.keys()])

    # A table with a filter is exempt from the removal of ``clips``: the filter alone decides which rows stay. So even
    # the filter that changes nothing is needed, to keep the embeddings.
    filter_by_table = {EMBEDDINGS_TABLE: lost_face_tracks.filter_embeddings if lost_face_tracks else lambda rows: rows}
    block.write_without(
        clip_ids,
        staging_folder,
        read_bytes(ledger_path(staging_folder, block_number)) if has_new_fragment else None,
        filter_by_table,
    )
    return True
